//! A disk in memory for simulations and tests, which can crash, tear writes, fill up and corrupt data.
//!
//! Like a real disk, it distinguishes the content that the operating system shows from the content that survives a
//! power failure. Completed operations are durable ([`DiskBackend::execute`]). Operations that a crash interrupts are passed
//! to [`MemoryDisk::kill`] or [`MemoryDisk::power_failure`]. All random decisions come from the generator that the
//! caller passes.

mod memory_file;

use std::collections::BTreeMap;

use bytes::Bytes;
use rand::Rng;

use super::{DataFileName, DiskBackend, DiskError, DiskErrorKind, DiskIoOp, DiskOpOutcome, FileInfo, SECTOR};
use memory_file::MemoryFile;

/// The simulated disk.
#[derive(Debug, Clone)]
pub struct MemoryDisk {
    files: BTreeMap<DataFileName, MemoryFile>,
    volume_bytes: u64,
    /// Maximum number of bytes in all files.
    files_bytes_max: u64,
    fail_next: Option<DiskErrorKind>,
    fsyncs: u64,
    /// Writes are reported as complete before they are fsynced.
    skips_fsync: bool,
}

impl MemoryDisk {
    /// An empty disk of this size.
    pub fn new(volume_bytes: u64) -> Self {
        Self {
            files: BTreeMap::new(),
            volume_bytes,
            files_bytes_max: volume_bytes,
            fail_next: None,
            fsyncs: 0,
            skips_fsync: false,
        }
    }

    /// From now on [`DiskIoOp::Write`] does not fsync, as in code that forgets the fsync.
    pub fn skip_fsync(&mut self) {
        self.skips_fsync = true;
    }

    /// The process is killed while these operations are in progress, in the order in which they were started. The
    /// host continues to run. A part of the first operation has taken effect, and nothing of it is fsynced.
    pub fn kill(&mut self, in_flight: &[DiskIoOp], random: &mut dyn Rng) {
        // The first operation may have stopped at any point; the others have not begun.
        if let Some(op) = in_flight.first() {
            self.begin(op, random);
        }
        self.fail_next = None;
    }

    /// The operation fails because the device reports an error. A part of it has taken effect and is shown. The
    /// operating system treats the data that it could not write as written, so that a later fsync does not write them.
    pub fn fail(&mut self, op: &DiskIoOp, random: &mut dyn Rng) {
        self.begin(op, random);
        if let DiskIoOp::Write { file, .. }
        | DiskIoOp::Fill { file, .. }
        | DiskIoOp::Create { file, .. }
        | DiskIoOp::Rename { file, .. } = op
            && let Some(file) = self.files.get_mut(file)
        {
            file.fail_unsynced_sectors();
        }
    }

    /// The host loses power while these operations are in progress. Any subset of the sectors that are not fsynced
    /// survives. Returns whether a sector survived although an earlier sector of the same file was lost.
    pub fn power_failure(&mut self, in_flight: &[DiskIoOp], random: &mut dyn Rng) -> bool {
        self.kill(in_flight, random);
        self.files.retain(|_, file| file.linked || coin_flip(random));
        let mut disordered = false;
        for file in self.files.values_mut() {
            disordered |= file.lose_unsynced_sectors(random);
        }
        disordered
    }

    /// Limits the total size of the files from now on. Existing files remain. The size of the volume does not change,
    /// as if other files filled it.
    pub fn limit_to(&mut self, files_bytes_max: u64) {
        self.files_bytes_max = files_bytes_max;
    }

    /// Total size of all files in bytes.
    pub fn used_bytes(&self) -> u64 {
        self.files.values().map(|file| file.visible.len() as u64).sum()
    }

    /// The next operation that changes a file fails in this way, and has no effect.
    pub fn fail_next(&mut self, kind: DiskErrorKind) {
        self.fail_next = Some(kind);
    }

    /// Inverts the bits of a byte, durably. Returns whether the byte exists.
    pub fn corrupt_byte(&mut self, file: DataFileName, offset: usize) -> bool {
        match self
            .files
            .get_mut(&file)
            .and_then(|file| file.visible.get_mut(offset))
        {
            Some(byte) => {
                *byte = !*byte;
                true
            }
            None => false,
        }
    }

    /// Overwrites a part of a file durably, like a lost or misdirected write.
    pub fn overwrite(&mut self, file: DataFileName, offset: usize, data: &[u8]) {
        let file = self.files.entry(file).or_default();
        file.write(offset, data);
        file.fsync();
        file.linked = true;
    }

    /// Truncates a file durably, as a person or a file system repair may do.
    pub fn truncate(&mut self, file: DataFileName, length: usize) {
        if let Some(file) = self.files.get_mut(&file) {
            file.visible.truncate(length);
            file.fsync();
        }
    }

    /// Removes a file durably, as a person may do.
    pub fn remove(&mut self, file: DataFileName) {
        self.files.remove(&file);
    }

    /// The content of a file that the operating system shows.
    pub fn content(&self, file: DataFileName) -> Option<&[u8]> {
        self.files.get(&file).map(|file| file.visible.as_slice())
    }

    /// The names of all files.
    pub fn names(&self) -> Vec<DataFileName> {
        self.files.keys().copied().collect()
    }

    /// Removes all files, like an operator who deletes the directory.
    pub fn wipe(&mut self) {
        self.files.clear();
    }

    /// The number of fsyncs so far.
    pub fn fsyncs(&self) -> u64 {
        self.fsyncs
    }

    /// Executes a part of the operation without an fsync. An operation that is a single step takes effect completely or
    /// not at all.
    fn begin(&mut self, op: &DiskIoOp, random: &mut dyn Rng) {
        match op {
            DiskIoOp::Write { file, offset, data } => {
                let whole = data.concat();
                let part = whole.get(..part_of(whole.len(), random)).unwrap_or_default();
                if let Some(file) = self.files.get_mut(file) {
                    file.write(position(*offset), part);
                }
            }
            DiskIoOp::Create { file, head, length } => {
                if coin_flip(random) {
                    let linked = self.files.get(file).is_some_and(|file| file.linked);
                    self.files.insert(*file, MemoryFile::empty(linked));
                    let whole = new_file(head, position(*length));
                    let part = whole.get(..part_of(whole.len(), random)).unwrap_or_default();
                    self.files.entry(*file).or_default().write(0, part);
                }
            }
            DiskIoOp::Fill { file, from, to } => {
                let zeros = vec![0; part_of(position(to.saturating_sub(*from)), random)];
                if let Some(file) = self.files.get_mut(file) {
                    file.write(position(*from), &zeros);
                }
            }
            DiskIoOp::Rename { file, head, .. } => {
                let part = head.get(..part_of(head.len(), random)).unwrap_or_default();
                if let Some(file) = self.files.get_mut(file) {
                    file.write(0, part);
                }
                if coin_flip(random) {
                    // The rename can only fail as a whole, and then it has no effect.
                    let _ = self.change(op);
                }
            }
            DiskIoOp::Replace { .. } | DiskIoOp::Remove { .. } => {
                if coin_flip(random) {
                    // It can only fail because the disk is full, and then it has no effect.
                    let _ = self.change(op);
                }
            }
            DiskIoOp::Read { .. } | DiskIoOp::Scan { .. } | DiskIoOp::List | DiskIoOp::Volume => {}
        }
    }

    fn change(&mut self, op: &DiskIoOp) -> Result<DiskOpOutcome, DiskError> {
        if let Some(kind) = self.fail_next.take() {
            return Err(error(kind, op));
        }
        match op {
            DiskIoOp::Write { file, offset, data } => {
                let whole = data.concat();
                self.reserve(*file, position(*offset) + whole.len(), op)?;
                let file = self
                    .files
                    .get_mut(file)
                    .ok_or_else(|| error(DiskErrorKind::Missing, op))?;
                file.write(position(*offset), &whole);
                if !self.skips_fsync {
                    file.fsync();
                }
            }
            DiskIoOp::Create { file, head, length } => {
                self.reserve(*file, position(*length), op)?;
                let shown = new_file(head, position(*length));
                self.files.insert(*file, MemoryFile::durable(shown));
            }
            DiskIoOp::Fill { file, from, to } => {
                self.reserve(*file, position(*to), op)?;
                let file = self
                    .files
                    .get_mut(file)
                    .ok_or_else(|| error(DiskErrorKind::Missing, op))?;
                file.write(position(*from), &vec![0; position(to.saturating_sub(*from))]);
                file.fsync();
            }
            DiskIoOp::Replace { file, data } => {
                self.reserve(*file, data.len(), op)?;
                self.files.insert(*file, MemoryFile::durable(data.to_vec()));
            }
            DiskIoOp::Rename { file, head, to } => {
                let mut content = self
                    .files
                    .remove(file)
                    .ok_or_else(|| error(DiskErrorKind::Missing, op))?;
                content.write(0, head);
                content.fsync();
                content.linked = true;
                self.files.insert(*to, content);
            }
            DiskIoOp::Remove { file } => {
                self.files.remove(file);
            }
            DiskIoOp::Read { .. } | DiskIoOp::Scan { .. } | DiskIoOp::List | DiskIoOp::Volume => {}
        }
        self.fsyncs += 1;
        Ok(DiskOpOutcome::Done)
    }

    /// Fails if the disk has no space for a file of that length.
    fn reserve(&self, file: DataFileName, length: usize, op: &DiskIoOp) -> Result<(), DiskError> {
        let now = self.files.get(&file).map_or(0, |file| file.visible.len());
        let grows = length.saturating_sub(now) as u64;
        if grows > 0 && self.used_bytes() + grows > self.files_bytes_max {
            return Err(error(DiskErrorKind::Full, op));
        }
        Ok(())
    }

    fn read(
        &self,
        file: DataFileName,
        offset: u64,
        length: usize,
        op: &DiskIoOp,
    ) -> Result<Bytes, DiskError> {
        let file = self
            .files
            .get(&file)
            .ok_or_else(|| error(DiskErrorKind::Missing, op))?;
        let start = position(offset).min(file.visible.len());
        let end = start.saturating_add(length).min(file.visible.len());
        Ok(Bytes::copy_from_slice(
            file.visible.get(start..end).unwrap_or_default(),
        ))
    }
}

impl DiskBackend for MemoryDisk {
    fn execute(&mut self, op: &DiskIoOp) -> Result<DiskOpOutcome, DiskError> {
        match op {
            DiskIoOp::Read { file, offset, length } | DiskIoOp::Scan { file, offset, length } => {
                self.read(*file, *offset, *length, op).map(DiskOpOutcome::Data)
            }
            DiskIoOp::List => {
                let info = |(name, file): (&DataFileName, &MemoryFile)| FileInfo {
                    name: name.to_string(),
                    bytes: file.visible.len() as u64,
                };
                Ok(DiskOpOutcome::Files(self.files.iter().map(info).collect()))
            }
            DiskIoOp::Volume => Ok(DiskOpOutcome::Volume(self.volume_bytes)),
            change => self.change(change),
        }
    }
}

fn error(kind: DiskErrorKind, op: &DiskIoOp) -> DiskError {
    let what = match op {
        DiskIoOp::Write { file, offset, .. } => format!("cannot write {file} at offset {offset}"),
        DiskIoOp::Read { file, offset, .. } | DiskIoOp::Scan { file, offset, .. } => {
            format!("cannot read {file} at offset {offset}")
        }
        DiskIoOp::Create { file, .. } => format!("cannot create {file}"),
        DiskIoOp::Fill { file, from, .. } => format!("cannot fill {file} from offset {from}"),
        DiskIoOp::Replace { file, .. } => format!("cannot replace {file}"),
        DiskIoOp::Rename { file, to, .. } => format!("cannot rename {file} to {to}"),
        DiskIoOp::Remove { file } => format!("cannot remove {file}"),
        DiskIoOp::List => "cannot list the files".to_owned(),
        DiskIoOp::Volume => "cannot determine the size of the volume".to_owned(),
    };
    DiskError {
        kind,
        message: format!("{what}: simulated ({kind:?})"),
    }
}

fn coin_flip(random: &mut dyn Rng) -> bool {
    random.next_u32() & 1 == 0
}

/// The part of a write that has taken effect, in whole sectors.
fn part_of(length: usize, random: &mut dyn Rng) -> usize {
    (random_below(random, length.div_ceil(SECTOR) + 1) * SECTOR).min(length)
}

/// A random number below `bound`.
fn random_below(random: &mut dyn Rng, bound: usize) -> usize {
    let bound = u64::try_from(bound.max(1)).unwrap_or(u64::MAX);
    usize::try_from(random.next_u64() % bound).unwrap_or(0)
}

/// The content of a new file: `head`, and then zeros. `Vec::resize` would write each zero by itself in a debug build.
fn new_file(head: &[u8], length: usize) -> Vec<u8> {
    let mut content = vec![0; length];
    let kept = head.len().min(length);
    content[..kept].copy_from_slice(&head[..kept]);
    content
}

fn position(offset: u64) -> usize {
    usize::try_from(offset).expect("a disk in memory is small")
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng as _;
    use rand_chacha::ChaCha8Rng;

    use super::*;

    const FILE: DataFileName = DataFileName::named("file");

    fn write(sector: u64, byte: u8) -> DiskIoOp {
        DiskIoOp::Write {
            file: FILE,
            offset: sector * 512,
            data: vec![vec![byte; SECTOR].into()],
        }
    }

    /// A later fsync reports success for pages whose write has failed: only another write puts them on the disk.
    #[test]
    fn later_fsync_does_not_write_pages_whose_write_failed() {
        for seed in 0..50 {
            let mut random = ChaCha8Rng::seed_from_u64(seed);
            let mut disk = MemoryDisk::new(1 << 20);
            let head = vec![1; SECTOR * 2].into();
            let length = 2 * SECTOR as u64;
            disk.execute(&DiskIoOp::Create {
                file: FILE,
                head,
                length,
            })
            .unwrap();
            disk.fail(&write(0, 2), &mut random);
            disk.execute(&write(1, 3)).unwrap();
            let mut again = disk.clone();
            disk.power_failure(&[], &mut random);
            let content = disk.content(FILE).unwrap();
            assert_eq!((content[0], content[SECTOR]), (1, 3), "seed {seed}");

            again.execute(&write(0, 2)).unwrap();
            again.power_failure(&[], &mut random);
            assert_eq!(again.content(FILE).unwrap()[0], 2, "seed {seed}: written again");
        }
    }
}
