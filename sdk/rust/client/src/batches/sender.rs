//! The tasks that send shared messages and distribute their answers.

use std::{
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};

use raftlog_proto::v1::{SubmitManyRequest, SubmitManyResponse};
use tonic::{Code, Request};

use super::{Answer, Caller, PendingSequence, SharedSession, State};
use crate::{
    client::{Client, Committed, operations},
    connection::Connection,
    endpoint::Endpoint,
    error::Class,
    retry::Failure,
    session::Sequences,
};

/// Maximum number of messages in progress.
const MESSAGES_MAX: usize = 4;
/// Beyond this number, only full messages are sent: each message costs every member an fsync.
const PARTIAL_MESSAGES_MAX: usize = 2;
/// That limit ends at this round trip, as between regions: waiting for an earlier message would cost far more than an fsync.
const LONG_ROUND_TRIP: Duration = Duration::from_millis(25);
/// A message waits for at most this many turns of the runtime's other tasks.
const GATHERING_TURNS_MAX: usize = 16;
/// Time limit for opening the session.
const OPEN_MAX: Duration = Duration::from_secs(1);
/// If the session cannot be opened, submissions are sent by themselves for this time.
const UNOPENED_FOR: Duration = Duration::from_secs(2);
/// A server that does not support shared messages is asked again after this time: it may have been upgraded.
const UNSUPPORTED_FOR: Duration = Duration::from_mins(1);

/// The task of a message. If its runtime ends, submissions do not wait for it.
pub(super) struct Sender {
    client: Client,
    is_gathering: bool,
    is_counted: bool,
}

impl Sender {
    /// The task for another message, if that is needed and allowed. Start it after releasing the state.
    pub(super) fn if_needed(client: &Client, state: &mut State) -> Option<Self> {
        if state.is_gathering || state.senders >= messages_max(state) || state.queue.next_message_len() == 0 {
            return None;
        }
        state.is_gathering = true;
        state.senders += 1;
        Some(Self {
            client: client.clone(),
            is_gathering: true,
            is_counted: true,
        })
    }

    pub(super) fn start(self) {
        tokio::spawn(self.run());
    }

    async fn run(mut self) {
        let client = self.client.clone();
        gather(&client).await;
        if let Some(session) = session(&client).await {
            let target = client.target();
            if let Ok(channel) = client.connect(&target, client.options().timeout).await {
                let message = take(&client, &session);
                self.hand_over(Self::stop_gathering);
                send(&client, message, (&target, channel)).await;
            } else {
                client.targets().failed(&target);
                give_back(&client);
            }
        } else {
            give_back(&client);
        }
        self.hand_over(Self::leave);
    }

    /// Makes room for another task, and starts it if submissions wait.
    fn hand_over(&mut self, make_room: fn(&mut Self, &mut State)) {
        let client = self.client.clone();
        let mut state = client.batches().lock();
        make_room(self, &mut state);
        let next = Self::if_needed(&client, &mut state);
        drop(state);
        if let Some(next) = next {
            next.start();
        }
    }

    fn stop_gathering(&mut self, state: &mut State) {
        state.is_gathering &= !std::mem::take(&mut self.is_gathering);
    }

    fn leave(&mut self, state: &mut State) {
        self.stop_gathering(state);
        state.senders -= usize::from(std::mem::take(&mut self.is_counted));
    }
}

impl Drop for Sender {
    fn drop(&mut self) {
        if self.is_counted {
            let client = self.client.clone();
            self.leave(&mut client.batches().lock());
            give_back(&client);
        }
    }
}

/// The number of messages that may be in progress, including the next message.
fn messages_max(state: &State) -> usize {
    if state.queue.fills_message() || state.round_trip >= LONG_ROUND_TRIP {
        MESSAGES_MAX
    } else {
        PARTIAL_MESSAGES_MAX
    }
}

/// Lets other tasks run for as long as they add submissions: the callers that an answer has woken share the next message.
async fn gather(client: &Client) {
    let waiting = || client.batches().lock().queue.next_message_len();
    for _ in 0..GATHERING_TURNS_MAX {
        let before = waiting();
        tokio::task::yield_now().await;
        if waiting() == before {
            return;
        }
    }
}

/// The callers that wait submit their operations by themselves.
fn give_back(client: &Client) {
    let callers = client.batches().lock().queue.give_back();
    for caller in callers {
        // The caller may have given up.
        let _ = caller.send(Answer::Unsent);
    }
}

/// The shared session, which is opened for the first message.
async fn session(client: &Client) -> Option<Arc<SharedSession>> {
    let batches = client.batches();
    if let Some(session) = batches.lock().session.clone() {
        return Some(session);
    }
    let opened = tokio::time::timeout(OPEN_MAX, client.open_session()).await;
    let Ok(Ok(opened)) = opened else {
        batches.lock().alone_until = Some(Instant::now() + UNOPENED_FOR);
        return None;
    };
    let session = Arc::new(SharedSession {
        client_id: opened.client_id().to_owned(),
        sequences: Mutex::new(Sequences::new(1)),
    });
    batches.lock().session = Some(Arc::clone(&session));
    Some(session)
}

/// The sequences in a message, and their callers.
type Batch = Vec<(PendingSequence, Caller)>;

/// Takes the submissions for a message.
fn take(client: &Client, session: &Arc<SharedSession>) -> (SubmitManyRequest, Batch) {
    let (taken, acknowledged_through) = {
        let (mut state, mut sequences) = (client.batches().lock(), session.sequences());
        if sequences.room() == 0 {
            // A submission without an answer holds up all later sequences.
            state.session = None;
        }
        (
            state.queue.take(&mut sequences, Caller::is_closed),
            sequences.acknowledged_through(),
        )
    };
    let sequences = taken.iter().map(|taken| taken.sequence).collect();
    let parts = taken.into_iter().map(|taken| {
        let sequence = PendingSequence {
            session: Arc::clone(session),
            sequence: taken.sequence,
        };
        (taken.operation, (sequence, taken.caller))
    });
    let (operations, batch) = parts.unzip();
    let client_id = session.client_id.clone();
    (
        SubmitManyRequest {
            client_id,
            acknowledged_through,
            operations,
            sequences,
        },
        batch,
    )
}

async fn send(client: &Client, (message, batch): (SubmitManyRequest, Batch), to: (&Endpoint, Connection)) {
    if batch.is_empty() {
        return;
    }
    match call(client, to, message).await {
        Ok(response) => distribute(client, batch, &response),
        Err(maybe_appended) => {
            for (sequence, caller) in batch {
                // The caller may have given up.
                let _ = caller.send(Answer::Repeat {
                    sequence,
                    maybe_appended,
                });
            }
        }
    }
}

/// Sends a message. The error tells whether its operations may have been appended.
async fn call(
    client: &Client,
    (target, channel): (&Endpoint, Connection),
    message: SubmitManyRequest,
) -> Result<SubmitManyResponse, bool> {
    let timeout = client.options().timeout;
    let mut request = Request::new(message);
    request.set_timeout(timeout);
    let identity = channel.identity().clone();
    let sent = Instant::now();
    let answer = tokio::time::timeout(timeout, operations(channel).submit_many(request)).await;
    let status = match answer {
        Ok(Ok(response)) => {
            client.batches().lock().round_trip = sent.elapsed();
            let response = response.into_inner();
            client.consider_leader(target, &response.leader_address);
            return Ok(response);
        }
        Ok(Err(status)) if status.code() == Code::Unimplemented => {
            client.batches().lock().alone_until = Some(Instant::now() + UNSUPPORTED_FOR);
            return Err(false);
        }
        Ok(Err(status)) => status,
        Err(_) => {
            client.targets().failed(target);
            return Err(true);
        }
    };
    let failed = client.attempt_failed_as(&identity, target, &status);
    client.targets().failed(target);
    Err(matches!(
        failed.failure,
        Failure::Unanswered | Failure::Answered(Class::Unknown { .. })
    ))
}

/// Gives each caller its answer.
fn distribute(client: &Client, batch: Batch, response: &SubmitManyResponse) {
    let sequences = response.sequences.iter().copied();
    let mut indexes: Vec<(u64, u64)> = sequences.zip(response.indexes.iter().copied()).collect();
    indexes.sort_unstable();
    for (sequence, caller) in batch {
        let found = indexes.binary_search_by_key(&sequence.sequence, |&(sequence, _)| sequence);
        let answer = match found.ok().and_then(|at| indexes.get(at)) {
            Some(&(_, index)) => Answer::Committed(Committed {
                index,
                term: response.term,
                leader_node: response.leader_node,
                leader_address: response.leader_address.clone(),
                result: None,
            }),
            None => refused(client, sequence, response),
        };
        // The caller may have given up.
        let _ = caller.send(answer);
    }
}

/// The caller submits a refused operation again, with the usual retries and errors.
fn refused(client: &Client, sequence: PendingSequence, response: &SubmitManyResponse) -> Answer {
    let mut all = response.refused.iter();
    let refused = all.find(|refused| refused.sequence == sequence.sequence);
    let status = refused.map(|refused| {
        let code = Code::from_i32(refused.code);
        tonic::Status::with_details(code, refused.message.clone(), refused.details.clone())
    });
    let reason = status.as_ref().and_then(raftlog_proto::error::reason_of);
    if reason.as_deref() == Some(raftlog_proto::reason::SESSION_EXPIRED) {
        // The cluster has evicted the session. This was the first attempt in it.
        client.batches().forget_session();
        return Answer::Unsent;
    }
    let maybe_appended = status.is_none_or(|status| !raftlog_proto::error::nothing_appended(&status));
    Answer::Repeat {
        sequence,
        maybe_appended,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partial_messages_wait_only_for_short_round_trips() {
        for (milliseconds, expected) in [(0, 2), (4, 2), (87, 4)] {
            let state = State {
                round_trip: Duration::from_millis(milliseconds),
                ..State::default()
            };
            assert_eq!(messages_max(&state), expected, "{milliseconds} ms");
        }
    }
}
