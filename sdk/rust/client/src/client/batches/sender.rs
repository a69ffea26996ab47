//! The tasks that send shared messages and distribute their responses.

use std::{
    pin::pin,
    sync::Arc,
    time::{Duration, Instant},
};

use raftlog_proto::{error, reason};
use tonic::{Code, Request, Status};

use super::{
    BatchOutcomeSender, BatchableSubmission, BatchedSubmissionOutcome, BatcherDeduplicationSession,
    BatcherSessionSequenceGuard, PriorAttemptsOutcome, SubmissionBatcher, SubmissionBatcherState,
};
use crate::{
    client::{Client, WaitFor},
    connection::GrpcConnection,
    endpoint::Endpoint,
    error::Class,
    liveness::transfer_time,
    retry::CallAttemptFailure,
};

/// Maximum number of messages in progress.
const MESSAGES_MAX: usize = 4;
/// Beyond this number, only full messages are sent: each message costs every member an fsync.
const PARTIAL_MESSAGES_MAX: usize = 2;
/// [`PARTIAL_MESSAGES_MAX`] no longer applies from this round trip on, as between regions. Waiting for an earlier message would cost far
/// more than an fsync then.
const LONG_ROUND_TRIP: Duration = Duration::from_millis(25);
/// After its transfer, a message waits this long for executions, so that a slow operation does not block the others. Its caller then waits
/// by itself.
const EXECUTION_WAIT_MAX: Duration = Duration::from_secs(1);
/// A message yields to the runtime's other tasks at most this often.
const ACCUMULATE_YIELDS_MAX: usize = 16;
/// Time limit for opening the session.
const OPEN_SESSION_TIMEOUT: Duration = Duration::from_secs(1);
/// If the session cannot be opened, submissions are sent by themselves for this time.
const UNOPENED_FOR: Duration = Duration::from_secs(2);
/// If a proxy does not pass shared messages, they are tried again after this time: it may have got a route for them.
const UNSUPPORTED_FOR: Duration = Duration::from_mins(1);

/// The task of a message. If its runtime ends, submissions do not wait for it.
pub(super) struct BatchSendTask<T: BatchableSubmission> {
    client: Client,
    batches: Arc<SubmissionBatcher<T>>,
    is_accumulating: bool,
    is_counted: bool,
}

struct BatchedRequest<T: BatchableSubmission> {
    request: T::Request,
    /// The size of its submissions.
    bytes: usize,
}

/// The sequences in a message, and their callers.
type BatchCallers<T> = Vec<(BatcherSessionSequenceGuard, BatchOutcomeSender<T>)>;

impl<T: BatchableSubmission> BatchSendTask<T> {
    /// The task for another message, if that is needed and allowed. Start it after releasing the state.
    pub(super) fn if_needed(
        client: &Client,
        batches: &Arc<SubmissionBatcher<T>>,
        state: &mut SubmissionBatcherState<T>,
    ) -> Option<Self> {
        if state.is_accumulating
            || state.senders >= messages_max(state)
            || state.queue.next_message_len() == 0
        {
            return None;
        }
        state.is_accumulating = true;
        state.senders += 1;
        Some(Self {
            client: client.clone(),
            batches: Arc::clone(batches),
            is_accumulating: true,
            is_counted: true,
        })
    }

    pub(super) fn start(self) {
        tokio::spawn(self.run());
    }

    async fn run(mut self) {
        self.accumulate().await;
        if let Some(session) = self.session().await {
            let target = self.client.target();
            if let Ok(channel) = self.client.connect(&target, self.client.options().timeout).await {
                let (message, batch) = self.take(&session);
                self.release_slot(Self::stop_accumulating);
                let client = self.client.clone();
                let batches = Arc::clone(&self.batches);
                let mut sending = pin!(batches.send(&client, message, batch, &target, channel));
                if batches.wait_for == WaitFor::Executed {
                    if tokio::time::timeout(LONG_ROUND_TRIP, &mut sending).await.is_err() {
                        // Later submissions do not wait for a slow execution.
                        self.release_slot(Self::leave);
                        sending.await;
                    }
                } else {
                    sending.await;
                }
            } else {
                self.client.targets().failed(&target);
                self.return_unsent();
            }
        } else {
            self.return_unsent();
        }
        self.release_slot(Self::leave);
    }

    /// Frees a slot for another task, and starts it if submissions wait.
    fn release_slot(&mut self, free_slot: fn(&mut Self, &mut SubmissionBatcherState<T>)) {
        let batches = Arc::clone(&self.batches);
        let mut state = batches.lock();
        free_slot(self, &mut state);
        let next = Self::if_needed(&self.client, &batches, &mut state);
        drop(state);
        if let Some(next) = next {
            next.start();
        }
    }

    fn stop_accumulating(&mut self, state: &mut SubmissionBatcherState<T>) {
        state.is_accumulating &= !std::mem::take(&mut self.is_accumulating);
    }

    fn leave(&mut self, state: &mut SubmissionBatcherState<T>) {
        self.stop_accumulating(state);
        state.senders -= usize::from(std::mem::take(&mut self.is_counted));
    }

    /// Lets other tasks run for as long as they add submissions: the callers that a response has woken share the next message.
    async fn accumulate(&self) {
        let waiting = || self.batches.lock().queue.next_message_len();
        for _ in 0..ACCUMULATE_YIELDS_MAX {
            let before = waiting();
            tokio::task::yield_now().await;
            if waiting() == before {
                return;
            }
        }
    }

    /// Returns the queued submissions to their callers, who then send them individually.
    fn return_unsent(&self) {
        let callers = self.batches.lock().queue.give_back();
        for caller in callers {
            // The caller may have stopped waiting.
            let _ = caller.send(BatchedSubmissionOutcome::Unsent);
        }
    }

    /// The shared session, which is opened for the first message.
    async fn session(&self) -> Option<Arc<BatcherDeduplicationSession>> {
        let opened = tokio::time::timeout(OPEN_SESSION_TIMEOUT, self.batches.session(&self.client)).await;
        let Ok(Ok(session)) = opened else {
            self.batches.lock().unbatched_until = Some(Instant::now() + UNOPENED_FOR);
            return None;
        };
        Some(session)
    }

    /// Takes the submissions for a message.
    fn take(&self, session: &Arc<BatcherDeduplicationSession>) -> (BatchedRequest<T>, BatchCallers<T>) {
        let (taken, acknowledged_through) = {
            let mut state = self.batches.lock();
            let mut sequences = session.sequences();
            if sequences.capacity() == 0 {
                // A submission without a response blocks all later sequences.
                state.session = None;
            }
            (
                state.queue.take(&mut sequences, BatchOutcomeSender::is_closed),
                sequences.acknowledged_through(),
            )
        };
        let bytes = taken.iter().map(|taken| taken.operation.bytes()).sum();
        let mut batch = Vec::with_capacity(taken.len());
        let submissions = taken.into_iter().map(|taken| {
            let sequence = BatcherSessionSequenceGuard {
                session: Arc::clone(session),
                sequence: taken.sequence,
            };
            batch.push((sequence, taken.caller));
            (taken.sequence, taken.operation)
        });
        let request = T::request(
            session.client_id.clone(),
            acknowledged_through,
            self.batches.wait_for,
            submissions,
        );
        (BatchedRequest { request, bytes }, batch)
    }
}

impl<T: BatchableSubmission> SubmissionBatcher<T> {
    async fn send(
        &self,
        client: &Client,
        message: BatchedRequest<T>,
        batch: BatchCallers<T>,
        target: &Endpoint,
        channel: GrpcConnection,
    ) {
        if batch.is_empty() {
            return;
        }
        match self.call(client, target, channel, message).await {
            Ok(response) => self.distribute(batch, response),
            Err(earlier) => {
                for (sequence, caller) in batch {
                    // The caller may have stopped waiting.
                    let _ = caller.send(BatchedSubmissionOutcome::Repeat { sequence, earlier });
                }
            }
        }
    }

    /// Sends a message. The error tells whether its operations may have been appended.
    async fn call(
        &self,
        client: &Client,
        target: &Endpoint,
        channel: GrpcConnection,
        message: BatchedRequest<T>,
    ) -> Result<T::Response, PriorAttemptsOutcome> {
        let timeout = match self.wait_for {
            WaitFor::Committed => client.options().timeout,
            WaitFor::Executed => client
                .options()
                .timeout
                .min(EXECUTION_WAIT_MAX + transfer_time(message.bytes)),
        };
        let _upload = channel.upload(message.bytes);
        let mut request = Request::new(message.request);
        request.set_timeout(timeout);
        let identity = channel.identity().clone();
        let sent = Instant::now();
        let answer = tokio::time::timeout(timeout, T::send(channel, request)).await;
        let status = match answer {
            Ok(Ok(response)) => {
                self.lock().round_trip = sent.elapsed();
                let response = response.into_inner();
                client.consider_leader(target, T::leader_address(&response));
                return Ok(response);
            }
            Ok(Err(status)) if status.code() == Code::Unimplemented => {
                self.lock().unbatched_until = Some(Instant::now() + UNSUPPORTED_FOR);
                return Err(PriorAttemptsOutcome::NotAppended);
            }
            Ok(Err(status)) => status,
            Err(_) => {
                client.targets().failed(target);
                return Err(PriorAttemptsOutcome::MaybeAppended);
            }
        };
        let failed = client.attempt_failed_as(&identity, target, &status);
        client.targets().failed(target);
        Err(match failed.failure {
            CallAttemptFailure::TimedOut | CallAttemptFailure::Errored(Class::Unknown { .. }) => {
                PriorAttemptsOutcome::MaybeAppended
            }
            _ => PriorAttemptsOutcome::NotAppended,
        })
    }

    /// Gives each caller its response.
    fn distribute(&self, batch: BatchCallers<T>, response: T::Response) {
        let mut outcome_of = T::outcomes(response);
        for (sequence, caller) in batch {
            let answer = match outcome_of(sequence.sequence) {
                Ok(outcome) => BatchedSubmissionOutcome::Final(outcome),
                Err(status) => self.refused(sequence, status),
            };
            // The caller may have stopped waiting.
            let _ = caller.send(answer);
        }
    }

    /// The caller submits a rejected operation again, with the usual retries and errors.
    fn refused(
        &self,
        sequence: BatcherSessionSequenceGuard,
        status: Option<Status>,
    ) -> BatchedSubmissionOutcome<T> {
        if status.as_ref().and_then(error::reason_of).as_deref() == Some(reason::SESSION_EXPIRED) {
            // The cluster has evicted the session. This was the first attempt in it.
            self.forget_session();
            return BatchedSubmissionOutcome::Unsent;
        }
        let earlier = match status {
            Some(status) if error::nothing_appended(&status) => PriorAttemptsOutcome::NotAppended,
            status => status.as_ref().and_then(error::committed_index_of).map_or(
                PriorAttemptsOutcome::MaybeAppended,
                PriorAttemptsOutcome::Committed,
            ),
        };
        BatchedSubmissionOutcome::Repeat { sequence, earlier }
    }
}

impl<T: BatchableSubmission> Drop for BatchSendTask<T> {
    fn drop(&mut self) {
        if self.is_counted {
            let batches = Arc::clone(&self.batches);
            self.leave(&mut batches.lock());
            self.return_unsent();
        }
    }
}

/// The number of messages that may be in progress, including the next message.
fn messages_max<T: BatchableSubmission>(state: &SubmissionBatcherState<T>) -> usize {
    if state.queue.fills_message() || state.round_trip >= LONG_ROUND_TRIP {
        MESSAGES_MAX
    } else {
        PARTIAL_MESSAGES_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partial_messages_wait_only_for_short_round_trips() {
        for (milliseconds, expected) in [(0, 2), (4, 2), (87, 4)] {
            let state = SubmissionBatcherState::<bytes::Bytes> {
                round_trip: Duration::from_millis(milliseconds),
                ..SubmissionBatcherState::default()
            };
            assert_eq!(messages_max(&state), expected, "{milliseconds} ms");
        }
    }
}
