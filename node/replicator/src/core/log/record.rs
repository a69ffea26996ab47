//! The format of an operation on disk.

use bytes::{Buf, BufMut, Bytes};
use raftlog_raft::entry::OPERATION_BYTES_MAX;
use raftlog_raft::ids::{OperationIndex, Term};
use raftlog_storage::Record;
use replicate_log::Operation;

/// An operation in the write-ahead log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OperationRecord(pub Operation);

impl Record for OperationRecord {
    type Index = OperationIndex;

    fn index(&self) -> OperationIndex {
        self.0.index
    }

    /// Little-endian `index u64, term u64, running_hash u64`, then the data.
    fn encode(&self, out: &mut Vec<u8>) {
        let Self(operation) = self;
        out.put_u64_le(operation.index.0);
        out.put_u64_le(operation.term.0);
        out.put_u64_le(operation.running_hash);
        out.put_slice(&operation.data);
    }

    fn bytes_hint(&self) -> usize {
        self.0.weight()
    }

    fn decode(mut from: Bytes) -> Result<Self, String> {
        let mut next = || {
            from.try_get_u64_le()
                .map_err(|_| "an operation is cut short".to_owned())
        };
        let (index, term, running_hash) = (next()?, next()?, next()?);
        if from.is_empty() || from.len() > OPERATION_BYTES_MAX {
            return Err(format!("operation {index} has {} bytes", from.len()));
        }
        Ok(Self(Operation {
            index: OperationIndex(index),
            term: Term(term),
            running_hash,
            data: from,
            attributes: None,
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_operation_survives_a_round_trip() {
        let record = OperationRecord(Operation {
            index: OperationIndex(7),
            term: Term(3),
            running_hash: 99,
            data: Bytes::from_static(b"\0x\xff"),
            attributes: None,
        });
        let mut bytes = Vec::new();
        record.encode(&mut bytes);
        assert_eq!(OperationRecord::decode(bytes.into()), Ok(record));
    }

    #[test]
    fn truncated_records_are_refused() {
        for length in 0..=24 {
            assert!(
                OperationRecord::decode(Bytes::from(vec![1; length])).is_err(),
                "{length} bytes"
            );
        }
    }
}
