//! Carries loads, which are linearizable reads of exact subjects or of tags, in `ReadMany`.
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
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tonic::{Code, Status};

use super::GrpcConnection;
use crate::{
    error::{is_transient, reason_of},
    security::CallCredentials,
};

/// Maximum number of loads in a batch.
const BATCH_LOADS_MAX: usize = 256;
/// Maximum size of the filters of a batch. A longer load uses `Read`, so that it cannot make a shared call fail as a whole.
const BATCH_SUBJECT_BYTES_MAX: usize = 32 << 10;
/// The size of the tag and the length of an encoded subject.
const SUBJECT_OVERHEAD_BYTES: usize = 3;
/// A batch waits while a call is in progress, because few large calls cost less than many small ones. With this many loads, it is worth a
/// second call, on which the servers work while the client handles the first response.
const SECOND_CALL_LOADS_MIN: usize = 24;
/// With no call in progress, a batch ends here, so that the next loads make the second.
const FIRST_CALL_LOADS_MAX: usize = 32;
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
    /// Taken during a call that batches wait for.
    slot: Arc<Semaphore>,
    /// Taken while a large batch runs beside that call.
    second_slot: Arc<Semaphore>,
    state: Mutex<SubjectReadBatcherState>,
}

#[derive(Debug, Default)]
struct SubjectReadBatcherState {
    /// The queue of the latest batch. Its task owns the other end, so no load waits for a task whose runtime has ended.
    queue: Option<mpsc::Sender<QueuedSubjectRead>>,
    /// The loads and bytes that still fit into that batch.
    free_loads: usize,
    free_bytes: usize,
    /// The identity with which that batch is sent.
    identity: CallCredentials,
    /// The last batch had several loads, so the next load is likely to be the first of several too.
    was_shared: bool,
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
            slot: Arc::new(Semaphore::new(1)),
            second_slot: Arc::new(Semaphore::new(1)),
            state: Mutex::default(),
        })
    }

    /// Has no time limit. Dropping the future affects no other load.
    pub(crate) async fn load(
        &self,
        connection: &GrpcConnection,
        read: ReadRequest,
    ) -> BatchedSubjectReadOutcome {
        let texts = read
            .subjects
            .iter()
            .chain(&read.subject_prefixes)
            .chain(&read.tags);
        let bytes: usize = texts.map(|text| text.len() + SUBJECT_OVERHEAD_BYTES).sum();
        if bytes > BATCH_SUBJECT_BYTES_MAX || self.is_unsupported(Instant::now()) {
            return BatchedSubjectReadOutcome::NeedsStream;
        }
        let was_shared = self.lock().was_shared;
        let outcome = if !was_shared && let Ok(_slot) = self.slot.try_acquire() {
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
        if state.free_loads > 0
            && state.free_bytes >= bytes
            && state.identity.token() == connection.identity().token()
            && let Some(queue) = &state.queue
        {
            match queue.try_send(load) {
                Ok(()) => {
                    state.free_loads -= 1;
                    state.free_bytes -= bytes;
                    return;
                }
                Err(rejected) => load = rejected.into_inner(),
            }
        }
        let slot = Arc::clone(&self.slot).try_acquire_owned().ok();
        let is_first = slot.is_some() && self.second_slot.available_permits() > 0;
        let loads_max = if is_first {
            FIRST_CALL_LOADS_MAX
        } else {
            BATCH_LOADS_MAX
        };
        let (queue, others) = mpsc::channel(loads_max - 1);
        state.queue = Some(queue);
        state.free_loads = loads_max - 1;
        state.free_bytes = BATCH_SUBJECT_BYTES_MAX - bytes;
        state.identity = connection.identity().clone();
        drop(state);
        tokio::spawn(send_batch(connection.clone(), slot, load, others));
    }

    /// Moves loads from `others` to `loads` for as long as the batch is too small for the second slot.
    async fn wait_for_slot(
        &self,
        loads: &mut Vec<QueuedSubjectRead>,
        others: &mut mpsc::Receiver<QueuedSubjectRead>,
    ) -> Option<OwnedSemaphorePermit> {
        let second = async {
            while loads.len() < SECOND_CALL_LOADS_MIN {
                loads.push(others.recv().await?);
            }
            Arc::clone(&self.second_slot).acquire_owned().await.ok()
        };
        tokio::select! {
            biased;
            slot = Arc::clone(&self.slot).acquire_owned() => slot.ok(),
            Some(slot) = second => Some(slot),
            () = tokio::time::sleep(BATCH_WAIT_MAX) => None,
        }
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
    slot: Option<OwnedSemaphorePermit>,
    first: QueuedSubjectRead,
    mut others: mpsc::Receiver<QueuedSubjectRead>,
) {
    let batcher = connection.loads();
    let mut loads = vec![first];
    let _slot = match slot {
        Some(slot) => Some(slot),
        None => batcher.wait_for_slot(&mut loads, &mut others).await,
    };
    // Callers that the same response has woken join first.
    tokio::task::yield_now().await;
    others.close();
    while others.recv_many(&mut loads, BATCH_LOADS_MAX).await > 0 {}
    batcher.lock().was_shared = loads.len() > 1;
    let (reads, mut callers): (Vec<_>, Vec<_>) = loads.into_iter().map(|it| (it.read, it.caller)).unzip();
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

    #[tokio::test(start_paused = true)]
    async fn only_a_large_batch_takes_the_second_slot() {
        let batcher = SubjectReadBatcher::new();
        let slot_for = async |count| {
            let (queue, mut others) = mpsc::channel(count);
            for _ in 0..count {
                let (read, caller) = (ReadRequest::default(), oneshot::channel().0);
                queue.try_send(QueuedSubjectRead { read, caller }).unwrap();
            }
            batcher.wait_for_slot(&mut Vec::new(), &mut others).await
        };
        let _first = slot_for(1).await.unwrap();
        assert!(slot_for(SECOND_CALL_LOADS_MIN - 1).await.is_none());
        let _second = slot_for(SECOND_CALL_LOADS_MIN).await.unwrap();
        assert!(slot_for(SECOND_CALL_LOADS_MIN).await.is_none());
    }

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
