//! The tasks that send shared messages and distribute their answers.

use std::{
    pin::pin,
    sync::Arc,
    time::{Duration, Instant},
};

use raftlog_proto::{error, reason};
use tonic::{Code, Request, Status};

use super::{Batches, Caller, Earlier, PendingSequence, Shareable, SharedOutcome, SharedSession, State};
use crate::{
    client::{Client, WaitFor},
    connection::Connection,
    endpoint::Endpoint,
    error::Class,
    liveness::transfer_time,
    retry::Failure,
};

/// Maximum number of messages in progress.
const MESSAGES_MAX: usize = 4;
/// Beyond this number, only full messages are sent: each message costs every member an fsync.
const PARTIAL_MESSAGES_MAX: usize = 2;
/// [`PARTIAL_MESSAGES_MAX`] no longer applies from this round trip on, as between regions. Waiting for an earlier message would cost far
/// more than an fsync then.
const LONG_ROUND_TRIP: Duration = Duration::from_millis(25);
/// After its transfer, a message waits this long for executions, so that a slow operation does not hold up the others. Its caller then waits by itself.
const EXECUTION_MAX: Duration = Duration::from_secs(1);
/// A message yields to the runtime's other tasks at most this often.
const GATHERING_YIELDS_MAX: usize = 16;
/// Time limit for opening the session.
const OPEN_MAX: Duration = Duration::from_secs(1);
/// If the session cannot be opened, submissions are sent by themselves for this time.
const UNOPENED_FOR: Duration = Duration::from_secs(2);
/// A server that does not support shared messages is asked again after this time: it may have been upgraded.
const UNSUPPORTED_FOR: Duration = Duration::from_mins(1);

/// The task of a message. If its runtime ends, submissions do not wait for it.
pub(super) struct Sender<T: Shareable> {
    client: Client,
    batches: Arc<Batches<T>>,
    is_gathering: bool,
    is_counted: bool,
}

struct Message<T: Shareable> {
    request: T::Request,
    /// The size of its submissions.
    bytes: usize,
}

/// The sequences in a message, and their callers.
type Batch<T> = Vec<(PendingSequence, Caller<T>)>;

impl<T: Shareable> Sender<T> {
    /// The task for another message, if that is needed and allowed. Start it after releasing the state.
    pub(super) fn if_needed(
        client: &Client,
        batches: &Arc<Batches<T>>,
        state: &mut State<T>,
    ) -> Option<Self> {
        if state.is_gathering || state.senders >= messages_max(state) || state.queue.next_message_len() == 0 {
            return None;
        }
        state.is_gathering = true;
        state.senders += 1;
        Some(Self {
            client: client.clone(),
            batches: Arc::clone(batches),
            is_gathering: true,
            is_counted: true,
        })
    }

    pub(super) fn start(self) {
        tokio::spawn(self.run());
    }

    async fn run(mut self) {
        self.gather().await;
        if let Some(session) = self.session().await {
            let target = self.client.target();
            if let Ok(channel) = self.client.connect(&target, self.client.options().timeout).await {
                let (message, batch) = self.take(&session);
                self.hand_over(Self::stop_gathering);
                let client = self.client.clone();
                let batches = Arc::clone(&self.batches);
                let mut sending = pin!(batches.send(&client, message, batch, &target, channel));
                if batches.wait_for == WaitFor::Executed {
                    if tokio::time::timeout(LONG_ROUND_TRIP, &mut sending).await.is_err() {
                        // Later submissions do not wait for a slow execution.
                        self.hand_over(Self::leave);
                        sending.await;
                    }
                } else {
                    sending.await;
                }
            } else {
                self.client.targets().failed(&target);
                self.give_back();
            }
        } else {
            self.give_back();
        }
        self.hand_over(Self::leave);
    }

    /// Frees a slot for another task, and starts it if submissions wait.
    fn hand_over(&mut self, free_slot: fn(&mut Self, &mut State<T>)) {
        let batches = Arc::clone(&self.batches);
        let mut state = batches.lock();
        free_slot(self, &mut state);
        let next = Self::if_needed(&self.client, &batches, &mut state);
        drop(state);
        if let Some(next) = next {
            next.start();
        }
    }

    fn stop_gathering(&mut self, state: &mut State<T>) {
        state.is_gathering &= !std::mem::take(&mut self.is_gathering);
    }

    fn leave(&mut self, state: &mut State<T>) {
        self.stop_gathering(state);
        state.senders -= usize::from(std::mem::take(&mut self.is_counted));
    }

    /// Lets other tasks run for as long as they add submissions: the callers that an answer has woken share the next message.
    async fn gather(&self) {
        let waiting = || self.batches.lock().queue.next_message_len();
        for _ in 0..GATHERING_YIELDS_MAX {
            let before = waiting();
            tokio::task::yield_now().await;
            if waiting() == before {
                return;
            }
        }
    }

    /// The callers that wait submit their operations by themselves.
    fn give_back(&self) {
        let callers = self.batches.lock().queue.give_back();
        for caller in callers {
            // The caller may have given up.
            let _ = caller.send(SharedOutcome::Unsent);
        }
    }

    /// The shared session, which is opened for the first message.
    async fn session(&self) -> Option<Arc<SharedSession>> {
        let opened = tokio::time::timeout(OPEN_MAX, self.batches.session(&self.client)).await;
        let Ok(Ok(session)) = opened else {
            self.batches.lock().alone_until = Some(Instant::now() + UNOPENED_FOR);
            return None;
        };
        Some(session)
    }

    /// Takes the submissions for a message.
    fn take(&self, session: &Arc<SharedSession>) -> (Message<T>, Batch<T>) {
        let (taken, acknowledged_through) = {
            let mut state = self.batches.lock();
            let mut sequences = session.sequences();
            if sequences.capacity() == 0 {
                // A submission without an answer holds up all later sequences.
                state.session = None;
            }
            (
                state.queue.take(&mut sequences, Caller::is_closed),
                sequences.acknowledged_through(),
            )
        };
        let bytes = taken.iter().map(|taken| taken.operation.bytes()).sum();
        let mut batch = Vec::with_capacity(taken.len());
        let submissions = taken.into_iter().map(|taken| {
            let sequence = PendingSequence {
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
        (Message { request, bytes }, batch)
    }
}

impl<T: Shareable> Batches<T> {
    async fn send(
        &self,
        client: &Client,
        message: Message<T>,
        batch: Batch<T>,
        target: &Endpoint,
        channel: Connection,
    ) {
        if batch.is_empty() {
            return;
        }
        match self.call(client, target, channel, message).await {
            Ok(response) => self.distribute(batch, response),
            Err(earlier) => {
                for (sequence, caller) in batch {
                    // The caller may have given up.
                    let _ = caller.send(SharedOutcome::Repeat { sequence, earlier });
                }
            }
        }
    }

    /// Sends a message. The error tells whether its operations may have been appended.
    async fn call(
        &self,
        client: &Client,
        target: &Endpoint,
        channel: Connection,
        message: Message<T>,
    ) -> Result<T::Response, Earlier> {
        let timeout = match self.wait_for {
            WaitFor::Committed => client.options().timeout,
            WaitFor::Executed => client
                .options()
                .timeout
                .min(EXECUTION_MAX + transfer_time(message.bytes)),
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
                self.lock().alone_until = Some(Instant::now() + UNSUPPORTED_FOR);
                return Err(Earlier::NotAppended);
            }
            Ok(Err(status)) => status,
            Err(_) => {
                client.targets().failed(target);
                return Err(Earlier::MaybeAppended);
            }
        };
        let failed = client.attempt_failed_as(&identity, target, &status);
        client.targets().failed(target);
        Err(match failed.failure {
            Failure::Unanswered | Failure::Answered(Class::Unknown { .. }) => Earlier::MaybeAppended,
            _ => Earlier::NotAppended,
        })
    }

    /// Gives each caller its answer.
    fn distribute(&self, batch: Batch<T>, response: T::Response) {
        let mut outcome_of = T::outcomes(response);
        for (sequence, caller) in batch {
            let answer = match outcome_of(sequence.sequence) {
                Ok(outcome) => SharedOutcome::Final(outcome),
                Err(status) => self.refused(sequence, status),
            };
            // The caller may have given up.
            let _ = caller.send(answer);
        }
    }

    /// The caller submits a refused operation again, with the usual retries and errors.
    fn refused(&self, sequence: PendingSequence, status: Option<Status>) -> SharedOutcome<T> {
        if status.as_ref().and_then(error::reason_of).as_deref() == Some(reason::SESSION_EXPIRED) {
            // The cluster has evicted the session. This was the first attempt in it.
            self.forget_session();
            return SharedOutcome::Unsent;
        }
        let earlier = match status {
            Some(status) if error::nothing_appended(&status) => Earlier::NotAppended,
            status => status
                .as_ref()
                .and_then(error::committed_index_of)
                .map_or(Earlier::MaybeAppended, Earlier::Committed),
        };
        SharedOutcome::Repeat { sequence, earlier }
    }
}

impl<T: Shareable> Drop for Sender<T> {
    fn drop(&mut self) {
        if self.is_counted {
            let batches = Arc::clone(&self.batches);
            self.leave(&mut batches.lock());
            self.give_back();
        }
    }
}

/// The number of messages that may be in progress, including the next message.
fn messages_max<T: Shareable>(state: &State<T>) -> usize {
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
            let state = State::<bytes::Bytes> {
                round_trip: Duration::from_millis(milliseconds),
                ..State::default()
            };
            assert_eq!(messages_max(&state), expected, "{milliseconds} ms");
        }
    }
}
