//! Asks the replicators of other members. This replicator has neither their addresses nor credentials, so its node asks for it. The request
//! goes out on the node's stream, and the node brings the answer with the call `DeliverHistory`.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use raftlog_proto::v1::replicate_log_response::Message;
use raftlog_proto::v1::{HistoryAnswer, HistoryQuestion, HistoryRequest, ReplicateLogResponse};
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::time::timeout;

/// Maximum number of requests at a time.
const REQUESTS_MAX: usize = 8;
/// Maximum time for an answer. It is longer than the node needs to ask first the member that answered last, and then the others.
const ANSWER_MAX: Duration = Duration::from_secs(8);

type ToNode = mpsc::Sender<Result<ReplicateLogResponse, tonic::Status>>;

#[derive(Debug)]
pub(super) struct Members {
    state: Mutex<State>,
    slots: Semaphore,
}

#[derive(Debug, Default)]
struct State {
    node: Option<ToNode>,
    /// The requests that wait, by ID. The IDs are random, so that an answer that is meant for an earlier process matches none.
    waiting: HashMap<u64, oneshot::Sender<HistoryAnswer>>,
}

impl Members {
    pub(super) fn new() -> Self {
        Self {
            state: Mutex::default(),
            slots: Semaphore::new(REQUESTS_MAX),
        }
    }

    /// Takes the node's current stream. The requests on the previous one fail.
    pub(super) fn connect(&self, node: Option<ToNode>) {
        *self.state() = State {
            node,
            waiting: HashMap::new(),
        };
    }

    /// `None` if the node does not answer.
    pub(super) async fn ask(&self, question: HistoryQuestion) -> Option<HistoryAnswer> {
        let _slot = self.slots.acquire().await.ok()?;
        let id = rand::random();
        let (answer, answered) = oneshot::channel();
        let request = HistoryRequest {
            id,
            question: Some(question),
        };
        {
            let mut state = self.state();
            let message = Some(Message::History(request));
            let node = state.node.as_ref()?;
            node.try_send(Ok(ReplicateLogResponse { message })).ok()?;
            // Forget the requests that have timed out or were abandoned.
            state.waiting.retain(|_, answer| !answer.is_closed());
            state.waiting.insert(id, answer);
        }
        timeout(ANSWER_MAX, answered).await.ok()?.ok()
    }

    pub(super) fn deliver(&self, id: u64, answer: HistoryAnswer) {
        if let Some(waiting) = self.state().waiting.remove(&id) {
            // The read may have been given up.
            let _ = waiting.send(answer);
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
