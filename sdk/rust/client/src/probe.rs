//! The calls and errors from which raftctl diagnoses a cluster. This is no stable interface.

use std::time::Duration;

use raftlog_proto::{
    STATUS_OF_MEMBER, reason,
    v1::{GetStatusRequest, NodeStatus, QueryRequest, SubmitStreamHeader, SubmitStreamRequest},
};

use tonic::{Request, Status, metadata::AsciiMetadataValue};

pub use crate::cause::{Cause, ProbeError};
use crate::{
    Client, Endpoint,
    client::FailedCallAttempt,
    connection::{GrpcConnection, operations},
    error::{is_denied, reason_of},
};

/// A node gets less time than its caller waits. This part of the timeout is left for its response to arrive.
const RESPONSE_TIMEOUT_DIVISOR: u32 = 4;

/// A call that changes nothing, and that a follower completes only with its leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaderCall {
    /// A stream of no operations. It needs the permission `submit`.
    EmptyStream,
    /// An empty query. It needs the permission `read`.
    Query,
}

/// The information about the leader that a [`LeaderCall`] has given.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Confirmation {
    /// A leader has responded.
    Confirmed,
    /// No leader has responded, for this reason.
    Failed(String),
    /// The caller lacks the permission.
    Denied,
    /// The call has failed for another reason.
    Unknown,
}

impl Client {
    /// Asks the node at `through` for the status of another member. That node gets the client's token, so it has to be known to belong to
    /// the cluster.
    #[doc(hidden)]
    pub async fn probe_member(
        &self,
        through: &Endpoint,
        member_id: u64,
        timeout: Duration,
    ) -> Result<NodeStatus, ProbeError> {
        let mut request = Request::new(GetStatusRequest {});
        request.set_timeout(timeout);
        if let Ok(id) = AsciiMetadataValue::try_from(format!("{member_id:016x}")) {
            request.metadata_mut().insert(STATUS_OF_MEMBER, id);
        }
        let failed = |FailedCallAttempt { cause, message, .. }| ProbeError { cause, message };
        let fetch = async {
            let channel = self.connect(through, timeout).await.map_err(failed)?;
            match operations(channel).get_status(request).await {
                Ok(response) => Ok(response.into_inner().status.unwrap_or_default()),
                Err(status) if reason_of(&status) == reason::FORWARD_BROKEN => Err(ProbeError {
                    cause: Cause::MemberSilent,
                    message: status.message().to_owned(),
                }),
                Err(status) => Err(failed(self.attempt_failed(through, &status))),
            }
        };
        let answer = tokio::time::timeout(timeout, fetch).await;
        answer.unwrap_or_else(|_| Err(failed(FailedCallAttempt::timed_out())))
    }

    /// Requests the status of a node with the client's token, without which a cluster leaves out the messages of executors, and its
    /// hashes if it is shared by prefixes. The node has to be known to belong to the cluster. `None` without a token, and after a failure.
    #[doc(hidden)]
    pub async fn status_with_token(&self, endpoint: &Endpoint, timeout: Duration) -> Option<NodeStatus> {
        let fetch = async {
            let channel = self.connect(endpoint, timeout).await.ok()?;
            channel.identity().token()?;
            let response = operations(channel).get_status(GetStatusRequest {}).await;
            response.ok()?.into_inner().status
        };
        tokio::time::timeout(timeout, fetch).await.ok()?
    }

    /// Finds out whether a leader responds to the node at `through`, with a single attempt.
    #[doc(hidden)]
    pub async fn confirm_leader(
        &self,
        through: &Endpoint,
        call: LeaderCall,
        timeout: Duration,
    ) -> Confirmation {
        let Ok(channel) = self.connect(through, timeout).await else {
            return Confirmation::Unknown;
        };
        let status = match tokio::time::timeout(timeout, call.make(channel, timeout)).await {
            Ok(Ok(())) => return Confirmation::Confirmed,
            Ok(Err(status)) => status,
            Err(_) => {
                return Confirmation::Failed(format!("no leader answers within {} ms", timeout.as_millis()));
            }
        };
        match reason_of(&status).as_str() {
            _ if is_denied(status.code()) => Confirmation::Denied,
            reason::NO_LEADER | reason::FORWARD_BROKEN | reason::TIMED_OUT => {
                Confirmation::Failed(status.message().to_owned())
            }
            // A node turns to its executor only after the leader has confirmed the read.
            reason::INVALID_QUERY | reason::OUT_OF_RANGE | reason::RESULT_TOO_LONG | reason::NOT_EXECUTED => {
                Confirmation::Confirmed
            }
            _ => Confirmation::Unknown,
        }
    }
}

impl LeaderCall {
    async fn make(self, channel: GrpcConnection, timeout: Duration) -> Result<(), Status> {
        match self {
            Self::EmptyStream => {
                let header = tokio_stream::once(SubmitStreamRequest {
                    header: Some(SubmitStreamHeader::default()),
                    ..SubmitStreamRequest::default()
                });
                let mut responses = operations(channel).submit_stream(header).await?.into_inner();
                responses.message().await.map(drop)
            }
            Self::Query => {
                let mut request = Request::new(QueryRequest::default());
                // The node has to say in time whether it waits for the leader or for its executor.
                let for_the_response = timeout / RESPONSE_TIMEOUT_DIVISOR;
                request.set_timeout(timeout.saturating_sub(for_the_response));
                operations(channel).query(request).await.map(drop)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpSocket;

    use super::*;
    use crate::Options;

    #[tokio::test]
    async fn closed_port_and_silent_server_are_told_apart() {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let endpoint = Endpoint::parse(&socket.local_addr().unwrap().to_string()).unwrap();
        let client = Client::new(vec![endpoint.clone()], Options::default()).unwrap();
        let rejected = client.probe(&endpoint, Duration::from_secs(20)).await;
        assert_eq!(rejected.unwrap_err().cause, Cause::Refused);
        let _listener = socket.listen(1).unwrap();
        let silent = client.probe(&endpoint, Duration::from_millis(100)).await;
        assert_eq!(silent.unwrap_err().cause, Cause::TimedOut);
    }
}
