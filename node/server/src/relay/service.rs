//! The gRPC service `OperationLog` of a node.

use std::convert::Infallible;
use std::sync::Arc;
use std::task::{Context, Poll};

use raftlog_access::ReadAuthorizer;
use raftlog_net::listener::CallerConnection;
use raftlog_net::streams::grpc::{PlaceholderStream, attach_body, respond};
use raftlog_net::streams::{StreamSlot, StreamSlotKind};
use raftlog_proto::v1::operation_log_server::{OperationLog, OperationLogServer, SERVICE_NAME};
use raftlog_proto::v1::{
    GetLogStatusRequest, GetLogStatusResponse, ListSubjectsRequest, ListSubjectsResponse, ReadManyRequest,
    ReadManyResponse, ReadRequest, ReadResponse, WatchRequest, WatchResponse,
};
use raftlog_proto::{READ_MANY_REQUEST_BYTES_MAX, error, reason};
use tonic::body::Body;
use tonic::codec::CompressionEncoding::Gzip;
use tonic::codegen::{BoxFuture, Service, http};
use tonic::server::NamedService;
use tonic::{Code, Request, Response, Status};

use super::LogReadRelay;
use crate::grpc::{callers, forward};

/// The generated server, with the bodies that the replicator has encoded.
#[derive(Clone)]
pub(crate) struct ReadRelayServer(OperationLogServer<LogReadRelay>);

impl ReadRelayServer {
    pub(crate) fn new(relay: LogReadRelay) -> Self {
        let server = OperationLogServer::new(relay).accept_compressed(Gzip);
        // The longest valid request of the other methods has about 17 KiB.
        Self(server.max_decoding_message_size(READ_MANY_REQUEST_BYTES_MAX))
    }
}

impl NamedService for ReadRelayServer {
    const NAME: &'static str = SERVICE_NAME;
}

impl Service<http::Request<Body>> for ReadRelayServer {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<Self::Response, Infallible>;

    /// The generated server is always ready.
    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        if let Err(rejected) = admit(&request) {
            return Box::pin(async move { Ok(rejected.into_http()) });
        }
        let answering = self.0.call(request);
        Box::pin(async move { answering.await.map(attach_body) })
    }
}

fn admit(request: &http::Request<Body>) -> Result<(), Status> {
    // A forwarded request may use the connections that are reserved for members, and their TLS mode.
    if forward::is_from_node(request.headers()) {
        let message = "nodes do not forward reads: remove the metadata raftlog-forwarded-by";
        return Err(error::status(
            Code::InvalidArgument,
            reason::INVALID_REQUEST,
            message,
        ));
    }
    callers::admit_connection(request.extensions(), request.headers())
}

impl LogReadRelay {
    fn slot_of<M>(&self, kind: StreamSlotKind, request: &Request<M>) -> Result<Arc<StreamSlot>, Status> {
        let address = CallerConnection::of(request.extensions()).and_then(CallerConnection::address);
        self.slot(
            kind,
            address,
            ReadAuthorizer::of(request.extensions()).fairness_key(address),
        )
    }
}

fn timeout<M>(request: &Request<M>) -> Option<&http::HeaderValue> {
    request.metadata().as_ref().get("grpc-timeout")
}

#[tonic::async_trait]
impl OperationLog for LogReadRelay {
    type WatchStream = PlaceholderStream<WatchResponse>;
    type ReadStream = PlaceholderStream<ReadResponse>;

    async fn watch(&self, mut request: Request<WatchRequest>) -> Result<Response<Self::WatchStream>, Status> {
        let client = ReadAuthorizer::of(request.extensions());
        let given = request.get_mut();
        client.narrow_reserved(&given.subjects, &mut given.subject_prefixes);
        let watch = request.get_ref();
        let visibility = client.check(&watch.subjects, &watch.subject_prefixes)?;
        let slot = self.slot_of(StreamSlotKind::of_watch(watch), &request)?;
        let body = self
            .stream("Watch", visibility, &slot, watch, timeout(&request))
            .await?;
        Ok(respond(tokio_stream::empty(), body))
    }

    async fn read(&self, mut request: Request<ReadRequest>) -> Result<Response<Self::ReadStream>, Status> {
        let reader = ReadAuthorizer::of(request.extensions());
        let visibility = reader.check_read(request.get_mut())?;
        let slot = self.slot_of(StreamSlotKind::of_read(request.get_ref()), &request)?;
        let body = self
            .read_body(visibility, &slot, request.get_ref(), timeout(&request))
            .await
            .map_err(|failure| reader.explain(visibility, failure))?;
        Ok(respond(tokio_stream::empty(), body))
    }

    async fn read_many(
        &self,
        request: Request<ReadManyRequest>,
    ) -> Result<Response<ReadManyResponse>, Status> {
        let client = ReadAuthorizer::of(request.extensions());
        let slot = self.slot_of(StreamSlotKind::Finite, &request)?;
        let body = self
            .read_many_body(&client, slot, request.into_inner().reads)
            .await?;
        Ok(respond(ReadManyResponse::default(), body))
    }

    async fn list_subjects(
        &self,
        request: Request<ListSubjectsRequest>,
    ) -> Result<Response<ListSubjectsResponse>, Status> {
        let visibility = ReadAuthorizer::of(request.extensions()).check_list(request.get_ref())?;
        let slot = self.slot_of(StreamSlotKind::Finite, &request)?;
        let body = self
            .stream(
                "ListSubjects",
                visibility,
                &slot,
                request.get_ref(),
                timeout(&request),
            )
            .await?;
        Ok(respond(ListSubjectsResponse::default(), body))
    }

    async fn get_log_status(
        &self,
        request: Request<GetLogStatusRequest>,
    ) -> Result<Response<GetLogStatusResponse>, Status> {
        let visibility = ReadAuthorizer::of(request.extensions()).visibility();
        self.log_status(visibility, *request.get_ref(), timeout(&request))
            .await
            .map(Response::new)
    }
}
