//! The file `log-start`, which describes the start of a log whose first segments were dropped. Its table is in the
//! documentation of the crate.

use bytes::{Buf, BufMut, Bytes};

use super::format::{FORMAT_VERSION, WalBatchChainId};
use super::options::STATE_BYTES_MAX;
use crate::disk::{DataFileName, DiskBackend, DiskErrorKind, DiskIoOp, DiskOpOutcome};
use crate::error::StorageOpenError;

pub(crate) const FILE: DataFileName = DataFileName::named("log-start");
/// Its first bytes.
const MAGIC: [u8; 8] = *b"raftlogs";
/// The number of bytes before the state.
const FIXED_BYTES: usize = 65;
/// The length of the CRC at the end of the file.
const CRC_BYTES: usize = 4;
/// The maximum length of the file: the fields, a state, and the CRC.
const FILE_BYTES_MAX: usize = FIXED_BYTES + STATE_BYTES_MAX + CRC_BYTES;

/// The state of the log before its first segment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct WalCompactionPoint {
    /// All records up to this index are dropped, even if they are still on disk.
    pub(crate) through: u64,
    /// The sequence of the first segment.
    pub(crate) segment: u64,
    /// The last batch before that segment.
    pub(crate) link: WalBatchChainId,
    /// The sequence of a batch that was durable when this file was written. A log that ends before it is corrupt.
    pub(crate) fsynced: u64,
    /// The last state before the first segment.
    pub(crate) state: Option<Bytes>,
}

impl Default for WalCompactionPoint {
    /// The start of a log that never lost a segment.
    fn default() -> Self {
        Self {
            through: 0,
            segment: 1,
            link: WalBatchChainId::default(),
            fsynced: 0,
            state: None,
        }
    }
}

/// The reason why a file is not the start of this owner's log.
#[derive(Debug, PartialEq, Eq)]
enum CompactionPointDecodeError {
    Version(u32),
    Foreign(u64),
    /// The problem, as a phrase.
    Bad(&'static str),
}

impl WalCompactionPoint {
    /// Reads the file.
    pub(crate) fn load(disk: &mut dyn DiskBackend, owner: u64) -> Result<Self, StorageOpenError> {
        let data = match disk.execute(&DiskIoOp::Read {
            file: FILE,
            offset: 0,
            length: FILE_BYTES_MAX + 1,
        }) {
            Ok(DiskOpOutcome::Data(data)) => data,
            Ok(other) => unreachable!("expected data, not {other:?}"),
            Err(error) if error.kind == DiskErrorKind::Missing => return Ok(Self::default()),
            Err(error) => return Err(error.into()),
        };
        let file = format!("{}/{FILE}", disk.directory());
        Self::decode(&data, owner).map_err(|problem| match problem {
            CompactionPointDecodeError::Version(found) => StorageOpenError::Version {
                file,
                found,
                expected: FORMAT_VERSION,
            },
            CompactionPointDecodeError::Foreign(found) => StorageOpenError::Foreign {
                file,
                found,
                expected: owner,
            },
            CompactionPointDecodeError::Bad(problem) => StorageOpenError::Corrupt {
                file,
                offset: 0,
                problem: problem.to_owned(),
            },
        })
    }

    /// The operation that stores the file.
    pub(crate) fn store(&self, owner: u64) -> DiskIoOp {
        DiskIoOp::Replace {
            file: FILE,
            data: self.encode(owner),
        }
    }

    /// The operation that makes the existing file durable. It needs no space.
    pub(crate) fn make_durable() -> DiskIoOp {
        DiskIoOp::Rename {
            file: FILE,
            head: Bytes::new(),
            to: FILE,
        }
    }

    fn encode(&self, owner: u64) -> Bytes {
        let mut out = Vec::with_capacity(FIXED_BYTES + CRC_BYTES);
        out.put_slice(&MAGIC);
        out.put_u32_le(FORMAT_VERSION);
        out.put_u64_le(owner);
        out.put_u64_le(self.through);
        out.put_u64_le(self.segment);
        out.put_u64_le(self.link.sequence);
        out.put_u32_le(self.link.crc);
        out.put_u64_le(self.fsynced);
        out.put_u8(u8::from(self.state.is_some()));
        let state = self.state.as_deref().unwrap_or_default();
        out.put_u64_le(state.len() as u64);
        out.put_slice(state);
        let crc = crc32fast::hash(&out);
        out.put_u32_le(crc);
        out.into()
    }

    /// Magic bytes and version are checked before the CRC, because another version may store its CRC elsewhere.
    fn decode(from: &Bytes, owner: u64) -> Result<Self, CompactionPointDecodeError> {
        let short = CompactionPointDecodeError::Bad("it is cut short");
        let covered = from.len().checked_sub(CRC_BYTES).ok_or(short)?;
        let mut fields = from.slice(..covered);
        let crc = crc32fast::hash(&fields);
        if !fields.starts_with(&MAGIC) {
            return Err(CompactionPointDecodeError::Bad(
                "it does not begin like this file",
            ));
        }
        fields.advance(MAGIC.len());
        let short = |_| CompactionPointDecodeError::Bad("it is cut short");
        let version = fields.try_get_u32_le().map_err(short)?;
        if version != FORMAT_VERSION {
            return Err(CompactionPointDecodeError::Version(version));
        }
        if from.slice(covered..).get_u32_le() != crc {
            return Err(CompactionPointDecodeError::Bad("it does not match its CRC"));
        }
        let found = fields.try_get_u64_le().map_err(short)?;
        if found != owner {
            return Err(CompactionPointDecodeError::Foreign(found));
        }
        let log_start = Self {
            through: fields.try_get_u64_le().map_err(short)?,
            segment: fields.try_get_u64_le().map_err(short)?,
            link: WalBatchChainId {
                sequence: fields.try_get_u64_le().map_err(short)?,
                crc: fields.try_get_u32_le().map_err(short)?,
            },
            fsynced: fields.try_get_u64_le().map_err(short)?,
            state: None,
        };
        let has_state = fields.try_get_u8().map_err(short)?;
        let length = fields.try_get_u64_le().map_err(short)?;
        if usize::try_from(length) != Ok(fields.len()) || log_start.segment == 0 {
            return Err(CompactionPointDecodeError::Bad(
                "its fields contradict each other",
            ));
        }
        Ok(Self {
            state: (has_state != 0).then_some(fields),
            ..log_start
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn log_start(state: Option<&'static str>) -> WalCompactionPoint {
        WalCompactionPoint {
            through: 10,
            segment: 3,
            link: WalBatchChainId {
                sequence: 77,
                crc: 0xfeed,
            },
            fsynced: 99,
            state: state.map(Bytes::from),
        }
    }

    #[test]
    fn encoded_log_start_is_decoded_for_its_owner() {
        for state in [None, Some(""), Some("a vote")] {
            let log_start = log_start(state);
            let bytes = log_start.encode(7);
            assert_eq!(WalCompactionPoint::decode(&bytes, 7), Ok(log_start));
            assert_eq!(
                WalCompactionPoint::decode(&bytes, 8),
                Err(CompactionPointDecodeError::Foreign(7))
            );
        }
        assert_eq!(log_start(None).encode(7).len(), FIXED_BYTES + 4);
    }

    #[test]
    fn corruption_anywhere_is_detected() {
        let bytes = log_start(Some("a vote")).encode(7);
        for at in 0..bytes.len() {
            assert!(
                WalCompactionPoint::decode(&bytes.slice(..at), 7).is_err(),
                "cut at {at}"
            );
            let mut corrupt = bytes.to_vec();
            corrupt[at] ^= 1;
            assert!(
                WalCompactionPoint::decode(&corrupt.into(), 7).is_err(),
                "byte {at}"
            );
        }
    }
}
