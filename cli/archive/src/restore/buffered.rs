//! Joins consecutive writes, because an fsync of each would take most of the time of a restore.
//!
//! Operations keep their order, and none succeeds after a write has failed. So all data are durable once the identity is written, and the
//! directory belongs to no node before that.

use bytes::Bytes;
use raftlog_storage::{DataFileName, DiskBackend, DiskError, DiskIoOp, DiskOpOutcome};

/// Writes are joined up to this length.
pub(super) const BUFFER_BYTES: u64 = 16 << 20;

/// A disk whose writes are durable only after the next operation of another kind.
pub(super) struct BufferedDisk<'a> {
    disk: &'a mut dyn DiskBackend,
    waiting: Option<DiskIoOp>,
    /// The offset after the write that waits.
    end: u64,
    written: Result<(), DiskError>,
}

impl<'a> BufferedDisk<'a> {
    pub(super) fn new(disk: &'a mut dyn DiskBackend) -> Self {
        Self {
            disk,
            waiting: None,
            end: 0,
            written: Ok(()),
        }
    }

    fn flush(&mut self) -> Result<(), DiskError> {
        if let Some(write) = self.waiting.take() {
            self.written = self.disk.execute(&write).map(drop);
        }
        self.written.clone()
    }
}

impl DiskBackend for BufferedDisk<'_> {
    fn execute(&mut self, op: &DiskIoOp) -> Result<DiskOpOutcome, DiskError> {
        let DiskIoOp::Write { file, offset, data } = op else {
            self.flush()?;
            return self.disk.execute(op);
        };
        if let Some(DiskIoOp::Write {
            file: open,
            offset: start,
            data: joined,
        }) = &mut self.waiting
            && (*open, self.end) == (*file, *offset)
            && self.end - *start < BUFFER_BYTES
        {
            joined.extend_from_slice(data);
        } else {
            self.flush()?;
            self.waiting = Some(op.clone());
        }
        self.end = offset + data.iter().map(Bytes::len).sum::<usize>() as u64;
        Ok(DiskOpOutcome::Done)
    }

    fn directory(&self) -> String {
        self.disk.directory()
    }

    fn is_overwritten_in_place(&mut self, file: DataFileName) -> bool {
        self.disk.is_overwritten_in_place(file)
    }
}

#[cfg(test)]
mod tests {
    use raftlog_storage::FileSystemDiskBackend;

    use super::*;

    #[test]
    fn writes_keep_their_order_and_a_failure_lasts() {
        let directory = tempfile::tempdir().unwrap();
        let mut disk = FileSystemDiskBackend::open(directory.path()).unwrap();
        let mut disk = BufferedDisk::new(&mut disk);
        let file = DataFileName::named("file");
        let missing = DataFileName::named("missing");
        let write = |file, offset, data: &'static str| DiskIoOp::Write {
            file,
            offset,
            data: vec![data.into()],
        };
        let create = DiskIoOp::Replace {
            file,
            data: Bytes::new(),
        };
        for op in [
            create.clone(),
            write(file, 0, "ab"),
            write(file, 2, "cd"),
            write(file, 1, "X"),
            write(missing, 2, "Y"),
        ] {
            disk.execute(&op).unwrap();
        }
        for op in [DiskIoOp::List, write(file, 0, "Z"), create] {
            assert!(disk.execute(&op).is_err(), "{op:?}");
        }
        assert_eq!(std::fs::read(directory.path().join("file")).unwrap(), b"aXcd");
    }
}
