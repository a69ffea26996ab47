//! The rules by which an operation continues a log, for the feed and for recovery.

use anyhow::anyhow;
use raftlog_replicate_log::{LogOperation, OperationPosition};
use raftlog_time::UnixMicros;

/// A position in the log, with everything that the next operation is checked against.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct TimedPosition {
    /// The operation.
    pub position: OperationPosition,
    /// The time of the operation; 0 if it has none, or if only its position is known.
    pub time: UnixMicros,
}

impl TimedPosition {
    /// The position and the time of an operation.
    pub fn of(operation: &LogOperation) -> Self {
        let time = operation.attributes.as_ref().map(|attributes| attributes.time);
        Self {
            position: operation.position(),
            time: time.unwrap_or_default(),
        }
    }

    /// Checks the attributes of the next operation. The error is a phrase.
    pub fn check_attributes_hash_and_time(&self, next: &LogOperation) -> anyhow::Result<()> {
        let index = next.index;
        let previous = self.position.attributes_hash;
        let is_original = !next.is_erased && !next.is_hole();
        match &next.attributes {
            None if previous == 0 => Ok(()),
            None => Err(anyhow!(
                "operation {index} has no time, although the previous operation has one"
            )),
            Some(attributes) if is_original && attributes.hash != attributes.expected_hash(previous) => {
                Err(anyhow!(
                    "the attributes hash of operation {index} does not fit its subject, headers, time and submitter"
                ))
            }
            Some(attributes) if attributes.time < self.time => Err(anyhow!(
                "the time of operation {index} is {:?} before that of the previous operation",
                self.time - attributes.time
            )),
            Some(_) => Ok(()),
        }
    }
}

impl From<OperationPosition> for TimedPosition {
    fn from(position: OperationPosition) -> Self {
        Self {
            position,
            time: UnixMicros(0),
        }
    }
}
