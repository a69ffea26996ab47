//! Asks this node's replicator for the hashes of operations that the node's log no longer has. The core needs them to tell a retry from
//! a reused sequence.

use std::collections::HashMap;
use std::time::Duration;

use raftlog_core::{Input, RequestId};
use raftlog_proto::HASHED_OPERATIONS_MAX;
use raftlog_proto::v1::HashOperationsRequest;
use raftlog_proto::v1::replicator_client::ReplicatorClient;
use raftlog_raft::ids::OperationIndex;
use raftlog_replicate_log::ACCEPTS_UNTRACED_HASHES;
use tokio::sync::{mpsc, watch};
use tonic::transport::Channel;

use crate::handle::Handle;
use crate::telemetry::metrics::Metrics;

/// Maximum number of queued questions: more than the core lets wait.
const QUESTIONS_MAX: usize = 8_192;
/// Submissions do not wait longer for a replicator that hangs. They are then answered without a comparison.
const ANSWER_MAX: Duration = Duration::from_secs(1);

/// The connection to the replicator, while the stream to it is open.
pub(crate) type Connected = Option<ReplicatorClient<Channel>>;

/// A proposal, and the operation whose sequence it repeats.
type Question = (RequestId, OperationIndex);

/// Takes the questions of the core.
pub(crate) struct History {
    questions: mpsc::Sender<Question>,
}

impl History {
    /// Starts a task that passes the answers to the core, and ends when this is dropped.
    pub(crate) fn start(core: Handle, replicator: watch::Receiver<Connected>, metrics: Metrics) -> Self {
        let (questions, queue) = mpsc::channel(QUESTIONS_MAX);
        tokio::spawn(answer(queue, core, replicator, metrics));
        Self { questions }
    }

    /// Queues a question; false if there is no space.
    pub(crate) fn ask(&self, id: RequestId, index: OperationIndex) -> bool {
        self.questions.try_send((id, index)).is_ok()
    }
}

async fn answer(
    mut queue: mpsc::Receiver<Question>,
    core: Handle,
    replicator: watch::Receiver<Connected>,
    metrics: Metrics,
) {
    let mut questions = Vec::new();
    while queue.recv_many(&mut questions, HASHED_OPERATIONS_MAX).await > 0 {
        let client = replicator.borrow().clone();
        let hashes = hashes(client, &core, &questions).await;
        if hashes.is_none() {
            // The queued questions have waited for the silent replicator too, so they are answered without a hash as well.
            questions.extend(std::iter::from_fn(|| queue.try_recv().ok()));
        }
        for (id, index) in questions.drain(..) {
            let hash = hashes.as_ref().and_then(|hashes| hashes.get(&index.0)).copied();
            metrics.history_lookups.inc();
            metrics.history_misses.inc_by(hash.is_none().into());
            core.input(Input::OperationHashed { id, hash }).await;
        }
    }
}

/// The hashes by index. `None` if the replicator does not answer, or is of a version without the method.
async fn hashes(client: Connected, core: &Handle, questions: &[Question]) -> Option<HashMap<u64, u64>> {
    let mut request = tonic::Request::new(HashOperationsRequest {
        cluster_id: core.published().cluster_id?.get(),
        indexes: questions.iter().map(|(_, index)| index.0).collect(),
    });
    request.metadata_mut().insert(ACCEPTS_UNTRACED_HASHES, 1.into());
    let mut client = client?;
    let response = tokio::time::timeout(ANSWER_MAX, client.hash_operations(request)).await;
    Some(response.ok()?.ok()?.into_inner().hashes)
}
