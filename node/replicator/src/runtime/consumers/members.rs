//! Queries the replicators of other members. This replicator has neither their addresses nor credentials, so its node acts as a proxy. The
//! request goes out on the node's stream, and the node returns the response with the call `DeliverHistory`.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use raftlog_proto::v1::replicate_log_response::Message;
use raftlog_proto::v1::{HistoryAnswer, HistoryQuestion, HistoryRequest, ReplicateLogResponse};
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::time::timeout;

/// Maximum number of requests at a time.
const REQUESTS_MAX: usize = 8;
/// Maximum time for a response. It is longer than the node needs to query first the member that responded last, and then the others.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(8);

type NodeMessageSender = mpsc::Sender<Result<ReplicateLogResponse, tonic::Status>>;

#[derive(Debug)]
pub(super) struct PeerLogQueryClient {
    state: Mutex<PeerLogQueryState>,
    slots: Semaphore,
}

#[derive(Debug, Default)]
struct PeerLogQueryState {
    node: Option<NodeMessageSender>,
    /// The requests that wait, by ID. The IDs are random, so that a response that is meant for an earlier process matches none.
    waiting: HashMap<u64, oneshot::Sender<HistoryAnswer>>,
}

impl PeerLogQueryClient {
    pub(super) fn new() -> Self {
        Self {
            state: Mutex::default(),
            slots: Semaphore::new(REQUESTS_MAX),
        }
    }

    /// Takes the node's current stream. The requests on the previous one fail.
    pub(super) fn connect(&self, node: Option<NodeMessageSender>) {
        *self.state() = PeerLogQueryState {
            node,
            waiting: HashMap::new(),
        };
    }

    /// `None` if the node does not respond.
    pub(super) async fn query(&self, question: HistoryQuestion) -> Option<HistoryAnswer> {
        let _slot = self.slots.acquire().await.ok()?;
        let id = rand::random();
        let (response, answered) = oneshot::channel();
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
            state.waiting.retain(|_, response| !response.is_closed());
            state.waiting.insert(id, response);
        }
        timeout(RESPONSE_TIMEOUT, answered).await.ok()?.ok()
    }

    pub(super) fn deliver(&self, id: u64, response: HistoryAnswer) {
        if let Some(waiting) = self.state().waiting.remove(&id) {
            // The read may have been abandoned.
            let _ = waiting.send(response);
        }
    }

    fn state(&self) -> MutexGuard<'_, PeerLogQueryState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
