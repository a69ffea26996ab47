//! A file with one small value next to a node's log. It has eight bytes that tell its kind, the value, and the CRC-32 of both.

use bytes::BufMut as _;
use raftlog_storage::{
    DataFileName, DiskBackend, DiskError, DiskErrorKind, DiskIoOp, DiskOpId, DiskOpOutcome, StorageOpenError,
};

/// Longer than any such file.
const READ_BYTES: usize = 512;

/// A value with a file of its own.
pub(crate) trait MetadataFileValue: Copy + PartialEq {
    const FILE: DataFileName;
    const MAGIC: &[u8; 8];
    /// The ID of the operation that changes the file. The highest ID is that of the identity file.
    const WRITE_OP_ID: DiskOpId;

    fn encode(&self, out: &mut Vec<u8>);

    fn decode(from: &[u8]) -> Option<Self>;
}

/// Reads a value; `None` if its file does not exist.
pub(crate) fn load<V: MetadataFileValue>(disk: &mut dyn DiskBackend) -> Result<Option<V>, StorageOpenError> {
    let read = DiskIoOp::Read {
        file: V::FILE,
        offset: 0,
        length: READ_BYTES,
    };
    let bytes = match disk.execute(&read) {
        Ok(DiskOpOutcome::Data(bytes)) => bytes,
        Ok(other) => unreachable!("expected data, not {other:?}"),
        Err(error) if error.kind == DiskErrorKind::Missing => return Ok(None),
        Err(error) => return Err(error.into()),
    };
    let value = bytes.strip_prefix(V::MAGIC).and_then(V::decode);
    let intact = value.filter(|value| encode(value) == bytes);
    intact.map(Some).ok_or_else(|| StorageOpenError::Corrupt {
        file: format!("{}/{}", disk.directory(), V::FILE),
        offset: 0,
        problem: "it does not match its CRC".to_owned(),
    })
}

/// The operation that writes a value.
pub(crate) fn store<V: MetadataFileValue>(value: &V) -> DiskIoOp {
    DiskIoOp::Replace {
        file: V::FILE,
        data: encode(value).into(),
    }
}

fn encode<V: MetadataFileValue>(value: &V) -> Vec<u8> {
    let mut out = V::MAGIC.to_vec();
    value.encode(&mut out);
    out.put_u32_le(crc32fast::hash(&out));
    out
}

/// The contents of the file, and a pending write to it.
#[derive(Debug)]
pub(crate) struct MetadataFile<V> {
    stored: Option<V>,
    /// It differs from `stored` only while there is a change.
    wanted: Option<V>,
    change: Option<MetadataWriteState>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum MetadataWriteState {
    Due,
    InFlight,
    /// The disk had no space.
    DiskFull,
}

impl<V: MetadataFileValue> MetadataFile<V> {
    pub(crate) fn open(disk: &mut dyn DiskBackend) -> Result<Self, StorageOpenError> {
        let stored = load(disk)?;
        Ok(Self {
            stored,
            wanted: stored,
            change: None,
        })
    }

    /// The contents on disk.
    pub(crate) fn stored(&self) -> Option<V> {
        self.stored
    }

    pub(crate) fn is_changing(&self) -> bool {
        self.change.is_some()
    }

    /// Writes the file, or removes it for `None`. The call has no effect during another change.
    pub(crate) fn set(&mut self, value: Option<V>) {
        if !self.is_changing() && value != self.stored {
            self.wanted = value;
            self.change = Some(MetadataWriteState::Due);
        }
    }

    pub(crate) fn next_op(&mut self) -> Option<(DiskOpId, DiskIoOp)> {
        if self.change != Some(MetadataWriteState::Due) {
            return None;
        }
        self.change = Some(MetadataWriteState::InFlight);
        let op = self
            .wanted
            .map_or(DiskIoOp::Remove { file: V::FILE }, |value| store(&value));
        Some((V::WRITE_OP_ID, op))
    }

    /// Takes the result of the operation. An error is fatal.
    pub(crate) fn complete(&mut self, result: Result<DiskOpOutcome, DiskError>) -> Result<(), DiskError> {
        match result {
            Ok(_) => {
                self.stored = self.wanted;
                self.change = None;
            }
            Err(error) if error.kind == DiskErrorKind::Full => {
                self.change = Some(MetadataWriteState::DiskFull);
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    pub(crate) fn is_full_disk(&self) -> bool {
        self.change == Some(MetadataWriteState::DiskFull)
    }

    pub(crate) fn retry(&mut self) {
        if self.is_full_disk() {
            self.change = Some(MetadataWriteState::Due);
        }
    }
}
