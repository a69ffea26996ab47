//! The format of an operation on disk.

use bytes::Bytes;
use raftlog_model::ids::OperationIndex;
use raftlog_replicate_log::{LogOperation, OperationDecodeError};
use raftlog_storage::WalRecord;

/// An operation in the write-ahead log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OperationRecord(pub LogOperation);

impl WalRecord for OperationRecord {
    type Index = OperationIndex;
    type Error = OperationDecodeError;

    fn index(&self) -> OperationIndex {
        self.0.index
    }

    fn first_index(&self) -> OperationIndex {
        self.0.first_index()
    }

    fn encode(&self, out: &mut Vec<u8>) {
        self.0.encode(out);
    }

    fn bytes_hint(&self) -> usize {
        self.0.weight()
    }

    fn decode(from: Bytes) -> Result<Self, OperationDecodeError> {
        LogOperation::decode(from).map(Self)
    }
}

#[cfg(test)]
mod tests {
    use raftlog_model::attributes::{EncodedSubjectAndHeaders, OperationAttributes, SubmitterIdentity};
    use raftlog_model::ids::Term;
    use raftlog_time::UnixMicros;

    use super::*;

    #[test]
    fn an_operation_survives_a_round_trip() {
        let record = OperationRecord(LogOperation {
            index: OperationIndex(7),
            term: Term(3),
            running_hash: 99,
            data: Bytes::from_static(b"\0x\xff"),
            attributes: None,
            is_erased: false,
            expired_operations: 0,
        });
        let mut bytes = Vec::new();
        record.encode(&mut bytes);
        let released = [&[7, 3, 99].map(u64::to_le_bytes).concat()[..], b"\0x\xff"].concat();
        assert_eq!(bytes, released);
        assert_eq!(OperationRecord::decode(bytes.into()).as_ref(), Ok(&record));

        let attributes = OperationAttributes {
            envelope: EncodedSubjectAndHeaders::new("orders/42", [("type", "paid")]).unwrap(),
            time: UnixMicros(5),
            submitter: SubmitterIdentity::new("cn:billing".into()).unwrap(),
            continues: true,
            hash: 6,
        };
        let record = OperationRecord(LogOperation {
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
