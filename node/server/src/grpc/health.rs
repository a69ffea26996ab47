//! `grpc.health.v1`: the health of each port, as service "", and of each service, by its full name.

use raftlog_proto::v1::cluster_server::SERVICE_NAME as CLUSTER;
use raftlog_proto::v1::consumers_server::SERVICE_NAME as CONSUMERS;
use raftlog_proto::v1::erasures_server::SERVICE_NAME as ERASURES;
use raftlog_proto::v1::operation_log_server::SERVICE_NAME as OPERATION_LOG;
use raftlog_proto::v1::operations_server::SERVICE_NAME as OPERATIONS;
use raftlog_proto::v1::raft_server::SERVICE_NAME as RAFT;
use tonic_health::ServingStatus;
use tonic_health::server::HealthReporter;

use crate::handle::NodeCoreHandle;
use crate::lifecycle::ShutdownTokens;
use crate::telemetry::readiness::readiness;

/// The reporter of each port.
#[derive(Debug, Clone)]
pub(crate) struct GrpcHealthReporters {
    pub(crate) clients: HealthReporter,
    /// The same reporter as `clients` if one port serves both.
    pub(crate) peers: HealthReporter,
}

impl GrpcHealthReporters {
    /// Creates one reporter if one port serves clients and peers, and otherwise two.
    pub(crate) fn new(has_port_for_peers: bool) -> Self {
        let clients = HealthReporter::new();
        let peers = if has_port_for_peers {
            HealthReporter::new()
        } else {
            clients.clone()
        };
        Self { clients, peers }
    }

    /// Reports the readiness of the node as the health of its ports and of the services for clients. Raft and Cluster always serve, because a
    /// node becomes ready by their calls.
    pub(crate) async fn report(
        self,
        core: NodeCoreHandle,
        lifecycle: ShutdownTokens,
        replicator_name: String,
    ) {
        for service in [RAFT, CLUSTER] {
            self.peers
                .set_service_status(service, ServingStatus::Serving)
                .await;
        }
        let mut watch = core.watch();
        let mut last = None;
        loop {
            let stopping = lifecycle.is_stopping();
            let ready = readiness(&watch.borrow_and_update(), &replicator_name, stopping).is_ok;
            if last != Some(ready) {
                last = Some(ready);
                self.set_ready(ready).await;
            }
            tokio::select! {
                changed = watch.changed() => if changed.is_err() { return },
                () = lifecycle.stopping.cancelled(), if !stopping => {}
            }
        }
    }

    async fn set_ready(&self, ready: bool) {
        let status = if ready {
            ServingStatus::Serving
        } else {
            ServingStatus::NotServing
        };
        for (port, service) in [
            (&self.clients, ""),
            (&self.clients, OPERATIONS),
            (&self.clients, OPERATION_LOG),
            (&self.clients, CONSUMERS),
            (&self.clients, ERASURES),
            (&self.peers, ""),
        ] {
            port.set_service_status(service, status).await;
        }
    }
}
