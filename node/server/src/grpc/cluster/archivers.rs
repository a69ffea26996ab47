//! Notes the callers of `ExportConsumers`, and rejects an [archiver](raftlog_model::archiver) that lacks the cluster's level.

use raftlog_access::CallerIdentity;
use raftlog_core::NodeInput;
use raftlog_net::listener::CallerConnection;
use raftlog_process::clock;
use raftlog_proto::{error, reason, v1};
use raftlog_replicate_log::archivers;
use raftlog_storage::archived;
use tonic::{Code, Request, Status};

use super::ClusterService;

impl ClusterService {
    /// Notes the call, and rejects it if the archiver lacks the committed feature level.
    pub(super) async fn admit_archiver(
        &self,
        request: &Request<v1::ExportConsumersRequest>,
    ) -> Result<(), Status> {
        let identity = request.extensions().get().unwrap_or(&CallerIdentity::Anonymous);
        let address = CallerConnection::of(request.extensions()).and_then(CallerConnection::address);
        let place = address.map_or_default(|it| format!(" at {}", it.ip()));
        let name = format!("{identity}{place}, which calls node {}", self.config.node);
        let call = archivers::new_call(clock::now(), request.get_ref().feature_level_max, &name);
        self.core.input(NodeInput::ArchiverCalled(call.clone())).await;
        let directory = self.config.data_dir.clone();
        let archive = request.get_ref().archive.clone();
        // A failure must not stop backups. The node knows of the call until it stops, and the next call tries again.
        let _ = tokio::task::spawn_blocking(move || archived::remember(&directory, &archive)).await;
        let level = self.core.status().await.feature_level;
        if let Some(level) = level.filter(|level| call.lacks(*level)) {
            let message = archivers::rejection_message(&call, level);
            return Err(error::status(
                Code::FailedPrecondition,
                reason::FEATURE_UNAVAILABLE,
                message,
            ));
        }
        Ok(())
    }
}
