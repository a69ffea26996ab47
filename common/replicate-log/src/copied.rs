//! Operations that a member copies from the replicator of another. They pass two nodes, which leave them encoded.

use bytes::{Buf as _, BufMut as _, Bytes};
use raftlog_model::ids::OperationIndex;
use raftlog_proto::v1;

use crate::expiry::ExpiryCutoffs;
use crate::{LogOperation, OperationDecodeError, OperationPosition};

/// Approximate limit on the [weight](LogOperation::weight) of the operations in one response to a member that copies history.
pub const COPIED_BYTES_MAX: usize = 1 << 20;

const LENGTH_BYTES: usize = size_of::<u32>();
/// The memory of a decoded operation, beyond its record.
const DECODED_BYTES: u64 = 152;

/// Consecutive, committed operations. The default has none.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct CopiedOperations {
    /// The first operation.
    pub first: OperationIndex,
    /// The last operation. With a hole, it may be after the range that was asked for.
    pub last: OperationIndex,
    /// The commit index of the source. All erasures up to it are applied to the operations.
    pub source_commit: OperationIndex,
    /// The copy continues, so the receiver commits only whole submissions. Its own node sets this.
    pub more_follow: bool,
    /// The source knows that none of its chunks is from before an erasure.
    pub is_audited: bool,
    /// The cutoffs that the holes obey; empty without holes.
    pub cutoffs: ExpiryCutoffs,
    /// Present if the source has said that it lacks the first operation.
    pub refusal: Option<CopyRefusal>,
    records: Bytes,
}

/// A source lacks the first operation that it was asked for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CopyRefusal {
    /// Present if the history of the source begins later, and it keeps all operations after this one.
    pub source_base: Option<OperationPosition>,
}

impl CopiedOperations {
    /// The response of a source that lacks the first operation.
    pub fn refused(source_base: Option<OperationPosition>) -> Self {
        Self {
            refusal: Some(CopyRefusal { source_base }),
            ..Self::default()
        }
    }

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
            first: operations
                .first()
                .map_or(OperationIndex(0), LogOperation::first_index),
            last: operations.last().map_or(OperationIndex(0), |last| last.index),
            source_commit,
            more_follow: false,
            is_audited: true,
            cutoffs: ExpiryCutoffs::new(),
            refusal: None,
            records: records.into(),
        }
    }

    /// Like [`CopiedOperations::new`], for operations that may include holes. The cutoffs were read after them.
    pub fn with_cutoffs(
        operations: &[LogOperation],
        source_commit: OperationIndex,
        cutoffs: &ExpiryCutoffs,
    ) -> Self {
        let last_hole = operations.iter().rfind(|operation| operation.is_hole());
        Self {
            cutoffs: last_hole.map_or_default(|hole| cutoffs.limited_to(hole.index)),
            ..Self::new(operations, source_commit)
        }
    }

    /// Whether it has holes, as the source states it.
    pub fn has_holes(&self) -> bool {
        !self.cutoffs.is_empty()
    }

    /// The number of operations, as the source states it.
    pub fn count(&self) -> u64 {
        self.last.since(self.first.saturating_sub(1))
    }

    /// A little more than the [weight](LogOperation::weight) of the operations.
    pub fn weight(&self) -> u64 {
        let records = if self.has_holes() {
            self.split_records().count() as u64
        } else {
            self.count()
        };
        let fixed = records.saturating_mul(DECODED_BYTES);
        fixed.saturating_add(self.records.len() as u64)
    }

    /// Decodes the operations, which share one buffer.
    pub fn unpack(&self) -> Result<Vec<LogOperation>, OperationDecodeError> {
        let mut records = self.split_records();
        let mut operations = Vec::new();
        let mut missing = self.count();
        let highest_cutoff = self.cutoffs.highest();
        while missing > 0 {
            let operation = LogOperation::decode(records.next().ok_or(OperationDecodeError::Truncated)?)?;
            if operation.is_hole() && operation.index > highest_cutoff {
                return Err(OperationDecodeError::Hole(operation.index));
            }
            missing = missing.saturating_sub(operation.expired_operations.max(1));
            operations.push(operation);
        }
        Ok(operations)
    }

    /// The records, up to the first that is cut short.
    fn split_records(&self) -> impl Iterator<Item = Bytes> {
        let mut rest = self.records.clone();
        std::iter::from_fn(move || {
            let length = rest.try_get_u32_le().ok()? as usize;
            (length <= rest.len()).then(|| rest.split_to(length))
        })
    }
}

impl From<CopiedOperations> for v1::CopiedOperations {
    fn from(copied: CopiedOperations) -> Self {
        Self {
            first_index: copied.first.0,
            last_index: copied.last.0,
            source_commit_index: copied.source_commit.0,
            audited: copied.is_audited,
            cutoffs: copied
                .cutoffs
                .iter()
                .map(|(prefix, cutoff)| (prefix.to_owned(), cutoff.0))
                .collect(),
            more_follow: copied.more_follow,
            source_base: copied
                .refusal
                .and_then(|refusal| refusal.source_base)
                .map(Into::into),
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
            cutoffs: copied
                .cutoffs
                .into_iter()
                .map(|(prefix, cutoff)| (prefix, OperationIndex(cutoff)))
                .collect(),
            refusal: copied.source_base.map(|base| CopyRefusal {
                source_base: Some(base.into()),
            }),
            more_follow: copied.more_follow,
            records: copied.records,
        }
    }
}
