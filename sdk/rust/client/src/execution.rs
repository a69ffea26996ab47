//! Calls for parked operations, and for an execution that has stopped.

use raftlog_proto::v1::{
    ControlExecutionRequest, ControlExecutionResponse, ListParkedRequest, ListParkedResponse,
    control_execution_request::Command,
};

use crate::{
    client::{Client, ClientCallSpec, RpcMutationTarget},
    error::Error,
};

impl Client {
    /// Returns a page of the operations that a replicator has parked.
    ///
    /// If an endpoint does not serve the gRPC service `Cluster`, the call goes to the peer address that the node reports.
    pub async fn list_parked(&self, request: ListParkedRequest) -> Result<ListParkedResponse, Error> {
        let call = ClientCallSpec {
            action: "list parked operations",
            timeout: self.options().timeout,
            writes: RpcMutationTarget::Nothing,
            repeatable: true,
        };
        let listing = self.call_cluster(call, request, |mut cluster, request| async move {
            cluster.list_parked(request).await
        });
        Ok(listing.await?.0)
    }

    /// Retries or drops parked operations, or continues an execution that has stopped, and returns once that is durable. It is rejected with
    /// `NOT_APPLICABLE` if the operation is not parked or does not fail, or if execution has not stopped.
    ///
    /// An attempt with an unknown outcome is not repeated: a second drop of a subject could remove operations that were parked meanwhile.
    pub async fn control_execution(
        &self,
        request: ControlExecutionRequest,
    ) -> Result<ControlExecutionResponse, Error> {
        let call = ClientCallSpec {
            action: match request.command {
                Some(Command::Retry(_)) => "retry parked operations",
                Some(Command::Drop(_)) => "drop parked operations",
                Some(Command::Skip(_)) => "skip the operation",
                Some(Command::Resume(_)) | None => "resume execution",
            },
            timeout: self.options().timeout,
            writes: RpcMutationTarget::Execution,
            repeatable: false,
        };
        let controlling = self.call_cluster(call, request, |mut cluster, request| async move {
            cluster.control_execution(request).await
        });
        Ok(controlling.await?.0)
    }
}
