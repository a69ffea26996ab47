//! The submissions that wait for a shared message. Pure: the simulator runs it as well.

use std::collections::VecDeque;

use bytes::Bytes;

use crate::sequences::Sequences;

/// Maximum number of operations in a message. A session has sequences for all messages in progress.
const OPERATIONS_MAX: usize = 256;
/// Maximum bytes of operations in a message, not counting its last operation.
const MESSAGE_BYTES_MAX: usize = 1 << 20;
/// Submissions whose callers have stopped waiting are removed when this many wait, and whenever the number has doubled.
const WAITING_MIN: usize = 1_024;

/// The slot of a submission in a [`Queue`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ticket(u64);

/// The content of a submission, as far as the queue has to know it.
pub trait Content {
    /// Its share of a message, in bytes.
    fn bytes(&self) -> usize;
}

impl Content for Bytes {
    fn bytes(&self) -> usize {
        self.len()
    }
}

/// A submission in a message.
#[derive(Debug)]
pub struct Taken<C, T = Bytes> {
    /// Its sequence in the session, which is pending.
    pub sequence: u64,
    /// Its data.
    pub operation: T,
    /// The receiver of its response.
    pub caller: C,
}

/// Operations and their callers, in the order of their arrival. Methods that take `has_given_up` drop the operations of such callers.
#[derive(Debug)]
pub struct Queue<C, T = Bytes> {
    waiting: VecDeque<(Ticket, T, C)>,
    /// The bytes of these operations.
    bytes: usize,
    next: Ticket,
    last_taken: Option<Ticket>,
    /// Number of waiting submissions at which those without a caller are removed.
    clean_at: usize,
}

impl<C, T> Default for Queue<C, T> {
    fn default() -> Self {
        Self {
            waiting: VecDeque::new(),
            bytes: 0,
            next: Ticket::default(),
            last_taken: None,
            clean_at: 0,
        }
    }
}

impl<C, T: Content> Queue<C, T> {
    /// Adds a submission.
    pub fn push(&mut self, operation: T, caller: C, has_given_up: impl Fn(&C) -> bool) -> Ticket {
        if self.waiting.len() >= self.clean_at.max(WAITING_MIN) {
            self.waiting.retain(|(_, _, caller)| !has_given_up(caller));
            // The queue has to double before the next cleaning, so that a push takes constant time on average.
            self.clean_at = self.waiting.len() * 2;
            self.bytes = self
                .waiting
                .iter()
                .map(|(_, operation, _)| operation.bytes())
                .sum();
        }
        self.bytes += operation.bytes();
        let ticket = self.next;
        self.next.0 += 1;
        self.waiting.push_back((ticket, operation, caller));
        ticket
    }

    /// Takes the submissions for the next message, as far as the session has sequences for them.
    pub fn take(&mut self, sequences: &mut Sequences, has_given_up: impl Fn(&C) -> bool) -> Vec<Taken<C, T>> {
        let mut message = Vec::with_capacity(self.next_message_len());
        let mut bytes = 0;
        while message.len() < OPERATIONS_MAX
            && bytes < MESSAGE_BYTES_MAX
            && let Some((ticket, operation, caller)) = self.waiting.pop_front()
        {
            if has_given_up(&caller) {
                self.bytes -= operation.bytes();
                continue;
            }
            let Some(sequence) = sequences.begin() else {
                self.waiting.push_front((ticket, operation, caller));
                break;
            };
            self.last_taken = Some(ticket);
            bytes += operation.bytes();
            message.push(Taken {
                sequence,
                operation,
                caller,
            });
        }
        self.bytes -= bytes;
        message
    }

    /// Removes all submissions without sending them, and returns their callers.
    pub fn give_back(&mut self) -> impl Iterator<Item = C> + use<C, T> {
        self.bytes = 0;
        std::mem::take(&mut self.waiting)
            .into_iter()
            .map(|(_, _, caller)| caller)
    }

    /// Whether a message may have taken the submission. If not, and its caller has stopped waiting, it is never sent.
    pub fn may_be_sent(&self, ticket: Ticket) -> bool {
        Some(ticket) <= self.last_taken
    }

    /// Whether the next message would be full.
    pub(super) fn fills_message(&self) -> bool {
        self.waiting.len() >= OPERATIONS_MAX || self.bytes >= MESSAGE_BYTES_MAX
    }

    /// The number of submissions that the next message takes at most.
    pub fn next_message_len(&self) -> usize {
        self.waiting.len().min(OPERATIONS_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sequences::SEQUENCES_MAX;

    #[test]
    fn operation_of_a_caller_that_gave_up_is_not_sent() {
        let mut queue = Queue::<_>::default();
        let mut sequences = Sequences::new(1);
        let [first, _, _, last] = [0, 1, 2, 3].map(|caller| queue.push("op".into(), caller, |_| false));
        assert!(!queue.may_be_sent(first));
        let message = queue.take(&mut sequences, |caller| caller % 2 == 1);
        let message: Vec<_> = message
            .iter()
            .map(|taken| (taken.sequence, taken.caller))
            .collect();
        assert_eq!(message, [(1, 0), (2, 2)]);
        assert!(queue.may_be_sent(first) && !queue.may_be_sent(last));
    }

    #[test]
    fn messages_are_limited_by_operations_bytes_and_sequences() {
        for (bytes, expected) in [(1, [256, 256, 256, 256, 0]), (64 << 10, [16; 5])] {
            let mut queue = Queue::<_>::default();
            let mut sequences = Sequences::new(1);
            let operation = Bytes::from(vec![7; bytes]);
            for _ in 0..=SEQUENCES_MAX {
                queue.push(operation.clone(), (), |()| false);
            }
            assert_eq!(
                expected.map(|_| queue.take(&mut sequences, |()| false).len()),
                expected
            );
            assert!(queue.next_message_len() > 0);
        }
    }

    #[test]
    fn operations_or_bytes_fill_a_message() {
        let mut queue = Queue::<_>::default();
        let mut sequences = Sequences::new(1);
        for (bytes, operations, gives_up) in [(64 << 10, 16, true), (64 << 10, 16, false), (1, 256, false)] {
            for _ in 0..operations {
                assert!(!queue.fills_message());
                queue.push(vec![7; bytes].into(), (), |()| false);
            }
            assert!(queue.fills_message());
            queue.take(&mut sequences, |()| gives_up);
        }
    }

    #[test]
    fn abandoned_submissions_do_not_pile_up() {
        let mut queue = Queue::<_>::default();
        for _ in 0..10 * WAITING_MIN {
            queue.push("op".into(), (), |()| true);
        }
        assert!(queue.give_back().count() <= WAITING_MIN);
    }
}
