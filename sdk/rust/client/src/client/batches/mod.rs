//! Concurrent submissions of a client share messages.
//!
//! A submission is sent at once, by itself, while no other is in progress. Submissions that arrive meanwhile are sent together: a message
//! takes all that wait, and a few messages are in progress at a time. They belong to a session of the client's own. So a submission
//! whose answer is lost is submitted again by itself, in that session, and is appended once.
//!
//! The caller of a submission decides how long it waits. An operation is sent once at most by a message, and after that only by its caller:
//! so it is never sent after the caller has an answer or has given up.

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
    connection::Connection,
    error::Error,
    retry::Verdict,
    sequences::{Sequences, Stamp},
};
pub use queue::{Content, Queue, Taken, Ticket};
use sender::Sender;

/// Longer submissions gain nothing from a shared message.
pub(crate) const SUBMISSION_BYTES_MAX: usize = 64 << 10;

/// A kind of submission, and the call that carries several of them.
pub(crate) trait Shareable: Content + Clone + Send + 'static {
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
        channel: Connection,
        request: Request<Self::Request>,
    ) -> impl Future<Output = Result<Response<Self::Response>, Status>> + Send;

    fn leader_address(response: &Self::Response) -> &str;

    /// Returns a function to call with each sequence of the message, in their order. Its error is the refusal, or `None` if the response
    /// does not mention the submission.
    fn outcomes(response: Self::Response) -> impl FnMut(u64) -> Result<Self::Final, Option<Status>>;
}

/// The submissions of one kind that are in progress.
pub(crate) struct Batches<T: Shareable> {
    state: Mutex<State<T>>,
    in_progress: AtomicUsize,
    /// Held while the session is opened.
    opening: tokio::sync::Mutex<()>,
    deduplication: Deduplication,
    wait_for: WaitFor,
}

/// The mechanism that makes it safe to repeat a submission.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Deduplication {
    Session,
    /// Each has an idempotency key. The cluster knows no session, and sequences only bound the number of submissions in progress.
    Keys,
}

struct State<T: Shareable> {
    /// Number of tasks that send a message each.
    senders: usize,
    /// The latest of these tasks has not taken its submissions yet.
    is_gathering: bool,
    queue: Queue<Caller<T>, T>,
    session: Option<Arc<SharedSession>>,
    /// Until then, submissions are sent by themselves.
    alone_until: Option<Instant>,
    /// The time that the last answered message took.
    round_trip: Duration,
}

impl<T: Shareable> Default for State<T> {
    fn default() -> Self {
        Self {
            senders: 0,
            is_gathering: false,
            queue: Queue::default(),
            session: None,
            alone_until: None,
            round_trip: Duration::ZERO,
        }
    }
}

type Caller<T> = oneshot::Sender<SharedOutcome<T>>;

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
pub(crate) enum SharedOutcome<T: Shareable> {
    Final(T::Final),
    /// It was not sent: the caller submits it by itself.
    Unsent,
    /// It was refused, or its answer was lost: the caller submits it again under the same sequence.
    Repeat {
        sequence: PendingSequence,
        earlier: Earlier,
    },
}

/// The effect that the attempts of a submission have had so far.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Earlier {
    NotAppended,
    MaybeAppended,
    /// It is committed from this index on, and its results are missing.
    Committed(u64),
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
pub(crate) struct Shared<'a, T: Shareable> {
    batches: &'a Batches<T>,
    ticket: Ticket,
    answer: oneshot::Receiver<SharedOutcome<T>>,
}

impl<T: Shareable> Shared<'_, T> {
    /// Waits for the outcome until the deadline. Without an outcome, the verdict says whether the operation may have been appended.
    pub(crate) async fn wait(mut self, deadline: Instant) -> Result<SharedOutcome<T>, Verdict> {
        match tokio::time::timeout_at(deadline.into(), &mut self.answer).await {
            Ok(Ok(answer)) => Ok(answer),
            // The task that sends messages has ended with its runtime.
            Ok(Err(_)) if self.is_sent() => Err(Verdict::Unknown),
            Ok(Err(_)) => Ok(SharedOutcome::Unsent),
            Err(_) => {
                // From now on, no message takes the operation.
                self.answer.close();
                self.answer.try_recv().map_err(|_| {
                    if self.is_sent() {
                        Verdict::Unknown
                    } else {
                        Verdict::TimedOut
                    }
                })
            }
        }
    }

    fn is_sent(&self) -> bool {
        self.batches.lock().queue.may_be_sent(self.ticket)
    }
}

impl PendingSequence {
    /// The stamp of an attempt under this sequence.
    pub(crate) fn stamp(&self) -> Stamp {
        Stamp {
            client_id: self.session.client_id.clone(),
            sequence: self.sequence,
            acknowledged_through: self.session.sequences().acknowledged_through(),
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

impl<T: Shareable> std::fmt::Debug for Batches<T> {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Batches").finish_non_exhaustive()
    }
}

impl<T: Shareable> Batches<T> {
    pub(crate) fn new(deduplication: Deduplication, wait_for: WaitFor) -> Arc<Self> {
        Arc::new(Self {
            state: Mutex::default(),
            in_progress: AtomicUsize::new(0),
            opening: tokio::sync::Mutex::new(()),
            deduplication,
            wait_for,
        })
    }

    fn lock(&self) -> MutexGuard<'_, State<T>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Begins a submission of `client`, to which these batches belong. Without a [`Shared`], the caller sends it at once, by itself.
    pub(crate) fn begin<'a>(
        self: &'a Arc<Self>,
        client: &Client,
        operation: &T,
    ) -> (InProgress<'a>, Option<Shared<'a, T>>) {
        let is_first = self.in_progress.fetch_add(1, Ordering::Relaxed) == 0;
        let in_progress = InProgress(&self.in_progress);
        if is_first || crate::traced::is_sampled() {
            return (in_progress, None);
        }
        let (caller, answer) = oneshot::channel();
        let operation = operation.clone();
        let mut state = self.lock();
        if state.alone_until.is_some_and(|until| Instant::now() < until) {
            return (in_progress, None);
        }
        let ticket = state.queue.push(operation, caller, Caller::is_closed);
        let sender = Sender::if_needed(client, self, &mut state);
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

    /// A sequence of the shared session, which is opened if necessary.
    pub(crate) async fn open_sequence(&self, client: &Client) -> Result<PendingSequence, Error> {
        loop {
            let session = self.session(client).await?;
            let begun = session.sequences().begin();
            match begun {
                Some(sequence) => return Ok(PendingSequence { session, sequence }),
                // The session has no sequence left, because an old submission has no answer yet. The next turn opens another session.
                None => drop(self.lock().session.take_if(|open| Arc::ptr_eq(open, &session))),
            }
        }
    }

    /// The shared session. Concurrent callers open it once.
    async fn session(&self, client: &Client) -> Result<Arc<SharedSession>, Error> {
        let open = || self.lock().session.clone();
        if let Some(session) = open() {
            return Ok(session);
        }
        let _opening = self.opening.lock().await;
        if let Some(session) = open() {
            return Ok(session);
        }
        let client_id = match self.deduplication {
            Deduplication::Session => Box::pin(client.open_session()).await?.client_id().to_owned(),
            Deduplication::Keys => String::new(),
        };
        let sequences = Mutex::new(Sequences::new(1));
        let session = Arc::new(SharedSession { client_id, sequences });
        self.lock().session = Some(Arc::clone(&session));
        Ok(session)
    }

    /// The next message opens another session.
    pub(crate) fn forget_session(&self) {
        self.lock().session = None;
    }
}
