//! Carries loads, which are linearizable reads of exact subjects, in `ReadMany`.
//!
//! A lone load is sent at once by its own task. Concurrent loads of a connection join a batch, which is closed before it is sent: a later
//! load could otherwise miss an append. Time limits, retries and the choice of the member stay with each caller.

use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use raftlog_proto::{
    MESSAGE_BYTES_MAX,
    v1::{ReadManyRequest, ReadOutcome, ReadRequest, ReadResponse, operation_log_client::OperationLogClient},
};
use tokio::sync::{Semaphore, mpsc, oneshot};
use tonic::{Code, Status};

use super::GrpcConnection;
use crate::{
    error::{is_transient, reason_of},
    security::CallCredentials,
};

/// Maximum number of loads in a batch.
const BATCH_LOADS_MAX: usize = 256;
/// Maximum size of the subjects of a batch. A longer load uses `Read`, so that it cannot make a shared call fail as a whole.
const BATCH_SUBJECT_BYTES_MAX: usize = 32 << 10;
/// The size of the tag and the length of an encoded subject.
const SUBJECT_OVERHEAD_BYTES: usize = 3;
/// A batch waits while this many calls are in progress, because few large calls cost less than many small ones.
const CALLS_MAX: usize = 1;
/// A batch waits at most this long, so that a slow call or a long round trip delays it only a little.
const BATCH_WAIT_MAX: Duration = Duration::from_millis(10);
/// An error without a reason that comes sooner may be from a proxy that has no route for the call.
const PROMPT_REJECTION_MAX: Duration = Duration::from_secs(1);
/// A connection that lacks the call is tried again after this time: its proxy may have got a route for it.
const RETRY_INTERVAL: Duration = Duration::from_mins(1);

/// The result of a load's attempt with `ReadMany`.
#[derive(Clone, Debug)]
pub(crate) enum BatchedSubjectReadOutcome {
    Complete(ReadResponse),
    /// The load has to use `Read`.
    NeedsStream,
    Failed(Status),
}

impl From<ReadOutcome> for BatchedSubjectReadOutcome {
    fn from(outcome: ReadOutcome) -> Self {
        match (Code::from_i32(outcome.code), outcome.response) {
            (Code::Ok, Some(response)) if !outcome.needs_stream => Self::Complete(response),
            (Code::Ok, _) => Self::NeedsStream,
            (code, _) => Self::Failed(Status::with_details(code, outcome.message, outcome.details)),
        }
    }
}

/// Combines the loads of one connection.
#[derive(Debug)]
pub(crate) struct SubjectReadBatcher {
    slots: Semaphore,
    state: Mutex<SubjectReadBatcherState>,
}

#[derive(Debug, Default)]
struct SubjectReadBatcherState {
    /// The queue of the latest batch. Its task owns the other end, so no load waits for a task whose runtime has ended.
    queue: Option<mpsc::Sender<QueuedSubjectRead>>,
    queued_bytes: usize,
    /// The identity with which that batch is sent.
    identity: CallCredentials,
    unsupported_until: Option<Instant>,
    /// The last call has failed in a way that may mean the lack of `ReadMany`.
    is_suspect: bool,
}

#[derive(Debug)]
struct QueuedSubjectRead {
    read: ReadRequest,
    caller: oneshot::Sender<BatchedSubjectReadOutcome>,
}

impl SubjectReadBatcher {
    pub(crate) fn new() -> Arc<Self> {
        Arc::new(Self {
            slots: Semaphore::new(CALLS_MAX),
            state: Mutex::default(),
        })
    }

    /// Has no time limit. Dropping the future affects no other load.
    pub(crate) async fn load(
        &self,
        connection: &GrpcConnection,
        read: ReadRequest,
    ) -> BatchedSubjectReadOutcome {
        let subjects = read.subjects.iter();
        let bytes: usize = subjects
            .map(|subject| subject.len() + SUBJECT_OVERHEAD_BYTES)
            .sum();
        if bytes > BATCH_SUBJECT_BYTES_MAX || self.is_unsupported(Instant::now()) {
            return BatchedSubjectReadOutcome::NeedsStream;
        }
        let outcome = if let Ok(_slot) = self.slots.try_acquire() {
            self.call(connection, vec![read]).await.pop()
        } else {
            let (caller, outcome) = oneshot::channel();
            self.enqueue(connection, QueuedSubjectRead { read, caller }, bytes);
            outcome.await.ok()
        };
        outcome.unwrap_or(BatchedSubjectReadOutcome::NeedsStream)
    }

    fn is_unsupported(&self, now: Instant) -> bool {
        self.lock().unsupported_until.is_some_and(|until| now < until)
    }

    /// Adds a load to the latest batch, or to a new one if that is full or closed, or has an outdated token.
    fn enqueue(&self, connection: &GrpcConnection, mut load: QueuedSubjectRead, bytes: usize) {
        let mut state = self.lock();
        state.queued_bytes += bytes;
        if state.queued_bytes <= BATCH_SUBJECT_BYTES_MAX
            && state.identity.token() == connection.identity().token()
            && let Some(queue) = &state.queue
        {
            match queue.try_send(load) {
                Ok(()) => return,
                Err(rejected) => load = rejected.into_inner(),
            }
        }
        let (queue, others) = mpsc::channel(BATCH_LOADS_MAX - 1);
        state.queue = Some(queue);
        state.queued_bytes = bytes;
        state.identity = connection.identity().clone();
        drop(state);
        tokio::spawn(send_batch(connection.clone(), load, others));
    }

    /// Returns an outcome for each read.
    async fn call(
        &self,
        connection: &GrpcConnection,
        reads: Vec<ReadRequest>,
    ) -> Vec<BatchedSubjectReadOutcome> {
        let count = reads.len();
        let began = Instant::now();
        let was_suspect = self.lock().is_suspect;
        let mut client =
            OperationLogClient::new(connection.clone()).max_decoding_message_size(MESSAGE_BYTES_MAX);
        match client.read_many(ReadManyRequest { reads }).await {
            Ok(response) if response.get_ref().outcomes.len() == count => {
                self.lock().is_suspect = false;
                response
                    .into_inner()
                    .outcomes
                    .into_iter()
                    .map(Into::into)
                    .collect()
            }
            Err(status) if would_fail_read_too(&status, began.elapsed()) => {
                vec![BatchedSubjectReadOutcome::Failed(status); count]
            }
            // A reset of the connection behind a proxy looks like a missing route. Only the route fails the next call too.
            Err(status) if is_transient(status.code()) && !was_suspect => {
                self.lock().is_suspect = true;
                vec![BatchedSubjectReadOutcome::NeedsStream; count]
            }
            _ => {
                self.lock().unsupported_until = Some(Instant::now() + RETRY_INTERVAL);
                vec![BatchedSubjectReadOutcome::NeedsStream; count]
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, SubjectReadBatcherState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Waits for the turn of a batch, and makes its call. The call is cancelled when no caller waits for it.
async fn send_batch(
    connection: GrpcConnection,
    first: QueuedSubjectRead,
    mut others: mpsc::Receiver<QueuedSubjectRead>,
) {
    let batcher = connection.loads();
    let _slot = tokio::time::timeout(BATCH_WAIT_MAX, batcher.slots.acquire()).await;
    others.close();
    let mut reads = vec![first.read];
    let mut callers = vec![first.caller];
    while let Some(load) = others.recv().await {
        reads.push(load.read);
        callers.push(load.caller);
    }
    let abandoned = async {
        for caller in &mut callers {
            caller.closed().await;
        }
    };
    let outcomes = tokio::select! {
        biased;
        () = abandoned => return,
        outcomes = batcher.call(&connection, reads) => outcomes,
    };
    for (caller, outcome) in callers.into_iter().zip(outcomes) {
        // The caller may have stopped waiting.
        caller.send(outcome).ok();
    }
}

/// Tells the failure of a member from the lack of `ReadMany`, which has many codes: a proxy may respond with any status of HTTP.
fn would_fail_read_too(status: &Status, took: Duration) -> bool {
    // Only an error of the connection has a source. `Read` would connect again, and wait for a member that hangs a second time.
    let is_broken = std::error::Error::source(status).is_some();
    match status.code() {
        Code::Cancelled | Code::DeadlineExceeded => true,
        Code::Unavailable | Code::ResourceExhausted | Code::Aborted | Code::Internal | Code::Unknown => {
            is_broken || !reason_of(status).is_empty() || took >= PROMPT_REJECTION_MAX
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use raftlog_proto::{error, reason};

    use super::*;

    #[test]
    fn failure_of_a_member_is_told_from_the_lack_of_the_call() {
        let slow = PROMPT_REJECTION_MAX;
        for (status, took, expected) in [
            (Status::unimplemented(""), slow, false),
            (
                error::status(Code::PermissionDenied, reason::FORBIDDEN, ""),
                slow,
                false,
            ),
            (Status::unavailable("no route"), Duration::ZERO, false),
            (Status::unavailable("gateway timeout"), slow, true),
            (
                error::status(Code::Unavailable, reason::NO_LEADER, ""),
                Duration::ZERO,
                true,
            ),
        ] {
            assert_eq!(would_fail_read_too(&status, took), expected, "{status}");
        }
    }
}
