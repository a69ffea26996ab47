//! The service `ResultLog`: hashes of the results of the state machine, for clients that compare replicas.

use raftlog_proto::v1::result_log_server::ResultLog;
use raftlog_proto::v1::{GetResultHashesRequest, GetResultHashesResponse};
use raftlog_raft::ids::{ClusterId, OperationIndex};
use raftlog_replicator_executors::ResultHashes;
use tonic::{Request, Response, Status};

use crate::runtime::handle::Handle;

/// See [`ResultLog`].
pub(in crate::runtime) struct ResultLogService {
    handle: Handle,
    hashes: ResultHashes,
}

impl ResultLogService {
    pub(in crate::runtime) fn new(handle: Handle, hashes: ResultHashes) -> Self {
        Self { handle, hashes }
    }
}

#[tonic::async_trait]
impl ResultLog for ResultLogService {
    async fn get_result_hashes(
        &self,
        request: Request<GetResultHashesRequest>,
    ) -> Result<Response<GetResultHashesResponse>, Status> {
        let status = self.handle.status();
        let known = self
            .hashes
            .known(status.cluster, OperationIndex(request.into_inner().from_index));
        Ok(Response::new(GetResultHashesResponse {
            cluster_id: status.cluster.map_or(0, ClusterId::get),
            node: status.node,
            results_may_differ: known.may_differ,
            results: known.results,
            executed_index: status.executed.index.0,
        }))
    }
}
