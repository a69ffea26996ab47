//! The format of an operation on disk.

use bytes::{Buf, BufMut, Bytes};
use raftlog_application::attributes::Attributes;
use raftlog_application::entry::OPERATION_BYTES_MAX;
use raftlog_raft::ids::{OperationIndex, Term};
use raftlog_storage::Record;
use replicate_log::Operation;

/// Set in the index of a record with attributes. For versions before feature level 3, such a record does not continue the log, so they
/// refuse it.
const HAS_ATTRIBUTES: u64 = 1 << 63;

/// An operation in the write-ahead log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OperationRecord(pub Operation);

impl Record for OperationRecord {
    type Index = OperationIndex;
    type Error = String;

    fn index(&self) -> OperationIndex {
        self.0.index
    }

    /// Little-endian `index u64, term u64, running_hash u64`, then the [attributes](Attributes::encode) if there are any, then the data.
    fn encode(&self, out: &mut Vec<u8>) {
        let Self(operation) = self;
        let flag = operation.attributes.as_ref().map_or(0, |_| HAS_ATTRIBUTES);
        out.put_u64_le(operation.index.0 | flag);
        out.put_u64_le(operation.term.0);
        out.put_u64_le(operation.running_hash);
        if let Some(attributes) = &operation.attributes {
            attributes.encode(out);
        }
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
        let index = next()?;
        let term = next()?;
        let running_hash = next()?;
        let has_attributes = index & HAS_ATTRIBUTES != 0;
        let index = index & !HAS_ATTRIBUTES;
        let attributes = has_attributes.then(|| Attributes::decode(&mut from)).transpose();
        let attributes = attributes.map_err(|error| format!("operation {index} is invalid: {error}"))?;
        if attributes.as_ref().is_some_and(|attributes| attributes.hash == 0) {
            return Err(format!("operation {index} has attributes without their hash"));
        }
        if from.is_empty() || from.len() > OPERATION_BYTES_MAX {
            return Err(format!("operation {index} has {} bytes", from.len()));
        }
        Ok(Self(Operation {
            index: OperationIndex(index),
            term: Term(term),
            running_hash,
            data: from,
            attributes,
        }))
    }
}

#[cfg(test)]
mod tests {
    use raftlog_application::attributes::{Envelope, Submitter};
    use raftlog_time::UnixMicros;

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
        let released = [&[7, 3, 99].map(u64::to_le_bytes).concat()[..], b"\0x\xff"].concat();
        assert_eq!(bytes, released);
        assert_eq!(OperationRecord::decode(bytes.into()).as_ref(), Ok(&record));

        let attributes = Attributes {
            envelope: Envelope::new("orders/42", [("type", "paid")]).unwrap(),
            time: UnixMicros(5),
            submitter: Submitter::new("cn:billing".into()).unwrap(),
            continues: true,
            hash: 6,
        };
        let record = OperationRecord(Operation {
            attributes: Some(attributes),
            ..record.0
        });
        let mut bytes = Vec::new();
        record.encode(&mut bytes);
        let bytes = Bytes::from(bytes);
        for length in 0..=bytes.len() - record.0.data.len() {
            assert!(
                OperationRecord::decode(bytes.slice(..length)).is_err(),
                "{length} bytes"
            );
        }
        assert_eq!(OperationRecord::decode(bytes), Ok(record));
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
