//! Exactly-once submission: a session has a `client_id`, and each of its operations a sequence.

use std::{
    collections::VecDeque,
    sync::{Mutex, MutexGuard, PoisonError},
};

use bytes::Bytes;
use tokio::sync::Notify;

use crate::{
    client::{Client, Committed, Receipt, Submission, WaitFor},
    error::Error,
    stream::{self, OperationReceiver, OperationSender},
};

/// Maximum number of pending operations in a session. The cluster remembers the answers to the highest 1,024 sequences of a session,
/// so each pending operation can be retried.
pub const SEQUENCES_MAX: u64 = 1024;

/// The pending sequences of a session. Pure.
#[derive(Clone, Debug)]
pub struct Sequences {
    next: u64,
    /// For each sequence from the lowest pending sequence on, whether it is pending.
    pending: VecDeque<bool>,
}

impl Sequences {
    /// No sequence is pending.
    pub fn new(next: u64) -> Self {
        Self {
            next,
            pending: VecDeque::new(),
        }
    }

    /// Takes the next sequence; `None` if it is [`SEQUENCES_MAX`] above the lowest pending sequence.
    pub fn begin(&mut self) -> Option<u64> {
        if self.room() == 0 {
            return None;
        }
        let sequence = self.next;
        self.next = self.next.checked_add(1)?;
        self.pending.push_back(true);
        Some(sequence)
    }

    /// The number of sequences that can begin now.
    pub(crate) fn room(&self) -> u64 {
        SEQUENCES_MAX - self.pending.len() as u64
    }

    /// Ends a sequence whose answer has arrived or is no longer needed.
    pub fn end(&mut self, sequence: u64) {
        let at = sequence
            .checked_sub(self.lowest())
            .and_then(|at| usize::try_from(at).ok());
        if let Some(is_pending) = at.and_then(|at| self.pending.get_mut(at)) {
            *is_pending = false;
        }
        while self.pending.pop_front_if(|is_pending| !*is_pending).is_some() {}
    }

    /// The highest sequence up to which no answers are needed.
    pub fn acknowledged_through(&self) -> u64 {
        self.lowest().saturating_sub(1)
    }

    fn lowest(&self) -> u64 {
        self.next - self.pending.len() as u64
    }
}

/// What identifies an attempt in a session. The default stands for no session.
#[derive(Debug, Default)]
pub(crate) struct Stamp {
    pub(crate) client_id: String,
    pub(crate) sequence: u64,
    pub(crate) acknowledged_through: u64,
}

impl Stamp {
    pub(crate) fn submission(self, operation: Bytes, wait_for: WaitFor) -> Submission {
        Submission {
            operation,
            client_id: self.client_id,
            sequence: self.sequence,
            acknowledged_through: self.acknowledged_through,
            wait_for,
        }
    }
}

/// Submits operations exactly once: retries never append an operation a second time.
///
/// Submissions can run concurrently, and are then appended in any order. To keep the order, and for higher throughput, use
/// [`Session::into_stream`].
#[derive(Debug)]
pub struct Session {
    client: Client,
    client_id: String,
    sequences: Mutex<Sequences>,
    /// Notified when a sequence ends.
    ended: Notify,
}

impl Session {
    pub(crate) fn new(client: Client, client_id: String, first_sequence: u64) -> Self {
        Self {
            client,
            client_id,
            sequences: Mutex::new(Sequences::new(first_sequence)),
            ended: Notify::new(),
        }
    }

    /// The `client_id` of all operations of this session.
    pub fn client_id(&self) -> &str {
        &self.client_id
    }

    /// The sequence of the next operation.
    pub fn next_sequence(&self) -> u64 {
        self.sequences().next
    }

    /// Submits an operation and waits until it is committed. Waits first if [`SEQUENCES_MAX`] operations are pending.
    ///
    /// After [`Error::Unknown`], pass the operation to [`Client::submit`] with the same `client_id` and sequence to resolve the
    /// outcome.
    pub async fn submit(&self, operation: impl Into<Bytes>) -> Result<Committed, Error> {
        self.submit_and_wait(operation, WaitFor::Committed).await
    }

    /// Submits an operation like [`Session::submit`], and waits for the given state.
    pub async fn submit_and_wait(
        &self,
        operation: impl Into<Bytes>,
        wait_for: WaitFor,
    ) -> Result<Committed, Error> {
        let pending = self.begin().await;
        self.client
            .submit(pending.stamp().submission(operation.into(), wait_for))
            .await
    }

    /// Submits an operation like [`Client::submit_with_receipt`], with the next sequence.
    pub async fn submit_with_receipt(
        &self,
        operation: impl Into<Bytes>,
        wait_for: WaitFor,
    ) -> Result<Receipt, Error> {
        let pending = self.begin().await;
        self.client
            .submit_with_receipt(pending.stamp().submission(operation.into(), wait_for))
            .await
    }

    /// Converts the session to a pipelined stream. Operations are appended, and answered, in the order of sending.
    ///
    /// Use the sender and the receiver concurrently: the sender waits while too many answers have not been received.
    pub fn into_stream(self) -> (OperationSender, OperationReceiver) {
        let next = self.next_sequence();
        stream::open(self.client, self.client_id, next)
    }

    pub(crate) fn client(&self) -> &Client {
        &self.client
    }

    pub(crate) async fn begin(&self) -> PendingSequence<'_> {
        loop {
            let ended = self.ended.notified();
            tokio::pin!(ended);
            ended.as_mut().enable();
            let begun = self.sequences().begin();
            match begun {
                Some(sequence) => {
                    return PendingSequence {
                        session: self,
                        sequence,
                    };
                }
                None => ended.await,
            }
        }
    }

    fn sequences(&self) -> MutexGuard<'_, Sequences> {
        self.sequences.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A pending sequence. It ends when dropped, including when the caller cancels the submission.
pub(crate) struct PendingSequence<'a> {
    session: &'a Session,
    sequence: u64,
}

impl PendingSequence<'_> {
    pub(crate) fn stamp(&self) -> Stamp {
        Stamp {
            client_id: self.session.client_id.clone(),
            sequence: self.sequence,
            acknowledged_through: self.session.sequences().acknowledged_through(),
        }
    }
}

impl Drop for PendingSequence<'_> {
    fn drop(&mut self) {
        self.session.sequences().end(self.sequence);
        self.session.ended.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sequences_are_acknowledged_up_to_the_lowest_pending_sequence() {
        let mut sequences = Sequences::new(1);
        assert_eq!(sequences.acknowledged_through(), 0);
        assert_eq!(
            [sequences.begin(), sequences.begin(), sequences.begin()],
            [Some(1), Some(2), Some(3)]
        );
        for (ended, acknowledged) in [(2, 0), (1, 2), (3, 3)] {
            sequences.end(ended);
            assert_eq!(sequences.acknowledged_through(), acknowledged, "after {ended}");
        }
    }

    #[test]
    fn number_of_pending_sequences_is_limited() {
        let mut sequences = Sequences::new(1);
        for expected in 1..=SEQUENCES_MAX {
            assert_eq!(sequences.begin(), Some(expected));
        }
        assert_eq!(sequences.begin(), None);
        sequences.end(2);
        assert_eq!(sequences.begin(), None, "the lowest sequence is still pending");
        sequences.end(1);
        assert_eq!(sequences.begin(), Some(SEQUENCES_MAX + 1));
        assert_eq!(sequences.begin(), Some(SEQUENCES_MAX + 2));
        assert_eq!(sequences.begin(), None);
    }

    #[test]
    fn highest_possible_sequence_does_not_overflow() {
        let mut sequences = Sequences::new(u64::MAX);
        assert_eq!(sequences.begin(), None);
        assert_eq!(sequences.acknowledged_through(), u64::MAX - 1);
    }
}
