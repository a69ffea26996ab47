//! The rules by which an operation continues a log, for the feed and for recovery.

use raftlog_time::UnixMicros;
use replicate_log::{Operation, OperationPosition};

/// A place in the log, with everything that the next operation is checked against.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(in crate::core) struct TimedPlace {
    pub(in crate::core) place: OperationPosition,
    /// The time of the operation; 0 if it has none, or if only its place is known.
    pub(in crate::core) time: UnixMicros,
}

impl TimedPlace {
    pub(in crate::core) fn of(operation: &Operation) -> Self {
        let time = operation.attributes.as_ref().map(|attributes| attributes.time);
        Self {
            place: operation.place(),
            time: time.unwrap_or_default(),
        }
    }

    /// Checks the attributes of the next operation. The error is a phrase.
    pub(in crate::core) fn check_attributes(&self, next: &Operation) -> Result<(), String> {
        let (index, previous) = (next.index, self.place.attributes_hash);
        match &next.attributes {
            None if previous == 0 => Ok(()),
            None => Err(format!(
                "operation {index} has no time, although the previous operation has one"
            )),
            Some(attributes) if attributes.hash != attributes.expected_hash(previous) => Err(format!(
                "the attributes hash of operation {index} does not fit its subject, headers, time and submitter"
            )),
            Some(attributes) if attributes.time < self.time => Err(format!(
                "the time of operation {index} is {:?} before that of the previous operation",
                self.time - attributes.time
            )),
            Some(_) => Ok(()),
        }
    }
}

impl From<OperationPosition> for TimedPlace {
    fn from(place: OperationPosition) -> Self {
        Self {
            place,
            time: UnixMicros(0),
        }
    }
}
