//! Operations that a member copies from the replicator of another. They pass two nodes, which leave them encoded.

use bytes::{Buf as _, BufMut as _, Bytes};
use raftlog_proto::v1;
use raftlog_raft::ids::OperationIndex;

use crate::{LogOperation, OperationDecodeError};

/// Approximate limit on the [weight](LogOperation::weight) of the operations in one response to a member that copies history.
pub const COPIED_BYTES_MAX: usize = 1 << 20;

const LENGTH_BYTES: usize = size_of::<u32>();

/// Consecutive, committed operations. The default has none.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct CopiedOperations {
    /// The first operation.
    pub first: OperationIndex,
    /// The last operation.
    pub last: OperationIndex,
    /// The commit index of the source. All erasures up to it are applied to the operations.
    pub source_commit: OperationIndex,
    /// The copy continues, so the receiver commits only whole submissions. Its own node sets this.
    pub more_follow: bool,
    /// The source knows that none of its chunks is from before an erasure.
    pub is_audited: bool,
    records: Bytes,
}

impl CopiedOperations {
    /// The receiver need not apply the erasures up to this index.
    pub fn erasures_applied_through(&self) -> OperationIndex {
        if self.is_audited {
            self.source_commit
        } else {
            OperationIndex(0)
        }
    }

    /// Encodes the operations that a replicator with this commit index has read.
    pub fn new(operations: &[LogOperation], source_commit: OperationIndex) -> Self {
        let mut records = Vec::with_capacity(operations.iter().map(LogOperation::weight).sum());
        for operation in operations {
            let start = records.len();
            records.put_u32_le(0);
            operation.encode(&mut records);
            let length =
                u32::try_from(records.len() - start - LENGTH_BYTES).expect("an operation is bounded");
            records[start..][..LENGTH_BYTES].copy_from_slice(&length.to_le_bytes());
        }
        Self {
            first: operations.first().map_or(OperationIndex(0), |first| first.index),
            last: operations.last().map_or(OperationIndex(0), |last| last.index),
            source_commit,
            more_follow: false,
            is_audited: true,
            records: records.into(),
        }
    }

    /// The number of operations, as the source states it.
    pub fn count(&self) -> u64 {
        self.last.since(self.first.saturating_sub(1))
    }

    /// A little more than the [weight](LogOperation::weight) of the operations.
    pub fn weight(&self) -> u64 {
        let fixed = self.count().saturating_mul(size_of::<LogOperation>() as u64);
        fixed.saturating_add(self.records.len() as u64)
    }

    /// Decodes the operations, which share one buffer.
    pub fn unpack(&self) -> Result<Vec<LogOperation>, OperationDecodeError> {
        let mut rest = self.records.clone();
        let mut operations = Vec::new();
        for _ in 0..self.count() {
            let length = rest.try_get_u32_le().map_or(usize::MAX, |length| length as usize);
            if length > rest.len() {
                return Err(OperationDecodeError::Truncated);
            }
            operations.push(LogOperation::decode(rest.split_to(length))?);
        }
        Ok(operations)
    }
}

impl From<CopiedOperations> for v1::CopiedOperations {
    fn from(copied: CopiedOperations) -> Self {
        Self {
            first_index: copied.first.0,
            last_index: copied.last.0,
            source_commit_index: copied.source_commit.0,
            audited: copied.is_audited,
            more_follow: copied.more_follow,
            records: copied.records,
        }
    }
}

impl From<v1::CopiedOperations> for CopiedOperations {
    fn from(copied: v1::CopiedOperations) -> Self {
        Self {
            first: OperationIndex(copied.first_index),
            last: OperationIndex(copied.last_index),
            source_commit: OperationIndex(copied.source_commit_index),
            is_audited: copied.audited,
            more_follow: copied.more_follow,
            records: copied.records,
        }
    }
}
