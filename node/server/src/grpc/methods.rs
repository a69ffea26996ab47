//! The methods of the service Operations: for clients, on any node.

use raftlog_proto::v1::{self, operations_server::Operations};
use tonic::{Request, Response, Status, Streaming};

use crate::grpc::fast_path::AppendStreamRequestBody;
use crate::grpc::operations::OperationsService;
use crate::grpc::submit::stream::SubmitResponseStream;
use crate::grpc::{deadline, forward};
use crate::wire;

#[tonic::async_trait]
impl Operations for OperationsService {
    async fn submit_client_request(
        &self,
        request: Request<v1::SubmitClientRequestRequest>,
    ) -> Result<Response<v1::SubmitClientRequestResponse>, Status> {
        self.unary(request).await
    }

    async fn submit_many(
        &self,
        request: Request<v1::SubmitManyRequest>,
    ) -> Result<Response<v1::SubmitManyResponse>, Status> {
        self.unary(request).await
    }

    async fn append(
        &self,
        request: Request<v1::AppendRequest>,
    ) -> Result<Response<v1::AppendResponse>, Status> {
        self.unary(request).await
    }

    async fn open_session(
        &self,
        request: Request<v1::OpenSessionRequest>,
    ) -> Result<Response<v1::OpenSessionResponse>, Status> {
        self.unary(request).await
    }

    type SubmitStreamStream = SubmitResponseStream;

    async fn submit_stream(
        &self,
        request: Request<Streaming<v1::SubmitStreamRequest>>,
    ) -> Result<Response<Self::SubmitStreamStream>, Status> {
        self.log("SubmitStream");
        let origin = self.origin(&request)?;
        let messages = request.extensions().get().and_then(AppendStreamRequestBody::take);
        let responses = self
            .clone()
            .stream(messages.expect("the shortcut takes the body"), origin);
        Ok(Response::new(responses))
    }

    async fn query(&self, request: Request<v1::QueryRequest>) -> Result<Response<v1::QueryResponse>, Status> {
        self.log("Query");
        let timeout = deadline::of(request.metadata());
        self.timed_query(request.into_inner(), timeout)
            .await
            .map(Response::new)
    }

    async fn get_status(
        &self,
        request: Request<v1::GetStatusRequest>,
    ) -> Result<Response<v1::GetStatusResponse>, Status> {
        let other = self.members.requested(request.metadata()).await;
        let mut status = match other.inspect_err(|status| self.metrics.rejected(status))? {
            Some(other) => other,
            None => wire::status_to_wire(
                &*self.core.status().await,
                &self.core,
                &self.config,
                self.lifecycle.is_stopping(),
                &self.guard,
            ),
        };
        // A node that asks on behalf of its client gets the whole status, and hides the parts about operations itself.
        // While members may use plaintext, anybody can claim to be one. A port for them alone may be protected in other ways.
        let is_on_peer_port =
            self.config.peer_listen.is_none() || request.extensions().get::<forward::OnPeerPort>().is_some();
        let is_for_node = is_on_peer_port && forward::is_from_node(request.metadata().as_ref());
        if !is_for_node {
            let redaction = self.guard.redaction_for(request.extensions().get());
            redaction.apply_to_node(&mut status);
        }
        Ok(Response::new(v1::GetStatusResponse { status: Some(status) }))
    }
}
