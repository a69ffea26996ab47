//! A *hole* stands for consecutive operations that have expired. It is a [`LogOperation`] with their number, and with the position and
//! the time of the last, from which the next operation continues. It has no subject, headers, submitter or data.

use bytes::Bytes;
use raftlog_model::attributes::OperationAttributes;
use raftlog_model::ids::OperationIndex;
use raftlog_time::UnixMicros;

use crate::{LogOperation, OperationPosition};

impl LogOperation {
    /// The hole from `first` to `last`. It ends a submission.
    pub fn hole(first: OperationIndex, last: OperationPosition, time: UnixMicros) -> Self {
        Self {
            index: last.index,
            term: last.term,
            running_hash: last.running_hash,
            data: Bytes::new(),
            attributes: Some(OperationAttributes {
                time,
                hash: last.attributes_hash,
                ..OperationAttributes::default()
            }),
            is_erased: false,
            expired_operations: last.index.since(first).saturating_add(1),
        }
    }

    /// Whether it stands for expired operations.
    #[inline]
    pub fn is_hole(&self) -> bool {
        self.expired_operations > 0
    }

    /// Whether it is a hole, and has nothing that a hole cannot have. Decoders check this.
    pub fn is_valid_hole(&self) -> bool {
        let is_bare = |attributes: &OperationAttributes| attributes.weight() == 0 && attributes.hash != 0;
        (1..=self.index.0).contains(&self.expired_operations)
            && self.data.is_empty()
            && !self.is_erased
            && self.attributes.as_ref().is_some_and(is_bare)
    }

    /// The first index that it covers. Only for a hole can that be below its own index.
    #[inline]
    pub fn first_index(&self) -> OperationIndex {
        self.index
            .saturating_sub(self.expired_operations.saturating_sub(1))
    }

    /// Turns an operation with attributes into a hole.
    pub fn expire(&mut self) {
        self.expired_operations = self.expired_operations.max(1);
        self.data = Bytes::new();
        self.is_erased = false;
        self.attributes = self.attributes.take().map(|attributes| OperationAttributes {
            time: attributes.time,
            continues: attributes.continues,
            hash: attributes.hash,
            ..OperationAttributes::default()
        });
    }

    /// Shortens a hole that begins before `first`, which it covers.
    #[inline]
    pub fn trim_hole_before(&mut self, first: OperationIndex) {
        let from_first = self.index.since(first).saturating_add(1);
        self.expired_operations = self.expired_operations.min(from_first);
    }
}

/// Appends the next operation. A hole that follows a hole becomes one with it.
pub fn push_joining_holes(operations: &mut Vec<LogOperation>, mut next: LogOperation) {
    if let Some(previous) = operations.pop_if(|previous| previous.is_hole() && next.is_hole()) {
        next.expired_operations = next
            .expired_operations
            .saturating_add(previous.expired_operations);
    }
    operations.push(next);
}
