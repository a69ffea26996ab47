//! The service `ResultLog`: hashes of the results of the state machine, for clients that compare replicas.
//!
//! A response can be large, so it needs a slot, and its connection gets it in pieces.

use std::sync::Arc;

use prost::Message as _;
use raftlog_executors::ApplyResultHashCache;
use raftlog_model::ids::{ClusterId, OperationIndex};
use raftlog_net::streams::grpc::{prefix, respond};
use raftlog_net::streams::{BackpressuredHttpBodyWriter, StreamSlotKind};
use raftlog_proto::v1::result_log_server::ResultLog;
use raftlog_proto::v1::{GetResultHashesRequest, GetResultHashesResponse};
use tonic::body::Body;
use tonic::{Request, Response, Status};

use crate::runtime::grpc::watchers::WatcherRegistry;
use crate::runtime::handle::ReplicatorCoreHandle;

/// See [`ResultLog`].
pub(in crate::runtime) struct ResultLogService {
    pub(super) handle: ReplicatorCoreHandle,
    pub(super) hashes: ApplyResultHashCache,
    pub(super) watchers: WatcherRegistry,
}

#[tonic::async_trait]
impl ResultLog for ResultLogService {
    async fn get_result_hashes(
        &self,
        request: Request<GetResultHashesRequest>,
    ) -> Result<Response<GetResultHashesResponse>, Status> {
        let slot = self.watchers.slot(StreamSlotKind::Results, None)?;
        let status = self.handle.status();
        let known = self
            .hashes
            .known(status.cluster, OperationIndex(request.into_inner().from_index));
        let response = GetResultHashesResponse {
            cluster_id: status.cluster.map_or(0, ClusterId::get),
            node: status.node,
            results_may_differ: known.may_differ,
            results: known.results,
            executed_index: status.executed.index.0,
        };
        let message = response.encode_to_vec();
        let (mut writer, body) = BackpressuredHttpBodyWriter::open(Some(Arc::clone(&slot)));
        // If the client has gone, writing does not wait.
        slot.spawn(async move {
            writer.write(&prefix(message.len())).await;
            writer.write(&message).await;
            writer.complete_with(&Status::ok(""));
        });
        Ok(respond(GetResultHashesResponse::default(), Body::new(body)))
    }
}
