//! Keeps clients from taking the connections that are reserved for nodes.

use raftlog_net::listener::CallerConnection;
use raftlog_proto::{error, reason};
use tonic::codegen::http::HeaderMap;
use tonic::{Code, Extensions, Status};

use crate::grpc::forward;

/// Rejects clients for whom the port has no connections left.
pub(crate) fn admit_connection(extensions: &Extensions, headers: &HeaderMap) -> Result<(), Status> {
    match CallerConnection::of(extensions) {
        Some(caller) if forward::is_from_node(headers) => caller.mark_internal(),
        Some(caller) if !caller.admit() => {
            let message = "this node has too many connections; call another node, or close connections that are not needed";
            return Err(error::status(
                Code::ResourceExhausted,
                reason::BACKPRESSURE,
                message,
            ));
        }
        _ => {}
    }
    Ok(())
}
