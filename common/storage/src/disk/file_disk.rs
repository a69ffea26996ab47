//! A disk that keeps its files in a directory of the file system.

use std::collections::BTreeMap;
use std::fs::{self, File, OpenOptions};
use std::io::{self, IoSlice, Read as _, Write as _};
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

use bytes::Bytes;

use super::directory_lock::DirectoryLock;
use super::in_place;
use super::page_cache::{self, PageCacheEvictor};
use super::presence::FilePresenceChecker;
use super::private_directory::create_private_directory;
use super::reserve_file::{DiskReserveFile, is_sparse};
use super::small_file_reserve::SmallFileSpaceReserve;
use super::zeros::FilePreallocator;
use super::{DataFileName, DiskBackend, DiskError, DiskErrorKind, DiskIoOp, DiskOpOutcome, FileInfo};
use crate::error::{FilesLostError, StorageOpenError};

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

/// The modes of a new file before the umask: the usual one, and that for its owner alone.
const USUAL_FILE_MODE: u32 = 0o666;
const PRIVATE_FILE_MODE: u32 = 0o600;

/// A data directory, which stays locked until this value is dropped. A single I/O thread should own it.
#[derive(Debug)]
pub struct FileSystemDiskBackend {
    directory: PathBuf,
    handle: File,
    files: BTreeMap<DataFileName, File>,
    zeros: FilePreallocator,
    /// Whether new space is always allocated instead of filled with zeros: see [`FileSystemDiskBackend::allocating`].
    always_allocates: bool,
    file_mode: u32,
    /// The size of recent writes, as a moving average.
    write_bytes: u64,
    /// `None` if the kernel alone decides about cached pages.
    page_cache: Option<PageCacheEvictor>,
    /// Whether the file system overwrites a file in place only if it has an attribute: see [`in_place`].
    needs_attribute: bool,
    has_removed_leftovers: bool,
    small_file_reserve: SmallFileSpaceReserve,
    reserve_file: DiskReserveFile,
    presence: FilePresenceChecker,
    /// When the next sweep is due.
    check_at: Instant,
    lock: DirectoryLock,
}

impl FileSystemDiskBackend {
    /// Opens and locks the directory, and creates it for its owner alone if necessary. Ignores files of other applications, such as `lost+found`.
    pub fn open(directory: &Path) -> Result<Self, StorageOpenError> {
        Self::open_within(directory, Duration::ZERO, |_| {})
    }

    /// Like [`FileSystemDiskBackend::open`], but waits up to `timeout` if another process has locked the directory, because that
    /// process may be about to stop. Calls `waits` once if it has to wait.
    ///
    /// # Errors
    ///
    /// If the directory is still locked after `timeout`, or cannot be used.
    pub fn open_within(
        directory: &Path,
        timeout: Duration,
        waits: impl FnOnce(&StorageOpenError),
    ) -> Result<Self, StorageOpenError> {
        let cannot = |problem: &io::Error| StorageOpenError::Directory {
            directory: directory.display().to_string(),
            problem: problem.to_string(),
        };
        create_directory(directory).map_err(|e| cannot(&e))?;
        let handle = File::open(directory).map_err(|e| cannot(&e))?;
        let lock = DirectoryLock::take(directory, timeout, waits)?;
        Ok(Self {
            directory: directory.to_owned(),
            needs_attribute: in_place::needs_attribute(&handle),
            handle,
            files: BTreeMap::new(),
            zeros: FilePreallocator::new(),
            always_allocates: false,
            file_mode: USUAL_FILE_MODE,
            has_removed_leftovers: false,
            write_bytes: 0,
            page_cache: None,
            small_file_reserve: SmallFileSpaceReserve::of(directory),
            reserve_file: DiskReserveFile::of(directory),
            presence: FilePresenceChecker::of(directory),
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

    /// Creates files for their owner alone, because they will leave the directory.
    #[must_use]
    pub(crate) fn with_private_files(mut self) -> Self {
        self.file_mode = PRIVATE_FILE_MODE;
        self
    }

    fn allocates(&self, file: DataFileName) -> bool {
        // The reserve is large, and rarely written.
        let is_faster = self.always_allocates
            || self.write_bytes >= LONG_WRITE_BYTES
            || file == DataFileName::RESERVE_SEGMENT;
        // With copy-on-write, only space that was written is sure to be overwritten in place.
        !self.needs_attribute && is_faster
    }

    /// Releases written pages from the kernel's cache while nothing is read. It suits few large writes: a write that ends within a
    /// page of a reused file has to read that page first.
    #[must_use]
    pub fn releasing_pages(mut self) -> Self {
        self.page_cache = Some(PageCacheEvictor::default());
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
    pub(super) fn recv_checking_files<T>(
        &mut self,
        queue: &Receiver<T>,
        mut lost: impl FnMut(FilesLostError),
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

    fn sweep(&mut self) -> Result<(), FilesLostError> {
        self.presence.sweep(|file| self.files.contains_key(&file))
    }

    /// Checks the files after an operation, so that nothing is acknowledged that was written after a loss.
    fn check_files(&mut self, op: &DiskIoOp, is_done: bool) -> Result<(), FilesLostError> {
        let file = match *op {
            DiskIoOp::Write { file, .. } if is_done => return self.presence.check(file),
            DiskIoOp::Read { .. }
            | DiskIoOp::Scan { .. }
            | DiskIoOp::Remove { .. }
            | DiskIoOp::List
            | DiskIoOp::Volume
                if is_done =>
            {
                return Ok(());
            }
            DiskIoOp::List | DiskIoOp::Volume => return self.sweep(),
            DiskIoOp::Rename { to, .. } if is_done => to,
            DiskIoOp::Write { file, .. }
            | DiskIoOp::Create { file, .. }
            | DiskIoOp::Fill { file, .. }
            | DiskIoOp::Read { file, .. }
            | DiskIoOp::Scan { file, .. }
            | DiskIoOp::Replace { file, .. }
            | DiskIoOp::Rename { file, .. }
            | DiskIoOp::Remove { file } => file,
        };
        self.presence
            .check_changed(file, |file| self.files.contains_key(&file))?;
        // After a failure, more files are checked: if any have vanished, that is the more useful error.
        if is_done { Ok(()) } else { self.sweep() }
    }

    fn path(&self, file: DataFileName) -> PathBuf {
        self.directory.join(file.to_string())
    }

    /// Creates a file, or truncates an existing file, so that it will be overwritten in place.
    fn empty_file(&self, path: &Path) -> io::Result<File> {
        let file = OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(true)
            .mode(self.file_mode)
            .open(path)?;
        if self.needs_attribute {
            in_place::set_attribute(&file);
        }
        Ok(file)
    }

    /// An open handle of an existing file.
    fn file(&mut self, name: DataFileName) -> io::Result<&File> {
        if !self.files.contains_key(&name) {
            let file = OpenOptions::new().read(true).write(true).open(self.path(name))?;
            self.keep_open(name, file);
        }
        self.files
            .get(&name)
            .ok_or_else(|| io::Error::other("a handle was lost"))
    }

    fn keep_open(&mut self, name: DataFileName, file: File) {
        if self.files.len() >= OPEN_FILES_MAX {
            self.files.pop_first();
        }
        self.files.insert(name, file);
        self.presence.expect(name);
    }

    fn write(&mut self, name: DataFileName, offset: u64, data: &[Bytes]) -> Result<(), FileIoError> {
        let bytes = data.iter().map(|piece| piece.len() as u64).sum();
        self.write_bytes = (self.write_bytes * (AVERAGED_WRITES - 1) + bytes) / AVERAGED_WRITES;
        let unread = self
            .page_cache
            .as_mut()
            .and_then(|cache| cache.written(offset, bytes));
        let file = self.file(name).map_err(FileIoError::other)?;
        write_all(file, offset, data).map_err(FileIoError::other)?;
        // After a failed fsync, the system may have discarded the data, regardless of the error.
        file.sync_data().map_err(FileIoError::fsync)?;
        if let Some((offset, length)) = unread {
            page_cache::release(file, offset, length);
        }
        Ok(())
    }

    fn create(&mut self, name: DataFileName, head: &Bytes, length: u64) -> Result<(), FileIoError> {
        let path = self.path(name);
        self.files.remove(&name);
        let file = self.empty_file(&path).map_err(FileIoError::other)?;
        let filled = write_all(&file, 0, std::slice::from_ref(head))
            .and_then(|()| {
                self.zeros
                    .fill(&file, head.len() as u64, length, self.allocates(name))
            })
            .and_then(|()| file.sync_all());
        if let Err(error) = filled {
            // Frees the space on a full disk. Only the first error is reported.
            let _ = file.set_len(0);
            return Err(FileIoError::other(error));
        }
        if name.stays_open() {
            self.keep_open(name, file);
        }
        self.handle.sync_all().map_err(FileIoError::fsync)
    }

    /// Creates the reserve segment, with a [`DiskReserveFile`] if it holds no space itself.
    fn create_reserve(&mut self, head: &Bytes, length: u64) -> Result<(), FileIoError> {
        let name = DataFileName::RESERVE_SEGMENT;
        if self.reserve_file.bytes().is_none() {
            self.create(name, head, length)?;
            let created = self
                .file(name)
                .and_then(File::metadata)
                .map_err(FileIoError::other)?;
            if !is_sparse(&created) {
                return Ok(());
            }
        }
        self.reserve_file.fill(length).map_err(FileIoError::other)?;
        self.create(name, head, head.len() as u64)?;
        let file = self.file(name).map_err(FileIoError::other)?;
        file.set_len(length).map_err(FileIoError::other)?;
        file.sync_all().map_err(FileIoError::other)
    }

    fn fill(&mut self, name: DataFileName, from: u64, to: u64) -> Result<(), FileIoError> {
        let zeros = self.zeros.clone();
        let allocates = self.allocates(name);
        let file = self.file(name).map_err(FileIoError::other)?;
        let length = file.metadata().map_err(FileIoError::other)?.len();
        let filled = zeros
            .fill(file, from, to, allocates)
            .and_then(|()| file.sync_all());
        filled.map_err(|error| {
            // As in `create`, but the previous length must remain: batches refer to it.
            let _ = file.set_len(length);
            FileIoError::other(error)
        })
    }

    fn read(&mut self, name: DataFileName, offset: u64, length: usize) -> Result<Bytes, FileIoError> {
        if let Some(cache) = &mut self.page_cache {
            cache.read();
        }
        let read = if name.stays_open() {
            self.file(name).and_then(|file| read_at(file, offset, length))
        } else {
            read_once(&self.path(name), offset, length)
        };
        read.map_err(FileIoError::other)
    }

    fn replace(&mut self, name: DataFileName, data: &Bytes) -> Result<(), FileIoError> {
        if !self.has_removed_leftovers && !name.stays_open() {
            self.remove_incomplete_chunks().map_err(FileIoError::other)?;
        }
        if !self.may_use_reserves(name, data) {
            return self.replace_from(name, |file| file.write_all(data));
        }
        self.small_file_reserve.fill();
        match self.replace_from(name, |file| file.write_all(data)) {
            Err(failure) if failure.kind() == DiskErrorKind::Full && self.small_file_reserve.release() => {
                self.replace_from(name, |file| file.write_all(data))
            }
            replaced => replaced,
        }
    }

    /// Whether a replacement may use the reserves, which are for files that free space: the small files of a log, and a shorter chunk.
    fn may_use_reserves(&self, name: DataFileName, data: &Bytes) -> bool {
        name.stays_open()
            || self
                .path(name)
                .metadata()
                .is_ok_and(|old| old.len() > data.len() as u64)
    }

    /// Removes the temporary files of chunks that a crash has left. After a merge, no later replacement would have their names, and so no
    /// erasure would reach them.
    fn remove_incomplete_chunks(&mut self) -> io::Result<()> {
        for entry in fs::read_dir(&self.directory)? {
            let entry = entry?;
            let name = entry.file_name();
            let target = name.to_str().and_then(|name| name.strip_suffix(".new"));
            if target.and_then(DataFileName::parse_chunk).is_some() {
                fs::remove_file(entry.path())?;
            }
        }
        self.has_removed_leftovers = true;
        Ok(())
    }

    /// Writes a temporary file, and replaces `name` by it.
    fn replace_from(
        &mut self,
        name: DataFileName,
        write: impl FnOnce(&mut File) -> io::Result<()>,
    ) -> Result<(), FileIoError> {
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
            return Err(FileIoError::other(error));
        }
        fs::rename(&aside, path).map_err(FileIoError::other)?;
        if name.stays_open() {
            self.presence.expect(name);
        }
        self.handle.sync_all().map_err(FileIoError::fsync)
    }

    /// Replaces a file by a copy that is overwritten in place.
    fn copy(&mut self, name: DataFileName) -> Result<(), FileIoError> {
        let mut old = File::open(self.path(name)).map_err(FileIoError::other)?;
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

    fn rename(&mut self, name: DataFileName, head: &Bytes, to: DataFileName) -> Result<(), FileIoError> {
        let path = self.path(name);
        let new_path = self.path(to);
        let file = self.file(name).map_err(FileIoError::other)?;
        write_all(file, 0, std::slice::from_ref(head)).map_err(FileIoError::other)?;
        file.sync_all().map_err(FileIoError::fsync)?;
        fs::rename(path, new_path).map_err(FileIoError::other)?;
        // An open handle of the replaced file would still refer to its old content.
        self.files.remove(&to);
        self.presence.forget(name);
        if let Some(file) = self.files.remove(&name) {
            self.keep_open(to, file);
        }
        self.handle.sync_all().map_err(FileIoError::fsync)
    }

    fn remove(&mut self, name: DataFileName) -> Result<(), FileIoError> {
        if name == DataFileName::RESERVE_SEGMENT {
            self.reserve_file.remove().map_err(FileIoError::other)?;
        }
        self.files.remove(&name);
        self.presence.forget(name);
        match fs::remove_file(self.path(name)) {
            Ok(()) => self.handle.sync_all().map_err(FileIoError::fsync),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            Err(error) => Err(FileIoError::other(error)),
        }
    }

    fn list(&mut self) -> io::Result<Vec<FileInfo>> {
        let reserve = DataFileName::RESERVE_SEGMENT.to_string();
        let mut files = Vec::new();
        for entry in fs::read_dir(&self.directory)? {
            let entry = entry?;
            let metadata = entry.metadata()?;
            if metadata.is_file()
                && let Ok(name) = entry.file_name().into_string()
            {
                // The segments before a checkpoint are not opened at a start, but their loss must be noticed too.
                if let Some(sequence) = DataFileName::parse_segment(&name) {
                    self.presence.expect_listed(DataFileName::segment(sequence));
                }
                let bytes = if name == reserve {
                    self.reserve_file.held_for(&metadata)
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

    fn attempt(&mut self, op: &DiskIoOp) -> Result<DiskOpOutcome, FileIoError> {
        let done = |()| DiskOpOutcome::Done;
        match op {
            DiskIoOp::Write { file, offset, data }
                if file.is_segment() && self.reserve_file.is_released() =>
            {
                self.write(*file, *offset, data)
                    .map(|()| DiskOpOutcome::DoneInReserve)
            }
            DiskIoOp::Write { file, offset, data } => self.write(*file, *offset, data).map(done),
            DiskIoOp::Create { file, head, length } if *file == DataFileName::RESERVE_SEGMENT => {
                self.create_reserve(head, *length).map(done)
            }
            DiskIoOp::Create { file, head, length } => self.create(*file, head, *length).map(done),
            DiskIoOp::Fill { file, from, to } => self.fill(*file, *from, *to).map(done),
            DiskIoOp::Read { file, offset, length } | DiskIoOp::Scan { file, offset, length } => {
                self.read(*file, *offset, *length).map(DiskOpOutcome::Data)
            }
            DiskIoOp::Replace { file, data } => self.replace(*file, data).map(done),
            DiskIoOp::Rename { file, head, to } => self.rename(*file, head, *to).map(done),
            DiskIoOp::Remove { file } => self.remove(*file).map(done),
            DiskIoOp::List => self.list().map(DiskOpOutcome::Files).map_err(FileIoError::other),
            DiskIoOp::Volume => self
                .volume()
                .map(DiskOpOutcome::Volume)
                .map_err(FileIoError::other),
        }
    }

    /// On a full disk, releases one part of the [`DiskReserveFile`], and waits for its space. If that does not help, the caller learns of
    /// the full disk.
    fn attempt_with_reserve_file(&mut self, op: &DiskIoOp) -> Result<DiskOpOutcome, FileIoError> {
        let is_full = |result: &Result<DiskOpOutcome, FileIoError>| {
            result
                .as_ref()
                .is_err_and(|failure| failure.kind() == DiskErrorKind::Full)
        };
        let mut result = self.attempt(op);
        if is_full(&result)
            && let Some(bytes) = self.claim_on_reserve_file(op)
            && self.reserve_file.release(bytes)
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

    /// The bytes of data that an operation writes, if it may use the [`DiskReserveFile`]. That is for the log, and for what succeeds on
    /// other full file systems. Snapshots and new chunks would use it up.
    fn claim_on_reserve_file(&self, op: &DiskIoOp) -> Option<u64> {
        match op {
            DiskIoOp::Write { file, offset, data } => {
                let bytes: u64 = data.iter().map(|piece| piece.len() as u64).sum();
                let length = self.path(*file).metadata().ok()?.len();
                (offset + bytes <= length).then_some(bytes)
            }
            // Until the first release, the log can continue in the reserve segment instead.
            DiskIoOp::Create { file, .. } | DiskIoOp::Fill { file, .. } => {
                (file.is_segment() && self.reserve_file.is_released()).then_some(0)
            }
            DiskIoOp::Replace { file, data } => {
                self.may_use_reserves(*file, data).then_some(data.len() as u64)
            }
            DiskIoOp::Rename { .. } | DiskIoOp::Remove { .. } => Some(0),
            DiskIoOp::Read { .. } | DiskIoOp::Scan { .. } | DiskIoOp::List | DiskIoOp::Volume => None,
        }
    }

    fn error(&self, op: &DiskIoOp, failure: &FileIoError) -> DiskError {
        let directory = self.directory.display();
        let what = match op {
            DiskIoOp::Write { file, offset, data } => {
                let bytes: usize = data.iter().map(Bytes::len).sum();
                let verb = if failure.is_of_fsync { "fsync" } else { "write" };
                format!("cannot {verb} {bytes} bytes at offset {offset} of {directory}/{file}")
            }
            DiskIoOp::Create { file, length, .. } => {
                format!("cannot create {directory}/{file} with {length} bytes")
            }
            DiskIoOp::Fill { file, from, to } => {
                format!("cannot fill {directory}/{file} from offset {from} to {to}")
            }
            DiskIoOp::Read { file, offset, .. } | DiskIoOp::Scan { file, offset, .. } => {
                format!("cannot read {directory}/{file} at offset {offset}")
            }
            DiskIoOp::Replace { file, .. } => format!("cannot replace {directory}/{file}"),
            DiskIoOp::Rename { file, to, .. } => {
                format!("cannot rename {directory}/{file} to {directory}/{to}")
            }
            DiskIoOp::Remove { file } => format!("cannot remove {directory}/{file}"),
            DiskIoOp::List => format!("cannot list {directory}"),
            DiskIoOp::Volume => format!("cannot determine the size of the volume of {directory}"),
        };
        DiskError {
            kind: failure.kind(),
            message: format!("{what}: {}", failure.error),
        }
    }
}

impl DiskBackend for FileSystemDiskBackend {
    fn execute(&mut self, op: &DiskIoOp) -> Result<DiskOpOutcome, DiskError> {
        let result = self.attempt_with_reserve_file(op);
        self.check_files(op, result.is_ok()).map_err(|lost| DiskError {
            kind: DiskErrorKind::Lost,
            message: lost.to_string(),
        })?;
        result.map_err(|failure| self.error(op, &failure))
    }

    fn directory(&self) -> String {
        self.directory.display().to_string()
    }

    fn is_overwritten_in_place(&mut self, file: DataFileName) -> bool {
        !self.needs_attribute || self.file(file).is_ok_and(in_place::has_attribute)
    }

    fn overwrite_in_place(&mut self, file: DataFileName) -> Result<(), DiskError> {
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
struct FileIoError {
    error: io::Error,
    is_of_fsync: bool,
}

impl FileIoError {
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
    let existed = directory.is_dir();
    create_private_directory(directory)?;
    if existed {
        return Ok(());
    }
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
