//! Applies the [gate](raftlog_application::feature_gate) to the callers of `ExportConsumers`.

use raftlog_access::CallerIdentity;
use raftlog_application::feature_gate::ArchiverVersion;
use raftlog_core::NodeInput;
use raftlog_net::listener::CallerConnection;
use raftlog_process::clock;
use raftlog_proto::{error, reason, v1};
use raftlog_replicate_log::archivers::{self, OLD_ARCHIVER_REJECTION};
use tonic::{Code, Request, Status};

use super::ClusterService;

impl ClusterService {
    /// Notes the call, and rejects it if the archiver is too old for the features that the cluster has used.
    pub(super) async fn admit_archiver(
        &self,
        request: &Request<v1::ExportConsumersRequest>,
    ) -> Result<(), Status> {
        let identity = request.extensions().get().unwrap_or(&CallerIdentity::Anonymous);
        let address = CallerConnection::of(request.extensions()).and_then(CallerConnection::address);
        let place = address.map(|it| format!(" at {}", it.ip())).unwrap_or_default();
        let name = format!("{identity}{place}, which calls node {}", self.config.node);
        let call = archivers::new_call(clock::now(), request.get_ref().feature_level_max, &name);
        let version = call.version;
        self.core.input(NodeInput::ArchiverCalled(call)).await;
        if version == ArchiverVersion::Old && self.core.status().await.rejects_old_archivers {
            return Err(error::status(
                Code::FailedPrecondition,
                reason::FEATURE_UNAVAILABLE,
                OLD_ARCHIVER_REJECTION,
            ));
        }
        Ok(())
    }
}
