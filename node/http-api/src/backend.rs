//! The services of a node, as the API needs them. The API has checked the client's permission before it calls them.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::http::request::Parts;
use raftlog_access::Identity;
use raftlog_proto::v1;
use tonic::Status;
use tonic::body::Body;

/// The services of a node. Their errors are those of gRPC.
#[tonic::async_trait]
pub trait Backend: Send + Sync {
    /// Appends a submission, as `Append` does.
    async fn append(
        &self,
        client: Client<'_>,
        submission: v1::AppendSubmission,
        wait_for: v1::WaitFor,
        timeout: Duration,
    ) -> Result<v1::SubmissionOutcome, Status>;

    /// Queries the executor, as `Query` does.
    async fn query(&self, request: v1::QueryRequest, timeout: Duration) -> Result<v1::QueryResponse, Status>;

    /// The node's status.
    fn status(&self) -> serde_json::Value;

    /// Takes one of the node's places for watches and reads, for the connection from `address`.
    fn reader(&self, reading: Reading, address: Option<SocketAddr>) -> Result<Arc<dyn Reader>, Status>;
}

/// The client that submits.
#[derive(Debug, Clone, Copy)]
pub struct Client<'a> {
    /// `None` while every client may do everything.
    pub identity: Option<&'a Identity>,
    /// The address of its connection.
    pub address: Option<SocketAddr>,
    /// Its request, for the name and the parent of a span.
    pub request: &'a Parts,
}

/// What a place is taken for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reading {
    /// One operation.
    Single,
    /// A range of operations.
    Finite,
    /// Operations as they are committed.
    Following,
}

/// A place for one watch or read at a time. It is free when this and the bodies that it has returned are dropped.
#[tonic::async_trait]
pub trait Reader: Send + Sync {
    /// The body of the gRPC response to `Read`.
    async fn read(&self, request: &v1::ReadRequest) -> Result<Body, Status>;

    /// The body of the gRPC response to `Watch`.
    async fn watch(&self, request: &v1::WatchRequest) -> Result<Body, Status>;
}
