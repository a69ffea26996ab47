//! The methods of the service Operations: for clients, on any node.

use raftlog_proto::v1::{self, operations_server::Operations};
use tonic::{Request, Response, Status, Streaming};

use crate::grpc::deadline;
use crate::grpc::operations::OperationsService;
use crate::grpc::shortcut::Streamed;
use crate::grpc::submit::stream::Outgoing;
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

    type SubmitStreamStream = Outgoing;

    async fn submit_stream(
        &self,
        request: Request<Streaming<v1::SubmitStreamRequest>>,
    ) -> Result<Response<Self::SubmitStreamStream>, Status> {
        self.log("SubmitStream");
        let origin = self.origin(&request)?;
        let messages = request.extensions().get().and_then(Streamed::take);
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
        if let Some(other) = self.members.requested(request.metadata()).await.transpose() {
            return self.answer(other.map(|status| v1::GetStatusResponse { status: Some(status) }));
        }
        let status = self.core.status().await;
        let status = wire::status_to_wire(
            &status,
            &self.core,
            &self.config,
            self.lifecycle.is_stopping(),
            &self.guard,
        );
        Ok(Response::new(v1::GetStatusResponse { status: Some(status) }))
    }
}
