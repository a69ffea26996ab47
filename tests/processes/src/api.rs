//! gRPC calls with the generated clients, without retries, so that a test sees each response of the server.

use std::time::Duration;

use bytes::Bytes;
use raftlog_model::feature::FeatureLevel;
use raftlog_proto::error::reason_of;
use raftlog_proto::v1::operation_log_client::OperationLogClient;
use raftlog_proto::v1::operations_client::OperationsClient;
use raftlog_proto::v1::{
    ExportConsumersRequest, GetLogStatusRequest, GetStatusRequest, NodeStatus, QueryRequest, QueryResponse,
    ReadRequest, SubmitClientRequestRequest, SubmitClientRequestResponse,
};
use raftlog_proto::{MESSAGE_BYTES_MAX, reason};
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Status};

use crate::address::ServiceAddress;
use crate::history::ObservedReplicatorOperation;
use crate::wait::eventually;

/// Timeout of a call.
pub const CALL_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns a connection that is opened at its first use, and again after a failure.
///
/// # Panics
/// Never: the address is well-formed.
pub fn channel(at: impl Into<ServiceAddress>) -> Channel {
    Endpoint::from_shared(format!("http://{}", at.into()))
        .expect("a well-formed address")
        .connect_timeout(Duration::from_secs(1))
        .connect_lazy()
}

/// Returns a client of the Operations service at an address.
pub fn operations(at: impl Into<ServiceAddress>) -> OperationsClient<Channel> {
    OperationsClient::new(channel(at)).max_decoding_message_size(MESSAGE_BYTES_MAX)
}

/// Waits for a response for at most [`CALL_TIMEOUT`], also from a stopped process.
///
/// # Errors
/// The server's error, or `DEADLINE_EXCEEDED`.
pub async fn call<T>(
    response: impl Future<Output = Result<tonic::Response<T>, Status>>,
) -> Result<T, Status> {
    match tokio::time::timeout(CALL_TIMEOUT, response).await {
        Ok(response) => response.map(tonic::Response::into_inner),
        Err(_) => Err(Status::deadline_exceeded("no answer in time")),
    }
}

/// Returns the status of the node at an address.
///
/// # Errors
/// When it does not respond.
pub async fn status(at: impl Into<ServiceAddress>) -> Result<NodeStatus, Status> {
    status_from(&mut operations(at)).await
}

/// Like [`status`], over an existing connection.
///
/// # Errors
/// When it does not respond.
pub async fn status_from(client: &mut OperationsClient<Channel>) -> Result<NodeStatus, Status> {
    let response = call(client.get_status(Request::new(GetStatusRequest {}))).await?;
    response
        .status
        .ok_or_else(|| Status::internal("GetStatus answered without a status"))
}

/// The last operation that the node's replicator has executed; 0 without a replicator.
pub fn executed_index(status: &NodeStatus) -> u64 {
    let replicator = status.replicator.as_ref();
    replicator.map_or(0, |replicator| replicator.executed_index)
}

/// The first operation in the node's own log. Its replicator may have earlier ones.
pub fn node_first_index(status: &NodeStatus) -> u64 {
    status
        .history
        .map_or(status.first_index, |history| history.node_first_index)
}

/// Submits one operation without a session.
///
/// # Errors
/// The server's error.
pub async fn submit(
    at: impl Into<ServiceAddress>,
    operation: impl Into<Bytes>,
) -> Result<SubmitClientRequestResponse, Status> {
    let request = SubmitClientRequestRequest {
        operation: operation.into(),
        ..Default::default()
    };
    call(operations(at).submit_client_request(Request::new(request))).await
}

/// Submits one operation in a session.
///
/// # Errors
/// The server's error.
pub async fn submit_in_session(
    port: u16,
    client_id: &str,
    sequence: u64,
    operation: impl Into<Bytes>,
) -> Result<SubmitClientRequestResponse, Status> {
    let request = SubmitClientRequestRequest {
        operation: operation.into(),
        client_id: client_id.to_owned(),
        sequence,
        ..Default::default()
    };
    call(operations(port).submit_client_request(Request::new(request))).await
}

/// The request of a current archiver for the first page of the consumers.
pub fn export_request() -> ExportConsumersRequest {
    ExportConsumersRequest {
        feature_level_max: FeatureLevel::LATEST.get().into(),
        ..ExportConsumersRequest::default()
    }
}

/// Sends a query to the executor through a node.
///
/// # Errors
/// The server's error.
pub async fn query(
    client: &mut OperationsClient<Channel>,
    query: &str,
    allow_stale: bool,
) -> Result<QueryResponse, Status> {
    let mut request = Request::new(QueryRequest {
        query: query.to_owned().into(),
        allow_stale,
    });
    request.set_timeout(CALL_TIMEOUT);
    call(client.query(request)).await
}

/// Returns a client of the `OperationLog` service at an address.
pub fn operation_log(at: impl Into<ServiceAddress>) -> OperationLogClient<Channel> {
    OperationLogClient::new(channel(at)).max_decoding_message_size(MESSAGE_BYTES_MAX)
}

/// Returns all committed operations, by a linearizable read from a replicator.
///
/// Unlike the other calls, it waits for a leader: a leader that was ready may transfer leadership, for example after its replicator has
/// restarted.
///
/// # Errors
/// Any other error of the server.
pub async fn read_log(at: impl Into<ServiceAddress>) -> Result<Vec<ObservedReplicatorOperation>, Status> {
    let mut client = operation_log(at);
    eventually("a leader to confirm a read", async || {
        match read_from(&mut client, 1).await {
            Err(status) if reason_of(&status).as_deref() == Some(reason::NO_LEADER) => {
                Err(status.to_string())
            }
            response => Ok(response),
        }
    })
    .await
}

/// Returns the committed operations that a replicator has not dropped.
///
/// # Errors
/// The server's error, also if the replicator drops operations between the two calls.
pub async fn read_retained(
    at: impl Into<ServiceAddress>,
) -> Result<Vec<ObservedReplicatorOperation>, Status> {
    let mut client = operation_log(at);
    let status = call(client.get_log_status(GetLogStatusRequest::default())).await?;
    read_from(&mut client, status.first_index.max(1)).await
}

/// Returns all committed operations from an index on, by a linearizable read.
///
/// # Errors
/// The server's error.
pub async fn read_from(
    client: &mut OperationLogClient<Channel>,
    from_index: u64,
) -> Result<Vec<ObservedReplicatorOperation>, Status> {
    let request = ReadRequest {
        from_index,
        ..ReadRequest::default()
    };
    let mut stream = call(client.read(Request::new(request))).await?;
    let mut log = Vec::new();
    while let Some(message) = stream.message().await? {
        let operations = message.operations.into_iter();
        log.extend(operations.map(|operation| ObservedReplicatorOperation {
            index: operation.index,
            term: operation.term,
            data: operation.data,
        }));
    }
    Ok(log)
}
