//! The thread for [`DiskIoOp::Scan`]. It reads at a limited rate, and no write waits for it.

use std::io;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::thread;
use std::time::Duration;

use super::file_disk::{FileSystemDiskBackend, read_once};
use super::{DataFileName, DiskError, DiskErrorKind, DiskIoOp, DiskOpOutcome};
use crate::error::FilesLostError;
use crate::wal::{DiskOpId, SHORT_LOG_BYTES};

/// The rate after the first [`SHORT_LOG_BYTES`].
const BYTES_PER_SECOND: u64 = 32 << 20;

#[derive(Debug)]
struct BackgroundDiskReadRequest {
    id: DiskOpId,
    file: DataFileName,
    offset: u64,
    length: usize,
}

/// Passes scans to the thread, which ends when this is dropped.
#[derive(Debug)]
pub struct BackgroundDiskReader {
    requests: SyncSender<BackgroundDiskReadRequest>,
}

impl BackgroundDiskReader {
    /// Starts the thread that executes scans in the directory of `disk`, and calls `done` with the result of each.
    pub fn start(
        disk: &FileSystemDiskBackend,
        mut done: impl FnMut(DiskOpId, Result<DiskOpOutcome, DiskError>) + Send + 'static,
    ) -> io::Result<Self> {
        let directory = disk.directory_path().to_owned();
        // A log has one scan in flight, and the chunks next to it have one each for a scrub, a recheck and an audit.
        let (requests, queue) = sync_channel::<BackgroundDiskReadRequest>(4);
        thread::Builder::new().name("disk-scan".into()).spawn(move || {
            let mut pace = BackgroundReadRateLimiter::default();
            for request in queue {
                thread::sleep(pace.delay(request.length as u64));
                let path = directory.join(request.file.to_string());
                let read = read_once(&path, request.offset, request.length);
                let read = read.map_err(|error| request.error(directory.display().to_string(), &error));
                done(request.id, read.map(DiskOpOutcome::Data));
            }
        })?;
        Ok(Self { requests })
    }

    /// Takes over an operation if it is a scan. Returns whether it has. Otherwise the disk has to execute it.
    pub fn try_submit(&self, id: DiskOpId, op: &DiskIoOp) -> bool {
        let DiskIoOp::Scan { file, offset, length } = *op else {
            return false;
        };
        let request = BackgroundDiskReadRequest {
            id,
            file,
            offset,
            length,
        };
        self.requests.try_send(request).is_ok()
    }
}

impl BackgroundDiskReadRequest {
    fn error(&self, directory: String, error: &io::Error) -> DiskError {
        let file = self.file.to_string();
        let offset = self.offset;
        if error.kind() == io::ErrorKind::NotFound {
            return DiskError {
                kind: DiskErrorKind::Lost,
                message: FilesLostError { directory, file }.to_string(),
            };
        }
        DiskError {
            kind: DiskErrorKind::Failed,
            message: format!("cannot read {directory}/{file} at offset {offset}: {error}"),
        }
    }
}

/// Decides how long each read waits.
#[derive(Debug, Default)]
struct BackgroundReadRateLimiter {
    read_bytes: u64,
}

impl BackgroundReadRateLimiter {
    fn delay(&mut self, bytes: u64) -> Duration {
        self.read_bytes = self.read_bytes.saturating_add(bytes);
        let limited = bytes.min(self.read_bytes.saturating_sub(SHORT_LOG_BYTES));
        Duration::from_micros(limited.saturating_mul(1_000_000).div_ceil(BYTES_PER_SECOND))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_short_log_is_read_without_delay() {
        let mut pace = BackgroundReadRateLimiter::default();
        let mut seconds_for = |mib: u64| (0..mib).map(|_| pace.delay(1 << 20)).sum::<Duration>();
        assert_eq!(seconds_for(256), Duration::ZERO);
        assert_eq!(seconds_for(320), Duration::from_secs(10));
    }
}
