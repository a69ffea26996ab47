//! Asks this node's replicator for the hashes of operations that the node's log no longer has. The core needs them to tell a retry from
//! a reused sequence.

use std::collections::HashMap;
use std::time::Duration;

use raftlog_core::{NodeInput, RequestId};
use raftlog_model::ids::OperationIndex;
use raftlog_proto::HASHED_OPERATIONS_MAX;
use raftlog_proto::v1::HashOperationsRequest;
use raftlog_proto::v1::replicator_client::ReplicatorClient;
use tokio::sync::{mpsc, watch};
use tonic::transport::Channel;

use crate::handle::NodeCoreHandle;
use crate::telemetry::metrics::NodeMetrics;

/// Maximum number of queued requests: more than the core lets wait.
const REQUESTS_MAX: usize = 8_192;
/// Submissions do not wait longer for a replicator that hangs. They then get their response without a comparison.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

/// The connection to the replicator, while the stream to it is open.
pub(crate) type OptionalReplicatorClient = Option<ReplicatorClient<Channel>>;

/// A proposal, and the operation whose sequence it repeats.
type OperationHashRequest = (RequestId, OperationIndex);

/// Takes the core's requests for hashes.
pub(crate) struct OperationHashClient {
    requests: mpsc::Sender<OperationHashRequest>,
}

impl OperationHashClient {
    /// Starts a task that passes the responses to the core, and ends when this is dropped.
    pub(crate) fn start(
        core: NodeCoreHandle,
        replicator: watch::Receiver<OptionalReplicatorClient>,
        metrics: NodeMetrics,
    ) -> Self {
        let (requests, queue) = mpsc::channel(REQUESTS_MAX);
        tokio::spawn(serve_requests(queue, core, replicator, metrics));
        Self { requests }
    }

    /// Queues a request; false if there is no space.
    pub(crate) fn request(&self, id: RequestId, index: OperationIndex) -> bool {
        self.requests.try_send((id, index)).is_ok()
    }
}

async fn serve_requests(
    mut queue: mpsc::Receiver<OperationHashRequest>,
    core: NodeCoreHandle,
    replicator: watch::Receiver<OptionalReplicatorClient>,
    metrics: NodeMetrics,
) {
    let mut requests = Vec::new();
    while queue.recv_many(&mut requests, HASHED_OPERATIONS_MAX).await > 0 {
        let client = replicator.borrow().clone();
        let hashes = hashes(client, &core, &requests).await;
        if hashes.is_none() {
            // The queued requests have waited for the unresponsive replicator too, so their responses have no hash either.
            requests.extend(std::iter::from_fn(|| queue.try_recv().ok()));
        }
        for (id, index) in requests.drain(..) {
            let hash = hashes.as_ref().and_then(|hashes| hashes.get(&index.0)).copied();
            metrics.history_lookups.inc();
            metrics.history_misses.inc_by(hash.is_none().into());
            core.input(NodeInput::OperationHashed { id, hash }).await;
        }
    }
}

/// The hashes by index. `None` if the replicator does not respond.
async fn hashes(
    client: OptionalReplicatorClient,
    core: &NodeCoreHandle,
    requests: &[OperationHashRequest],
) -> Option<HashMap<u64, u64>> {
    let request = HashOperationsRequest {
        cluster_id: core.published().cluster_id?.get(),
        indexes: requests.iter().map(|(_, index)| index.0).collect(),
    };
    let mut client = client?;
    let response = tokio::time::timeout(RESPONSE_TIMEOUT, client.hash_operations(request)).await;
    Some(response.ok()?.ok()?.into_inner().hashes)
}
