//! Concurrent submissions of a client share messages.
//!
//! A submission is sent at once, by itself, while no other is in progress. Submissions that arrive meanwhile are sent together: a message
//! takes all that wait, and a few messages are in progress at a time. They belong to a session of the client's own. So a submission
//! whose response is lost is submitted again by itself, in that session, and is appended once.
//!
//! The caller of a submission decides how long it waits. An operation is sent once at most by a message, and after that only by its caller:
//! so it is never sent after the caller has a response or has stopped waiting.

mod appends;
mod plain;
mod queue;
mod sender;

use std::{
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use tokio::sync::oneshot;
use tonic::{Request, Response, Status};

use crate::{
    client::{Client, WaitFor},
    connection::GrpcConnection,
    error::Error,
    retry::FailedCallOutcome,
    sequences::{Sequences, SessionDeduplicationFields},
};
pub use queue::{Content, Queue, Taken, Ticket};
use sender::BatchSendTask;

/// Longer submissions gain nothing from a shared message.
pub(crate) const SUBMISSION_BYTES_MAX: usize = 64 << 10;

/// A kind of submission, and the call that carries several of them.
pub(crate) trait BatchableSubmission: Content + Clone + Send + 'static {
    type Request: Send;
    type Response: Send;
    /// The outcome that ends the call of a caller.
    type Final: Send;

    /// The message with these sequences and submissions. `client_id` is empty without a session.
    fn request(
        client_id: String,
        acknowledged_through: u64,
        wait_for: WaitFor,
        submissions: impl ExactSizeIterator<Item = (u64, Self)>,
    ) -> Self::Request;

    fn send(
        channel: GrpcConnection,
        request: Request<Self::Request>,
    ) -> impl Future<Output = Result<Response<Self::Response>, Status>> + Send;

    fn leader_address(response: &Self::Response) -> &str;

    /// Returns a function to call with each sequence of the message, in their order. Its error is the rejection, or `None` if the response
    /// does not mention the submission.
    fn outcomes(response: Self::Response) -> impl FnMut(u64) -> Result<Self::Final, Option<Status>>;
}

/// The submissions of one kind that are in progress.
pub(crate) struct SubmissionBatcher<T: BatchableSubmission> {
    state: Mutex<SubmissionBatcherState<T>>,
    in_progress: AtomicUsize,
    /// Held while the session is opened.
    opening: tokio::sync::Mutex<()>,
    deduplication: DeduplicationMode,
    wait_for: WaitFor,
}

/// The mechanism that makes it safe to repeat a submission.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DeduplicationMode {
    Session,
    /// Each has an idempotency key. The cluster knows no session, and sequences only bound the number of submissions in progress.
    Keys,
}

struct SubmissionBatcherState<T: BatchableSubmission> {
    /// Number of tasks that send a message each.
    senders: usize,
    /// The latest of these tasks has not taken its submissions yet.
    is_accumulating: bool,
    queue: Queue<BatchOutcomeSender<T>, T>,
    session: Option<Arc<BatcherDeduplicationSession>>,
    /// Until then, submissions are sent by themselves.
    unbatched_until: Option<Instant>,
    /// The round-trip time of the last message that got a response.
    round_trip: Duration,
}

impl<T: BatchableSubmission> Default for SubmissionBatcherState<T> {
    fn default() -> Self {
        Self {
            senders: 0,
            is_accumulating: false,
            queue: Queue::default(),
            session: None,
            unbatched_until: None,
            round_trip: Duration::ZERO,
        }
    }
}

type BatchOutcomeSender<T> = oneshot::Sender<BatchedSubmissionOutcome<T>>;

#[derive(Debug)]
struct BatcherDeduplicationSession {
    client_id: String,
    sequences: Mutex<Sequences>,
}

/// A sequence of the shared session, which ends when this is dropped.
#[derive(Debug)]
pub(crate) struct BatcherSessionSequenceGuard {
    session: Arc<BatcherDeduplicationSession>,
    sequence: u64,
}

/// The outcome of a submission in a shared message.
pub(crate) enum BatchedSubmissionOutcome<T: BatchableSubmission> {
    Final(T::Final),
    /// It was not sent: the caller submits it by itself.
    Unsent,
    /// It was rejected, or its response was lost: the caller submits it again under the same sequence.
    Repeat {
        sequence: BatcherSessionSequenceGuard,
        earlier: PriorAttemptsOutcome,
    },
}

/// The effect that the attempts of a submission have had so far.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PriorAttemptsOutcome {
    NotAppended,
    MaybeAppended,
    /// It is committed from this index on, and its results are missing.
    Committed(u64),
}

/// Counts a submission as in progress, until it is dropped.
#[derive(Debug)]
pub(crate) struct ActiveSubmissionGuard<'a>(&'a AtomicUsize);

impl Drop for ActiveSubmissionGuard<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// A submission that waits for its response.
pub(crate) struct QueuedSubmissionHandle<'a, T: BatchableSubmission> {
    batches: &'a SubmissionBatcher<T>,
    ticket: Ticket,
    response: oneshot::Receiver<BatchedSubmissionOutcome<T>>,
}

impl<T: BatchableSubmission> QueuedSubmissionHandle<'_, T> {
    /// Waits for the outcome until the deadline. Without an outcome, the error says whether the operation may have been appended.
    pub(crate) async fn wait(
        mut self,
        deadline: Instant,
    ) -> Result<BatchedSubmissionOutcome<T>, FailedCallOutcome> {
        match tokio::time::timeout_at(deadline.into(), &mut self.response).await {
            Ok(Ok(answer)) => Ok(answer),
            // The task that sends messages has ended with its runtime.
            Ok(Err(_)) if self.is_sent() => Err(FailedCallOutcome::Unknown),
            Ok(Err(_)) => Ok(BatchedSubmissionOutcome::Unsent),
            Err(_) => {
                // From now on, no message takes the operation.
                self.response.close();
                self.response.try_recv().map_err(|_| {
                    if self.is_sent() {
                        FailedCallOutcome::Unknown
                    } else {
                        FailedCallOutcome::TimedOut
                    }
                })
            }
        }
    }

    fn is_sent(&self) -> bool {
        self.batches.lock().queue.may_be_sent(self.ticket)
    }
}

impl BatcherSessionSequenceGuard {
    /// The session fields of an attempt under this sequence.
    pub(crate) fn stamp(&self) -> SessionDeduplicationFields {
        SessionDeduplicationFields {
            client_id: self.session.client_id.clone(),
            sequence: self.sequence,
            acknowledged_through: self.session.sequences().acknowledged_through(),
        }
    }
}

impl Drop for BatcherSessionSequenceGuard {
    fn drop(&mut self) {
        self.session.sequences().end(self.sequence);
    }
}

impl BatcherDeduplicationSession {
    fn sequences(&self) -> MutexGuard<'_, Sequences> {
        self.sequences.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<T: BatchableSubmission> std::fmt::Debug for SubmissionBatcher<T> {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Batches").finish_non_exhaustive()
    }
}

impl<T: BatchableSubmission> SubmissionBatcher<T> {
    pub(crate) fn new(deduplication: DeduplicationMode, wait_for: WaitFor) -> Arc<Self> {
        Arc::new(Self {
            state: Mutex::default(),
            in_progress: AtomicUsize::new(0),
            opening: tokio::sync::Mutex::new(()),
            deduplication,
            wait_for,
        })
    }

    fn lock(&self) -> MutexGuard<'_, SubmissionBatcherState<T>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Begins a submission of `client`, to which this batcher belongs. Without a [`QueuedSubmissionHandle`], the caller sends it at once,
    /// by itself.
    pub(crate) fn begin<'a>(
        self: &'a Arc<Self>,
        client: &Client,
        operation: &T,
    ) -> (ActiveSubmissionGuard<'a>, Option<QueuedSubmissionHandle<'a, T>>) {
        let is_first = self.in_progress.fetch_add(1, Ordering::Relaxed) == 0;
        let in_progress = ActiveSubmissionGuard(&self.in_progress);
        if is_first || crate::traced::is_sampled() {
            return (in_progress, None);
        }
        let (caller, answer) = oneshot::channel();
        let operation = operation.clone();
        let mut state = self.lock();
        if state.unbatched_until.is_some_and(|until| Instant::now() < until) {
            return (in_progress, None);
        }
        let ticket = state.queue.push(operation, caller, BatchOutcomeSender::is_closed);
        let sender = BatchSendTask::if_needed(client, self, &mut state);
        drop(state);
        if let Some(sender) = sender {
            sender.start();
        }
        (
            in_progress,
            Some(QueuedSubmissionHandle {
                batches: self,
                ticket,
                response: answer,
            }),
        )
    }

    /// A sequence of the shared session, if it is open.
    pub(crate) fn sequence(&self) -> Option<BatcherSessionSequenceGuard> {
        let session = self.lock().session.clone()?;
        let sequence = session.sequences().begin()?;
        Some(BatcherSessionSequenceGuard { session, sequence })
    }

    /// A sequence of the shared session, which is opened if necessary.
    pub(crate) async fn open_sequence(&self, client: &Client) -> Result<BatcherSessionSequenceGuard, Error> {
        loop {
            let session = self.session(client).await?;
            let begun = session.sequences().begin();
            match begun {
                Some(sequence) => return Ok(BatcherSessionSequenceGuard { session, sequence }),
                // The session has no sequence left, because an old submission has no response yet. The next turn opens another session.
                None => drop(self.lock().session.take_if(|open| Arc::ptr_eq(open, &session))),
            }
        }
    }

    /// The shared session. Concurrent callers open it once.
    async fn session(&self, client: &Client) -> Result<Arc<BatcherDeduplicationSession>, Error> {
        let open = || self.lock().session.clone();
        if let Some(session) = open() {
            return Ok(session);
        }
        let _opening = self.opening.lock().await;
        if let Some(session) = open() {
            return Ok(session);
        }
        let client_id = match self.deduplication {
            DeduplicationMode::Session => Box::pin(client.open_session()).await?.client_id().to_owned(),
            DeduplicationMode::Keys => String::new(),
        };
        let sequences = Mutex::new(Sequences::new(1));
        let session = Arc::new(BatcherDeduplicationSession { client_id, sequences });
        self.lock().session = Some(Arc::clone(&session));
        Ok(session)
    }

    /// The next message opens another session.
    pub(crate) fn forget_session(&self) {
        self.lock().session = None;
    }
}
