//! The lock that keeps a second process out of a data directory.

use std::fs::{File, OpenOptions, TryLockError};
use std::io::{self, Read as _, Write as _};
use std::path::Path;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use crate::error::StorageOpenError;

/// The name of the file that a process locks while it uses the directory.
pub const LOCK_FILE: &str = "LOCK";
/// How long a starting process should wait for the lock: another process may be stopping, and may need this long.
pub const LOCK_WAIT_MAX: Duration = Duration::from_secs(20);
/// Interval between attempts to take the lock.
const LOCK_POLL: Duration = Duration::from_millis(50);

/// At most this much of the lock file is read. It contains only a process ID.
const LOCK_FILE_BYTES_MAX: u64 = 32;

/// Keeps other processes out of the directory until it is dropped. Clones share the lock.
#[derive(Debug, Clone)]
pub struct DirectoryLock(
    #[cfg_attr(not(test), expect(dead_code, reason = "the lock is held until it is dropped"))]
    Arc<FileLockGuard>,
);

#[derive(Debug)]
struct FileLockGuard(File);

impl Drop for FileLockGuard {
    /// Unlocks the file. Closing it is not enough, because a child process has a copy of the descriptor between `fork` and `exec`.
    fn drop(&mut self) {
        // If this fails, the lock ends with the last descriptor.
        let _ = self.0.unlock();
    }
}

impl DirectoryLock {
    /// Locks an existing directory. Waits up to `timeout` if another process has locked it, and calls `waits` once if it
    /// has to wait.
    pub(super) fn take(
        directory: &Path,
        timeout: Duration,
        waits: impl FnOnce(&StorageOpenError),
    ) -> Result<Self, StorageOpenError> {
        wait_for_lock(directory, timeout, waits).map(|file| Self(Arc::new(FileLockGuard(file))))
    }
}

fn wait_for_lock(
    directory: &Path,
    timeout: Duration,
    waits: impl FnOnce(&StorageOpenError),
) -> Result<File, StorageOpenError> {
    let until = Instant::now() + timeout;
    let mut waits = Some(waits);
    loop {
        let taken = take_lock(directory);
        let Err(error @ StorageOpenError::InUse { .. }) = &taken else {
            return taken;
        };
        if Instant::now() >= until {
            return taken;
        }
        if let Some(waits) = waits.take() {
            waits(error);
        }
        thread::sleep(LOCK_POLL);
    }
}

fn take_lock(directory: &Path) -> Result<File, StorageOpenError> {
    let cannot = |problem: io::Error| StorageOpenError::Directory {
        directory: directory.display().to_string(),
        problem: format!("{LOCK_FILE}: {problem}"),
    };
    let mut file = OpenOptions::new()
        .read(true)
        .write(true)
        .create(true)
        .truncate(false)
        .open(directory.join(LOCK_FILE))
        .map_err(cannot)?;
    match file.try_lock() {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => {
            return Err(StorageOpenError::InUse {
                directory: directory.display().to_string(),
                holder: name_of_holder(&mut file),
            });
        }
        Err(TryLockError::Error(error)) => return Err(cannot(error)),
    }
    // The process ID only helps people. A full disk must not prevent a start.
    let _ = file
        .set_len(0)
        .and_then(|()| writeln!(file, "{}", std::process::id()));
    Ok(file)
}

fn name_of_holder(lock: &mut File) -> String {
    let mut text = String::new();
    // A file that is unreadable or contains no process ID identifies no process.
    let read = lock.take(LOCK_FILE_BYTES_MAX).read_to_string(&mut text);
    match (read, text.trim().parse::<u32>()) {
        (Ok(_), Ok(pid)) => format!("process {pid}"),
        _ => "another process".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lock_ends_while_a_child_has_its_descriptor() {
        let directory = tempfile::tempdir().unwrap();
        let take = || DirectoryLock::take(directory.path(), Duration::ZERO, |_| ());
        let lock = take().unwrap();
        let _of_child = lock.0.0.try_clone().unwrap();
        let shared = lock.clone();
        drop(lock);
        assert!(matches!(take(), Err(StorageOpenError::InUse { .. })));
        drop(shared);
        take().unwrap();
    }
}
