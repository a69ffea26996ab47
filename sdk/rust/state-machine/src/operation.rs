//! Operations, and the position of a state that has applied them.

use bytes::Bytes;

use crate::AppliedOperation;

/// The position of a state: its cluster, and the last operation that it has applied. Store it with the state,
/// in the same transaction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Position {
    /// The index of the last operation in the state; 0 in an empty state.
    pub applied_index: u64,
    /// The cluster that the operations belong to; 0 in an empty state.
    pub cluster_id: u64,
}

/// A committed operation. [`AppliedOperation`] also has its subject, tags, headers, time and submitter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Operation {
    /// The operation index: 1, 2, 3, ... without gaps.
    pub index: u64,
    /// The term of the leader that appended it.
    pub term: u64,
    /// The bytes that a client submitted: 1 byte to 1 MiB.
    pub data: Bytes,
}

/// Consecutive operations to apply together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Batch {
    position: Position,
    operations: Vec<Operation>,
    /// The same operations.
    applied_operations: Vec<AppliedOperation>,
}

impl Batch {
    /// Makes a batch of the operations that follow `position`, for tests of a state machine.
    ///
    /// ```
    /// use state_machine::{Batch, Position};
    ///
    /// let batch = Batch::following(Position::default(), 1, ["put a 1", "get a"]);
    /// assert_eq!(batch.operations()[1].index, 2);
    /// assert_eq!(batch.position().applied_index, 2);
    /// ```
    ///
    /// # Panics
    /// If the operation indexes overflow.
    pub fn following<D: Into<Bytes>>(
        position: Position,
        term: u64,
        data: impl IntoIterator<Item = D>,
    ) -> Self {
        let operation = |data| AppliedOperation {
            term,
            ..AppliedOperation::new(data, 0)
        };
        Self::of(position, data.into_iter().map(operation))
    }

    /// Like [`Batch::following`], for operations with a time or a subject. It sets their indexes.
    ///
    /// ```
    /// use state_machine::{AppliedOperation, Batch, Position};
    ///
    /// let operations = [AppliedOperation::new("hold A1", 5), AppliedOperation::tick(9)];
    /// let batch = Batch::of(Position::default(), operations);
    /// assert_eq!(batch.applied_operations()[1].index, 2);
    /// ```
    ///
    /// # Panics
    /// If the operation indexes overflow.
    pub fn of(position: Position, operations: impl IntoIterator<Item = AppliedOperation>) -> Self {
        let mut batch = Self::empty(position);
        for operation in operations {
            let index = batch.position.applied_index.checked_add(1);
            batch.push(AppliedOperation {
                index: index.expect("no cluster has so many operations"),
                ..operation
            });
        }
        batch
    }

    /// A batch without operations.
    pub(crate) fn empty(position: Position) -> Self {
        Self {
            position,
            operations: vec![],
            applied_operations: vec![],
        }
    }

    /// Adds the operation that follows the last.
    pub(crate) fn push(&mut self, operation: AppliedOperation) {
        self.position.applied_index = operation.index;
        self.operations.push(Operation {
            index: operation.index,
            term: operation.term,
            data: operation.data.clone(),
        });
        self.applied_operations.push(operation);
    }

    /// Drops all operations from an index on.
    pub(crate) fn truncate_from(&mut self, index: u64) {
        self.operations.retain(|operation| operation.index < index);
        self.applied_operations.truncate(self.operations.len());
        self.position.applied_index = index.saturating_sub(1);
    }

    /// The position of the state after this batch. Store it in the same transaction as the effects of the
    /// batch.
    pub fn position(&self) -> Position {
        self.position
    }

    /// The operations, in order.
    pub fn operations(&self) -> &[Operation] {
        &self.operations
    }

    /// The operations with their subjects, tags, headers, times and submitters, in order.
    pub fn applied_operations(&self) -> &[AppliedOperation] {
        &self.applied_operations
    }

    /// Iterates over the operations, in order.
    pub fn iter(&self) -> std::slice::Iter<'_, Operation> {
        self.operations.iter()
    }
}

impl<'a> IntoIterator for &'a Batch {
    type Item = &'a Operation;
    type IntoIter = std::slice::Iter<'a, Operation>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_position_of_a_batch_is_its_last_operation() {
        let start = Position {
            applied_index: 4,
            cluster_id: 9,
        };
        let mut batch = Batch::following(start, 2, ["a", "b", "c"]);
        let indexes: Vec<u64> = batch.into_iter().map(|operation| operation.index).collect();
        assert_eq!(indexes, [5, 6, 7]);
        assert_eq!(
            batch.position(),
            Position {
                applied_index: 7,
                ..start
            }
        );
        batch.truncate_from(6);
        assert_eq!(batch, Batch::following(start, 2, ["a"]));
        assert_eq!(Batch::following(start, 2, Vec::<Bytes>::new()).position(), start);
    }
}
