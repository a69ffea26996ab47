//! Concurrent submissions of a client share messages.
//!
//! A submission is sent at once, by itself, while no other is in progress. Submissions that arrive meanwhile are sent together: a message
//! takes all that wait, and a few messages are in progress at a time. They belong to a session of the client's own. So a submission
//! whose answer is lost is submitted again by itself, in that session, and is appended once.
//!
//! The caller of a submission decides how long it waits. An operation is sent once at most by a message, and after that only by its caller:
//! so it is never sent after the caller has an answer or has given up.

mod queue;
mod sender;

use std::{
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use bytes::Bytes;
use tokio::sync::oneshot;

use crate::{
    client::{Client, Committed, Submission, WaitFor},
    session::Sequences,
};
pub use queue::{Queue, Taken, Ticket};
use sender::Sender;

/// Longer operations gain nothing from a shared message.
const OPERATION_BYTES_MAX: usize = 64 << 10;

/// The submissions of a client that are in progress.
#[derive(Debug, Default)]
pub(crate) struct Batches {
    state: Mutex<State>,
    in_progress: AtomicUsize,
}

#[derive(Debug, Default)]
struct State {
    /// Number of tasks that send a message each.
    senders: usize,
    /// The latest of these tasks has not taken its submissions yet.
    is_gathering: bool,
    queue: Queue<Caller>,
    session: Option<Arc<SharedSession>>,
    /// Until then, submissions are sent by themselves.
    alone_until: Option<Instant>,
    /// The time that the last answered message took.
    round_trip: Duration,
}

type Caller = oneshot::Sender<Answer>;

#[derive(Debug)]
struct SharedSession {
    client_id: String,
    sequences: Mutex<Sequences>,
}

/// A sequence of the shared session, which ends when this is dropped.
#[derive(Debug)]
pub(crate) struct PendingSequence {
    session: Arc<SharedSession>,
    sequence: u64,
}

/// The outcome of a submission in a shared message.
#[derive(Debug)]
pub(crate) enum Answer {
    Committed(Committed),
    /// It was not sent: the caller submits it by itself.
    Unsent,
    /// It was refused, or its answer was lost: the caller submits it again under the same sequence.
    Repeat {
        sequence: PendingSequence,
        maybe_appended: bool,
    },
}

/// Counts a submission as in progress, until it is dropped.
#[derive(Debug)]
pub(crate) struct InProgress<'a>(&'a AtomicUsize);

impl Drop for InProgress<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// A submission that waits for its answer.
#[derive(Debug)]
pub(crate) struct Shared<'a> {
    batches: &'a Batches,
    ticket: Ticket,
    answer: oneshot::Receiver<Answer>,
}

impl Shared<'_> {
    /// Waits until the deadline. `Err` tells whether the operation was sent, and its outcome is unknown.
    pub(crate) async fn wait(mut self, deadline: Instant) -> Result<Answer, bool> {
        match tokio::time::timeout_at(deadline.into(), &mut self.answer).await {
            Ok(Ok(answer)) => Ok(answer),
            // The task that sends messages has ended with its runtime.
            Ok(Err(_)) if self.is_sent() => Err(true),
            Ok(Err(_)) => Ok(Answer::Unsent),
            Err(_) => {
                // From now on, no message takes the operation.
                self.answer.close();
                self.answer.try_recv().map_err(|_| self.is_sent())
            }
        }
    }

    fn is_sent(&self) -> bool {
        self.batches.lock().queue.may_be_sent(self.ticket)
    }
}

impl PendingSequence {
    /// The submission of this operation under the same sequence.
    pub(crate) fn submission(&self, operation: Bytes) -> Submission {
        Submission {
            operation,
            client_id: self.session.client_id.clone(),
            sequence: self.sequence,
            acknowledged_through: self.session.sequences().acknowledged_through(),
            wait_for: WaitFor::Committed,
        }
    }
}

impl Drop for PendingSequence {
    fn drop(&mut self) {
        self.session.sequences().end(self.sequence);
    }
}

impl SharedSession {
    fn sequences(&self) -> MutexGuard<'_, Sequences> {
        self.sequences.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Whether a submission can be sent in a shared message.
pub(crate) fn can_share(submission: &Submission) -> bool {
    submission.client_id.is_empty()
        && submission.wait_for == WaitFor::Committed
        && submission.operation.len() <= OPERATION_BYTES_MAX
}

impl Batches {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Begins a submission of `client`, to which these batches belong. Without a [`Shared`], the caller sends it at once, by itself.
    pub(crate) fn begin(&self, client: &Client, operation: &Bytes) -> (InProgress<'_>, Option<Shared<'_>>) {
        let is_first = self.in_progress.fetch_add(1, Ordering::Relaxed) == 0;
        let in_progress = InProgress(&self.in_progress);
        if is_first || crate::traced::is_sampled() {
            return (in_progress, None);
        }
        let (caller, answer) = oneshot::channel();
        let mut state = self.lock();
        if state.alone_until.is_some_and(|until| Instant::now() < until) {
            return (in_progress, None);
        }
        let ticket = state.queue.push(operation.clone(), caller, Caller::is_closed);
        let sender = Sender::if_needed(client, &mut state);
        drop(state);
        if let Some(sender) = sender {
            sender.start();
        }
        (
            in_progress,
            Some(Shared {
                batches: self,
                ticket,
                answer,
            }),
        )
    }

    /// A sequence of the shared session, if it is open.
    pub(crate) fn sequence(&self) -> Option<PendingSequence> {
        let session = self.lock().session.clone()?;
        let sequence = session.sequences().begin()?;
        Some(PendingSequence { session, sequence })
    }

    /// The next message opens another session.
    pub(crate) fn forget_session(&self) {
        self.lock().session = None;
    }
}
