//! Compares the answer to a redelivery with its effect. The model then demands the operations again, like any that are not done.

use raftlog_consumers::stored::StoredConsumer;
use raftlog_consumers::{ConsumerRejection, Response};
use raftlog_proto::v1::RedeliverRequest;

use super::Subjects;
use super::progress::Progress;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Redelivery {
    Invalid,
    /// The queue is open afterwards.
    Taken,
    /// The queue is not open, although it has operations to repeat.
    NotTaken,
    /// The queue is not open, and has no operation to repeat.
    Needless,
}

impl Redelivery {
    pub(super) fn of(
        request: &RedeliverRequest,
        after: &StoredConsumer,
        progress: &Progress,
        log: &Subjects,
    ) -> Self {
        let subject = request.subject.as_str();
        let range = request.from_index..=after.position.0;
        if request.from_index == 0
            || range.is_empty()
            || progress.is_one_queue()
            || !progress.matches(subject)
        {
            Self::Invalid
        } else if after.rows.contains_key(subject) {
            Self::Taken
        } else if log.indexes(subject).iter().any(|index| range.contains(index)) {
            Self::NotTaken
        } else {
            Self::Needless
        }
    }

    pub(super) fn permits(self, answer: &Result<Response, ConsumerRejection>) -> bool {
        match answer {
            Ok(_) => matches!(self, Self::Taken | Self::Needless),
            Err(ConsumerRejection::TooManyQueues(_)) => matches!(self, Self::NotTaken | Self::Needless),
            Err(_) => self == Self::Invalid,
        }
    }
}
