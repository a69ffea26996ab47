//! A server that only responds, to measure the cost of a gRPC call itself.

use std::{future::Future, io, pin::Pin};

use raftlog_proto::{
    MESSAGE_BYTES_MAX,
    v1::{
        GetStatusRequest, GetStatusResponse, OpenSessionRequest, OpenSessionResponse, QueryRequest,
        QueryResponse, SubmitClientRequestRequest, SubmitClientRequestResponse, SubmitStreamRequest,
        SubmitStreamResponse,
        operations_server::{Operations, OperationsServer},
    },
};
use tokio::net::TcpListener;
use tokio_stream::{Stream, wrappers::TcpListenerStream};
use tonic::{Request, Response, Status, Streaming};

/// Flow control windows as in nodes: the longest operation arrives without waiting for a window update.
const STREAM_WINDOW_BYTES: u32 = 4 << 20;
const CONNECTION_WINDOW_BYTES: u32 = 8 << 20;

/// Responds to every `SubmitClientRequest` at once, until `stop` completes.
pub(crate) async fn serve(listener: TcpListener, stop: impl Future<Output = ()>) -> io::Result<()> {
    let service = OperationsServer::new(EchoService).max_decoding_message_size(MESSAGE_BYTES_MAX);
    let server = raftlog_proto::http2::server()
        .tcp_nodelay(true)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .add_service(service);
    let incoming = TcpListenerStream::new(listener);
    let ended = server.serve_with_incoming_shutdown(incoming, stop).await;
    ended.map_err(io::Error::other)
}

/// Acknowledges every operation at once, with the response of a node.
struct EchoService;

#[tonic::async_trait]
impl Operations for EchoService {
    type SubmitStreamStream = Pin<Box<dyn Stream<Item = Result<SubmitStreamResponse, Status>> + Send>>;

    async fn submit_client_request(
        &self,
        _: Request<SubmitClientRequestRequest>,
    ) -> Result<Response<SubmitClientRequestResponse>, Status> {
        Ok(Response::new(SubmitClientRequestResponse {
            leader_address: "127.0.0.1:5001".to_owned(),
            ..Default::default()
        }))
    }

    async fn submit_stream(
        &self,
        _: Request<Streaming<SubmitStreamRequest>>,
    ) -> Result<Response<Self::SubmitStreamStream>, Status> {
        Err(not_served())
    }

    async fn open_session(
        &self,
        _: Request<OpenSessionRequest>,
    ) -> Result<Response<OpenSessionResponse>, Status> {
        Err(not_served())
    }

    async fn query(&self, _: Request<QueryRequest>) -> Result<Response<QueryResponse>, Status> {
        Err(not_served())
    }

    async fn get_status(&self, _: Request<GetStatusRequest>) -> Result<Response<GetStatusResponse>, Status> {
        Err(not_served())
    }
}

fn not_served() -> Status {
    Status::unimplemented("this server only answers SubmitClientRequest")
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use tokio::sync::oneshot;

    use super::*;
    use crate::{LoadTestConnection as _, LoadTestUnaryClient};

    #[tokio::test]
    async fn echo_answers_the_longest_operation_and_stops() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let (stop, stopped) = oneshot::channel::<()>();
        let server = tokio::spawn(serve(listener, async { drop(stopped.await) }));
        let bare = LoadTestUnaryClient::connect(address).await.unwrap();
        bare.write(Bytes::from(vec![0; raftlog_proto::OPERATION_BYTES_MAX]))
            .await
            .unwrap();
        drop((bare, stop));
        server.await.unwrap().unwrap();
    }
}
