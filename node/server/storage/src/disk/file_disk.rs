//! A disk that keeps its files in a directory of the file system.

use std::collections::BTreeMap;
use std::fs::{self, File, OpenOptions};
use std::io::{self, IoSlice, Read as _, Write as _};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

use bytes::Bytes;

use super::ballast::{Ballast, is_sparse};
use super::directory_lock::DirectoryLock;
use super::in_place;
use super::page_cache::{self, PageCache};
use super::presence::Presence;
use super::reserve::Reserve;
use super::zeros::Zeros;
use super::{Disk, DiskError, DiskErrorKind, FileInfo, FileName, Op, Outcome};
use crate::error::{FilesLost, OpenError};

/// Maximum number of open files. Beyond it, the file with the lowest name is closed.
const OPEN_FILES_MAX: usize = 64;
/// Files are copied in pieces of this many bytes.
const COPY_BYTES: usize = 256 * 1024;
/// Maximum number of buffers in a vectored write (`IOV_MAX` is 1024).
const SLICES_MAX: usize = 1024;
/// Time between two sweeps, which check that files still exist.
const PRESENCE_INTERVAL: Duration = Duration::from_secs(1);
/// While writes are this long on average, new space is allocated instead of filled with zeros. Writing the zeros would take longer than the
/// metadata that each fsync has to write without them.
const LONG_WRITE_BYTES: u64 = 128 << 10;
/// The moving average of the size of writes covers about this many writes, so that a single long write changes little.
const AVERAGED_WRITES: u64 = 8;
/// Longest wait for released space. ZFS frees it with its next transaction group, within five seconds by default.
const RELEASE_WAIT_MAX: Duration = Duration::from_secs(6);
/// Time between two attempts during that wait.
const RELEASE_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A data directory, which stays locked until this value is dropped. A single I/O thread should own it.
#[derive(Debug)]
pub struct FileDisk {
    directory: PathBuf,
    handle: File,
    files: BTreeMap<FileName, File>,
    zeros: Zeros,
    /// Whether new space is always allocated instead of filled with zeros: see [`FileDisk::allocating`].
    always_allocates: bool,
    /// The size of recent writes, as a moving average.
    write_bytes: u64,
    /// `None` if the kernel alone decides about cached pages.
    page_cache: Option<PageCache>,
    /// Whether the file system overwrites a file in place only if it has an attribute: see [`in_place`].
    needs_attribute: bool,
    reserve: Reserve,
    ballast: Ballast,
    presence: Presence,
    /// When the next sweep is due.
    check_at: Instant,
    lock: DirectoryLock,
}

impl FileDisk {
    /// Opens and locks the directory, and creates it if necessary. Ignores files of other applications, such as `lost+found`.
    pub fn open(directory: &Path) -> Result<Self, OpenError> {
        Self::open_within(directory, Duration::ZERO, |_| {})
    }

    /// Like [`FileDisk::open`], but waits up to `patience` if another process has locked the directory, because that
    /// process may be about to stop. Calls `waits` once if it has to wait.
    ///
    /// # Errors
    ///
    /// If the directory is still locked after `patience`, or cannot be used.
    pub fn open_within(
        directory: &Path,
        patience: Duration,
        waits: impl FnOnce(&OpenError),
    ) -> Result<Self, OpenError> {
        let cannot = |problem: &io::Error| OpenError::Directory {
            directory: directory.display().to_string(),
            problem: problem.to_string(),
        };
        create_directory(directory).map_err(|e| cannot(&e))?;
        let handle = File::open(directory).map_err(|e| cannot(&e))?;
        let lock = DirectoryLock::take(directory, patience, waits)?;
        Ok(Self {
            directory: directory.to_owned(),
            needs_attribute: in_place::needs_attribute(&handle),
            handle,
            files: BTreeMap::new(),
            zeros: Zeros::new(),
            always_allocates: false,
            write_bytes: 0,
            page_cache: None,
            reserve: Reserve::of(directory),
            ballast: Ballast::of(directory),
            presence: Presence::of(directory),
            check_at: Instant::now() + PRESENCE_INTERVAL,
            lock,
        })
    }

    /// Lets the file system allocate new space where it can, instead of writing zeros to it. That halves the bytes that a growing log
    /// writes, but each fsync then writes metadata as well: it suits few large writes. Without this, the disk allocates only while
    /// its writes are long.
    #[must_use]
    pub fn allocating(mut self) -> Self {
        self.always_allocates = true;
        self
    }

    fn allocates(&self, file: FileName) -> bool {
        // The reserve is large, and rarely written.
        let is_faster = self.always_allocates
            || self.write_bytes >= LONG_WRITE_BYTES
            || file == FileName::RESERVE_SEGMENT;
        // With copy-on-write, only space that was written is sure to be overwritten in place.
        !self.needs_attribute && is_faster
    }

    /// Releases written pages from the kernel's cache while nothing is read. It suits few large writes: a write that ends within a
    /// page of a reused file has to read that page first.
    #[must_use]
    pub fn releasing_pages(mut self) -> Self {
        self.page_cache = Some(PageCache::default());
        self
    }

    /// The lock of the directory, for a caller that holds other resources which the next process needs, such as ports, and
    /// that releases them later than this disk.
    pub fn lock(&self) -> DirectoryLock {
        self.lock.clone()
    }

    pub(super) fn directory_path(&self) -> &Path {
        &self.directory
    }

    /// Waits for the next item of a queue; `None` once the queue has ended. Meanwhile checks every second that files in use still
    /// exist, and calls `lost` if not. All later writes fail.
    pub(super) fn next_watching<T>(
        &mut self,
        queue: &Receiver<T>,
        mut lost: impl FnMut(FilesLost),
    ) -> Option<T> {
        loop {
            let now = Instant::now();
            if now >= self.check_at {
                self.check_at = now + PRESENCE_INTERVAL;
                if let Err(files) = self.sweep() {
                    lost(files);
                }
            }
            match queue.recv_timeout(self.check_at - now) {
                Err(RecvTimeoutError::Timeout) => {}
                received => return received.ok(),
            }
        }
    }

    fn sweep(&mut self) -> Result<(), FilesLost> {
        self.presence.sweep(|file| self.files.contains_key(&file))
    }

    /// Checks the files after an operation, so that nothing is acknowledged that was written after a loss.
    fn check_files(&mut self, op: &Op, is_done: bool) -> Result<(), FilesLost> {
        let file = match *op {
            Op::Write { file, .. } if is_done => return self.presence.check(file),
            Op::Read { .. } | Op::Scan { .. } | Op::Remove { .. } | Op::List | Op::Volume if is_done => {
                return Ok(());
            }
            Op::List | Op::Volume => return self.sweep(),
            Op::Rename { to, .. } if is_done => to,
            Op::Write { file, .. }
            | Op::Create { file, .. }
            | Op::Fill { file, .. }
            | Op::Read { file, .. }
            | Op::Scan { file, .. }
            | Op::Replace { file, .. }
            | Op::Rename { file, .. }
            | Op::Remove { file } => file,
        };
        self.presence
            .check_changed(file, |file| self.files.contains_key(&file))?;
        // After a failure, more files are checked: if any have vanished, that is the more useful error.
        if is_done { Ok(()) } else { self.sweep() }
    }

    fn path(&self, file: FileName) -> PathBuf {
        self.directory.join(file.to_string())
    }

    /// Creates a file, or truncates an existing file, so that it will be overwritten in place.
    fn empty_file(&self, path: &Path) -> io::Result<File> {
        let file = OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(true)
            .open(path)?;
        if self.needs_attribute {
            in_place::set_attribute(&file);
        }
        Ok(file)
    }

    /// An open handle of an existing file.
    fn file(&mut self, name: FileName) -> io::Result<&File> {
        if !self.files.contains_key(&name) {
            let file = OpenOptions::new().read(true).write(true).open(self.path(name))?;
            self.keep(name, file);
        }
        self.files
            .get(&name)
            .ok_or_else(|| io::Error::other("a handle was lost"))
    }

    fn keep(&mut self, name: FileName, file: File) {
        if self.files.len() >= OPEN_FILES_MAX {
            self.files.pop_first();
        }
        self.files.insert(name, file);
        self.presence.expect(name);
    }

    fn write(&mut self, name: FileName, offset: u64, data: &[Bytes]) -> Result<(), Failure> {
        let bytes = data.iter().map(|piece| piece.len() as u64).sum();
        self.write_bytes = (self.write_bytes * (AVERAGED_WRITES - 1) + bytes) / AVERAGED_WRITES;
        let unread = self
            .page_cache
            .as_mut()
            .and_then(|cache| cache.written(offset, bytes));
        let file = self.file(name).map_err(Failure::other)?;
        write_all(file, offset, data).map_err(Failure::other)?;
        // After a failed fsync, the system may have discarded the data, regardless of the error.
        file.sync_data().map_err(Failure::fsync)?;
        if let Some((offset, length)) = unread {
            page_cache::release(file, offset, length);
        }
        Ok(())
    }

    fn create(&mut self, name: FileName, head: &Bytes, length: u64) -> Result<(), Failure> {
        let path = self.path(name);
        self.files.remove(&name);
        let file = self.empty_file(&path).map_err(Failure::other)?;
        let filled = write_all(&file, 0, std::slice::from_ref(head))
            .and_then(|()| {
                self.zeros
                    .fill(&file, head.len() as u64, length, self.allocates(name))
            })
            .and_then(|()| file.sync_all());
        if let Err(error) = filled {
            // Frees the space on a full disk. Only the first error is reported.
            let _ = file.set_len(0);
            return Err(Failure::other(error));
        }
        if name.stays_open() {
            self.keep(name, file);
        }
        self.handle.sync_all().map_err(Failure::fsync)
    }

    /// Creates the reserve segment, with a ballast if it holds no space itself.
    fn create_reserve(&mut self, head: &Bytes, length: u64) -> Result<(), Failure> {
        let name = FileName::RESERVE_SEGMENT;
        if self.ballast.bytes().is_none() {
            self.create(name, head, length)?;
            let created = self.file(name).and_then(File::metadata).map_err(Failure::other)?;
            if !is_sparse(&created) {
                return Ok(());
            }
        }
        self.ballast.fill(length).map_err(Failure::other)?;
        self.create(name, head, head.len() as u64)?;
        let file = self.file(name).map_err(Failure::other)?;
        file.set_len(length).map_err(Failure::other)?;
        file.sync_all().map_err(Failure::other)
    }

    fn fill(&mut self, name: FileName, from: u64, to: u64) -> Result<(), Failure> {
        let zeros = self.zeros.clone();
        let allocates = self.allocates(name);
        let file = self.file(name).map_err(Failure::other)?;
        let length = file.metadata().map_err(Failure::other)?.len();
        let filled = zeros
            .fill(file, from, to, allocates)
            .and_then(|()| file.sync_all());
        filled.map_err(|error| {
            // As in `create`, but the previous length must remain: batches refer to it.
            let _ = file.set_len(length);
            Failure::other(error)
        })
    }

    fn read(&mut self, name: FileName, offset: u64, length: usize) -> Result<Bytes, Failure> {
        if let Some(cache) = &mut self.page_cache {
            cache.read();
        }
        let read = if name.stays_open() {
            self.file(name).and_then(|file| read_at(file, offset, length))
        } else {
            read_once(&self.path(name), offset, length)
        };
        read.map_err(Failure::other)
    }

    fn replace(&mut self, name: FileName, data: &Bytes) -> Result<(), Failure> {
        // The reserve is for small files that free space.
        if !name.stays_open() {
            return self.replace_from(name, |file| file.write_all(data));
        }
        self.reserve.fill();
        match self.replace_from(name, |file| file.write_all(data)) {
            Err(failure) if failure.kind() == DiskErrorKind::Full && self.reserve.release() => {
                self.replace_from(name, |file| file.write_all(data))
            }
            replaced => replaced,
        }
    }

    /// Writes a file aside, and replaces `name` by it.
    fn replace_from(
        &mut self,
        name: FileName,
        write: impl FnOnce(&mut File) -> io::Result<()>,
    ) -> Result<(), Failure> {
        let path = self.path(name);
        let aside = self.directory.join(format!("{name}.new"));
        self.files.remove(&name);
        let written = self.empty_file(&aside).and_then(|mut file| {
            write(&mut file)?;
            file.sync_all()
        });
        if let Err(error) = written {
            // The old file still exists. Only the first error is reported.
            let _ = fs::remove_file(&aside);
            return Err(Failure::other(error));
        }
        fs::rename(&aside, path).map_err(Failure::other)?;
        if name.stays_open() {
            self.presence.expect(name);
        }
        self.handle.sync_all().map_err(Failure::fsync)
    }

    /// Replaces a file by a copy that is overwritten in place.
    fn copy(&mut self, name: FileName) -> Result<(), Failure> {
        let mut old = File::open(self.path(name)).map_err(Failure::other)?;
        // `io::copy` may let both files share their blocks, and then neither is overwritten in place.
        self.replace_from(name, |file| {
            let mut buffer = vec![0; COPY_BYTES];
            loop {
                let length = old.read(&mut buffer)?;
                match buffer.get(..length) {
                    Some([]) | None => return Ok(()),
                    Some(data) => file.write_all(data)?,
                }
            }
        })
    }

    fn rename(&mut self, name: FileName, head: &Bytes, to: FileName) -> Result<(), Failure> {
        let path = self.path(name);
        let new_path = self.path(to);
        let file = self.file(name).map_err(Failure::other)?;
        write_all(file, 0, std::slice::from_ref(head)).map_err(Failure::other)?;
        file.sync_all().map_err(Failure::fsync)?;
        fs::rename(path, new_path).map_err(Failure::other)?;
        // An open handle of the replaced file would still refer to its old content.
        self.files.remove(&to);
        self.presence.forget(name);
        if let Some(file) = self.files.remove(&name) {
            self.keep(to, file);
        }
        self.handle.sync_all().map_err(Failure::fsync)
    }

    fn remove(&mut self, name: FileName) -> Result<(), Failure> {
        if name == FileName::RESERVE_SEGMENT {
            self.ballast.remove().map_err(Failure::other)?;
        }
        self.files.remove(&name);
        self.presence.forget(name);
        match fs::remove_file(self.path(name)) {
            Ok(()) => self.handle.sync_all().map_err(Failure::fsync),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            Err(error) => Err(Failure::other(error)),
        }
    }

    fn list(&mut self) -> io::Result<Vec<FileInfo>> {
        let reserve = FileName::RESERVE_SEGMENT.to_string();
        let mut files = Vec::new();
        for entry in fs::read_dir(&self.directory)? {
            let entry = entry?;
            let metadata = entry.metadata()?;
            if metadata.is_file()
                && let Ok(name) = entry.file_name().into_string()
            {
                // The segments before a checkpoint are not opened at a start, but their loss must be noticed too.
                if let Some(sequence) = FileName::parse_segment(&name) {
                    self.presence.expect_listed(FileName::segment(sequence));
                }
                let bytes = if name == reserve {
                    self.ballast.held_for(&metadata)
                } else {
                    metadata.len()
                };
                files.push(FileInfo { name, bytes });
            }
        }
        Ok(files)
    }

    fn volume(&self) -> io::Result<u64> {
        let volume = rustix::fs::fstatvfs(&self.handle)?;
        Ok(volume.f_blocks.saturating_mul(volume.f_frsize))
    }

    fn attempt(&mut self, op: &Op) -> Result<Outcome, Failure> {
        let done = |()| Outcome::Done;
        match op {
            Op::Write { file, offset, data } if file.is_segment() && self.ballast.is_released() => {
                self.write(*file, *offset, data).map(|()| Outcome::DoneInReserve)
            }
            Op::Write { file, offset, data } => self.write(*file, *offset, data).map(done),
            Op::Create { file, head, length } if *file == FileName::RESERVE_SEGMENT => {
                self.create_reserve(head, *length).map(done)
            }
            Op::Create { file, head, length } => self.create(*file, head, *length).map(done),
            Op::Fill { file, from, to } => self.fill(*file, *from, *to).map(done),
            Op::Read { file, offset, length } | Op::Scan { file, offset, length } => {
                self.read(*file, *offset, *length).map(Outcome::Data)
            }
            Op::Replace { file, data } => self.replace(*file, data).map(done),
            Op::Rename { file, head, to } => self.rename(*file, head, *to).map(done),
            Op::Remove { file } => self.remove(*file).map(done),
            Op::List => self.list().map(Outcome::Files).map_err(Failure::other),
            Op::Volume => self.volume().map(Outcome::Volume).map_err(Failure::other),
        }
    }

    /// On a full disk, releases one part of the ballast, and waits for its space. If that does not help, the caller learns of the full disk.
    fn attempt_with_ballast(&mut self, op: &Op) -> Result<Outcome, Failure> {
        let is_full = |result: &Result<Outcome, Failure>| {
            result
                .as_ref()
                .is_err_and(|failure| failure.kind() == DiskErrorKind::Full)
        };
        let mut result = self.attempt(op);
        if is_full(&result)
            && let Some(bytes) = self.claim_on_ballast(op)
            && self.ballast.release(bytes)
        {
            let deadline = Instant::now() + RELEASE_WAIT_MAX;
            result = self.attempt(op);
            while is_full(&result) && Instant::now() < deadline {
                std::thread::sleep(RELEASE_POLL_INTERVAL);
                result = self.attempt(op);
            }
        }
        result
    }

    /// The bytes of data that an operation writes, if it may use the ballast. That is for the log, and for what succeeds on other full file
    /// systems. Snapshots and chunks would use it up.
    fn claim_on_ballast(&self, op: &Op) -> Option<u64> {
        match op {
            Op::Write { file, offset, data } => {
                let bytes: u64 = data.iter().map(|piece| piece.len() as u64).sum();
                let length = self.path(*file).metadata().ok()?.len();
                (offset + bytes <= length).then_some(bytes)
            }
            // Until the first release, the log can continue in the reserve segment instead.
            Op::Create { file, .. } | Op::Fill { file, .. } => {
                (file.is_segment() && self.ballast.is_released()).then_some(0)
            }
            Op::Replace { file, data } => file.stays_open().then_some(data.len() as u64),
            Op::Rename { .. } | Op::Remove { .. } => Some(0),
            Op::Read { .. } | Op::Scan { .. } | Op::List | Op::Volume => None,
        }
    }

    fn error(&self, op: &Op, failure: &Failure) -> DiskError {
        let directory = self.directory.display();
        let what = match op {
            Op::Write { file, offset, data } => {
                let bytes: usize = data.iter().map(Bytes::len).sum();
                let verb = if failure.is_of_fsync { "fsync" } else { "write" };
                format!("cannot {verb} {bytes} bytes at offset {offset} of {directory}/{file}")
            }
            Op::Create { file, length, .. } => {
                format!("cannot create {directory}/{file} with {length} bytes")
            }
            Op::Fill { file, from, to } => {
                format!("cannot fill {directory}/{file} from offset {from} to {to}")
            }
            Op::Read { file, offset, .. } | Op::Scan { file, offset, .. } => {
                format!("cannot read {directory}/{file} at offset {offset}")
            }
            Op::Replace { file, .. } => format!("cannot replace {directory}/{file}"),
            Op::Rename { file, to, .. } => format!("cannot rename {directory}/{file} to {directory}/{to}"),
            Op::Remove { file } => format!("cannot remove {directory}/{file}"),
            Op::List => format!("cannot list {directory}"),
            Op::Volume => format!("cannot determine the size of the volume of {directory}"),
        };
        DiskError {
            kind: failure.kind(),
            message: format!("{what}: {}", failure.error),
        }
    }
}

impl Disk for FileDisk {
    fn execute(&mut self, op: &Op) -> Result<Outcome, DiskError> {
        let result = self.attempt_with_ballast(op);
        self.check_files(op, result.is_ok()).map_err(|lost| DiskError {
            kind: DiskErrorKind::Lost,
            message: lost.to_string(),
        })?;
        result.map_err(|failure| self.error(op, &failure))
    }

    fn directory(&self) -> String {
        self.directory.display().to_string()
    }

    fn is_overwritten_in_place(&mut self, file: FileName) -> bool {
        !self.needs_attribute || self.file(file).is_ok_and(in_place::has_attribute)
    }

    fn overwrite_in_place(&mut self, file: FileName) -> Result<(), DiskError> {
        if self.is_overwritten_in_place(file) {
            return Ok(());
        }
        self.copy(file).map_err(|failure| DiskError {
            kind: failure.kind(),
            message: format!(
                "cannot copy {}/{file}: {}",
                self.directory.display(),
                failure.error
            ),
        })
    }
}

/// An error of the system. The error of an fsync is final, because the content of the disk is then unknown.
struct Failure {
    error: io::Error,
    is_of_fsync: bool,
}

impl Failure {
    fn other(error: io::Error) -> Self {
        Self {
            error,
            is_of_fsync: false,
        }
    }

    fn fsync(error: io::Error) -> Self {
        Self {
            error,
            is_of_fsync: true,
        }
    }

    fn kind(&self) -> DiskErrorKind {
        match self.error.kind() {
            _ if self.is_of_fsync => DiskErrorKind::Failed,
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => DiskErrorKind::Full,
            io::ErrorKind::NotFound => DiskErrorKind::Missing,
            _ => DiskErrorKind::Failed,
        }
    }
}

/// Creates the directory and its parents, and fsyncs the parent so that the directory survives a crash.
fn create_directory(directory: &Path) -> io::Result<()> {
    if directory.is_dir() {
        return Ok(());
    }
    fs::create_dir_all(directory)?;
    match directory.parent().filter(|parent| !parent.as_os_str().is_empty()) {
        Some(parent) => File::open(parent)?.sync_all(),
        None => File::open(".")?.sync_all(),
    }
}

/// Reads from a file that is not kept open.
pub(super) fn read_once(path: &Path, offset: u64, length: usize) -> io::Result<Bytes> {
    read_at(&File::open(path)?, offset, length)
}

/// Reads up to `length` bytes; fewer at the end of the file.
fn read_at(file: &File, offset: u64, length: usize) -> io::Result<Bytes> {
    let mut buffer = vec![0; length];
    let mut read = 0;
    while let Some(rest) = buffer.get_mut(read..).filter(|rest| !rest.is_empty()) {
        match file.read_at(rest, offset + read as u64) {
            Ok(0) => break,
            Ok(count) => read += count,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    buffer.truncate(read);
    Ok(buffer.into())
}

fn write_all(file: &File, mut offset: u64, data: &[Bytes]) -> io::Result<()> {
    let mut slices: Vec<IoSlice<'_>> = data.iter().map(|bytes| IoSlice::new(bytes)).collect();
    let mut rest = slices.as_mut_slice();
    while !rest.is_empty() {
        let (now, _) = rest.split_at(rest.len().min(SLICES_MAX));
        match rustix::io::pwritev(file, now, offset) {
            Ok(0) if now.iter().all(|slice| slice.is_empty()) => IoSlice::advance_slices(&mut rest, 0),
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(count) => {
                offset += count as u64;
                IoSlice::advance_slices(&mut rest, count);
            }
            Err(rustix::io::Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}
