//! The outstanding operations of a stream. Pure.

use std::collections::VecDeque;

use bytes::Bytes;
use raftlog_proto::v1::IndexRun;

/// Maximum size in bytes of the operations in a message; a larger operation is sent alone.
const MESSAGE_BYTES: usize = 256 << 10;

/// Maximum number of operations in a message.
const MESSAGE_OPERATIONS: usize = 256;

/// Until the first response on a connection, messages are this many times smaller. A busy leader takes a message of each stream in turn,
/// and thousands of streams would wait for their turn beyond their timeout. Each response frees capacity for a message of its own size, so
/// messages grow where the leader responds to several at once.
const START_DIVISOR: usize = 8;

/// The outstanding operations of a stream in order, kept for retries.
#[derive(Clone, Debug)]
pub(crate) struct InFlightOperations {
    first_sequence: u64,
    operations: VecDeque<Bytes>,
    bytes: usize,
    /// Number of operations that were sent on the current connection.
    sent: usize,
    /// Whether the current connection has brought a response.
    has_response: bool,
    operations_max: usize,
    bytes_max: usize,
}

/// Consecutive operations of a stream that were committed at consecutive indexes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Answered {
    /// Sequence of the first operation in the session.
    pub first_sequence: u64,
    /// Operation index of the first operation.
    pub first_index: u64,
    /// Number of operations, at least 1.
    pub count: u64,
}

/// A response that does not match the operations that were sent.
#[derive(Debug, PartialEq, thiserror::Error)]
#[error("the node answered {} operations at index {}, but {sent} were unanswered", .run.count, .run.first_index)]
pub(crate) struct UnexpectedResponseError {
    run: IndexRun,
    sent: usize,
}

impl InFlightOperations {
    pub(crate) fn new(first_sequence: u64, operations_max: usize, bytes_max: usize) -> Self {
        Self {
            first_sequence,
            operations: VecDeque::new(),
            bytes: 0,
            sent: 0,
            has_response: false,
            operations_max,
            bytes_max,
        }
    }

    /// Whether there is capacity for another operation.
    pub(crate) fn has_capacity(&self) -> bool {
        self.operations.len() < self.operations_max
            && (self.operations.is_empty() || self.bytes < self.bytes_max)
    }

    /// Adds an operation. There must be capacity for it.
    pub(crate) fn push(&mut self, operation: Bytes) {
        assert!(self.has_capacity(), "too many operations are in flight");
        self.bytes += operation.len();
        self.operations.push_back(operation);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.operations.is_empty()
    }

    /// The size of all outstanding operations.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn has_unsent(&self) -> bool {
        self.sent < self.operations.len()
    }

    /// Sequence of the first operation without a response.
    pub(crate) fn first_sequence(&self) -> u64 {
        self.first_sequence
    }

    /// Returns the operations of the next message and marks them as sent. Not empty while [`InFlightOperations::has_unsent`].
    pub(crate) fn next_message(&mut self) -> Vec<Bytes> {
        let mut message = Vec::new();
        let mut bytes = 0;
        let divisor = if self.has_response { 1 } else { START_DIVISOR };
        for operation in self
            .operations
            .range(self.sent..)
            .take(MESSAGE_OPERATIONS / divisor)
        {
            if !message.is_empty() && bytes + operation.len() > MESSAGE_BYTES / divisor {
                break;
            }
            bytes += operation.len();
            message.push(operation.clone());
        }
        self.sent += message.len();
        message
    }

    /// Marks all outstanding operations as unsent after the connection broke.
    pub(crate) fn connection_lost(&mut self) {
        self.sent = 0;
        self.has_response = false;
    }

    /// Removes the operations that a response covers. Fails if the response does not match the operations that were sent.
    pub(crate) fn on_response(&mut self, run: IndexRun) -> Result<Answered, UnexpectedResponseError> {
        let count = usize::try_from(run.count).unwrap_or(usize::MAX);
        if run.count == 0 || run.first_index == 0 || count > self.sent {
            return Err(UnexpectedResponseError { run, sent: self.sent });
        }
        let answered = Answered {
            first_sequence: self.first_sequence,
            first_index: run.first_index,
            count: run.count,
        };
        for operation in self.operations.drain(..count) {
            self.bytes -= operation.len();
        }
        self.sent -= count;
        self.has_response = true;
        self.first_sequence += run.count;
        Ok(answered)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn operation(number: usize) -> Bytes {
        Bytes::from(format!("operation-{number}"))
    }

    fn in_flight(operations: usize) -> InFlightOperations {
        let mut in_flight = InFlightOperations::new(10, 8, 1 << 20);
        for number in 0..operations {
            in_flight.push(operation(number));
        }
        in_flight
    }

    fn run(first_index: u64, count: u64) -> IndexRun {
        IndexRun { first_index, count }
    }

    #[test]
    fn operations_are_sent_once_and_in_order() {
        let mut in_flight = in_flight(3);
        assert_eq!(
            in_flight.next_message(),
            [operation(0), operation(1), operation(2)]
        );
        assert!(!in_flight.has_unsent());
        assert!(in_flight.next_message().is_empty());
        in_flight.push(operation(3));
        assert_eq!(in_flight.next_message(), [operation(3)]);
    }

    #[test]
    fn unanswered_operations_are_sent_again_after_a_lost_connection() {
        let mut in_flight = in_flight(4);
        in_flight.next_message();
        let answered = in_flight.on_response(run(100, 2)).unwrap();
        assert_eq!(
            answered,
            Answered {
                first_sequence: 10,
                first_index: 100,
                count: 2
            }
        );
        in_flight.connection_lost();
        assert_eq!(in_flight.first_sequence(), 12);
        assert_eq!(in_flight.next_message(), [operation(2), operation(3)]);
        in_flight.on_response(run(102, 2)).unwrap();
        assert!(in_flight.is_empty());
        assert_eq!(in_flight.first_sequence(), 14);
    }

    #[test]
    fn answers_that_do_not_match_are_rejected() {
        for (first_index, count) in [(1, 0), (0, 1), (1, 4), (1, u64::MAX)] {
            let mut in_flight = in_flight(4);
            in_flight.next_message();
            in_flight.on_response(run(1, 1)).unwrap();
            let error = in_flight.on_response(run(first_index, count)).unwrap_err();
            assert!(error.to_string().contains("3 were unanswered"), "{error}");
        }
        let mut unsent = in_flight(2);
        assert!(unsent.on_response(run(1, 1)).is_err(), "nothing was sent");
    }

    #[test]
    fn operations_in_flight_are_limited_by_count_and_size() {
        let mut in_flight = in_flight(7);
        assert!(in_flight.has_capacity());
        in_flight.push(operation(7));
        assert!(!in_flight.has_capacity());
        in_flight.next_message();
        in_flight.on_response(run(1, 1)).unwrap();
        assert!(in_flight.has_capacity());

        let mut in_flight = InFlightOperations::new(1, 100, 10);
        in_flight.push(Bytes::from_static(&[0; 50]));
        assert!(
            !in_flight.has_capacity(),
            "a large operation is accepted alone, but not a second"
        );
    }

    #[test]
    fn messages_are_limited_by_count_and_size() {
        let large = Bytes::from(vec![0; MESSAGE_BYTES - 1]);
        let mut in_flight = InFlightOperations::new(1, 2000, 1 << 30);
        in_flight.has_response = true;
        for operation in [
            large.clone(),
            Bytes::from_static(b"x"),
            Bytes::from_static(b"y"),
            large.clone(),
            large,
        ] {
            in_flight.push(operation);
        }
        let lengths: Vec<usize> =
            std::iter::from_fn(|| in_flight.has_unsent().then(|| in_flight.next_message().len())).collect();
        assert_eq!(lengths, [2, 2, 1]);

        let mut in_flight = InFlightOperations::new(1, 2000, 1 << 30);
        for number in 0..632 {
            in_flight.push(operation(number));
        }
        assert_eq!(in_flight.next_message().len(), 32, "before the first answer");
        in_flight.on_response(run(1, 1)).unwrap();
        let lengths: Vec<usize> =
            std::iter::from_fn(|| in_flight.has_unsent().then(|| in_flight.next_message().len())).collect();
        assert_eq!(lengths, [256, 256, 88]);
    }
}
