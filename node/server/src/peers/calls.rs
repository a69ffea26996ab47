//! The unary calls to a peer: RequestVote, TimeoutNow and CompareHash.

use std::time::Duration;

use anyhow::{Context as _, anyhow};
use raftlog_core::NodeInput;
use raftlog_model::ids::{ClusterId, LogIndex, MemberId};
use raftlog_proto::v1::{self, raft_client::RaftClient};
use raftlog_proto::{error, reason};
use tonic::transport::Channel;

use crate::peers::header;
use crate::wire;

/// The inputs for the core that follow from a call, or the reason why the connection is broken.
pub(super) type PeerRpcResult = anyhow::Result<Vec<NodeInput>>;

pub(super) async fn request_vote(
    mut client: RaftClient<Channel>,
    request: v1::RequestVoteRequest,
    timeout: Duration,
) -> PeerRpcResult {
    let request_header = request.header.unwrap_or_default();
    let response = match tokio::time::timeout(timeout, client.request_vote(request)).await {
        // A voter that does not respond in time has not voted.
        Err(_) => return Ok(Vec::new()),
        Ok(Err(status)) => return failed(&status),
        Ok(Ok(response)) => response.into_inner(),
    };
    let (from, to) = sender_and_receiver(&request_header, response.header.as_ref())
        .context("a vote of another member or cluster")?;
    let vote = wire::vote_from_wire(from, to, &response)?;
    let mut inputs = vec![NodeInput::Message(vote)];
    if response.removed_by > 0 {
        let version = LogIndex(response.removed_by);
        inputs.push(NodeInput::Removed { version });
    }
    Ok(inputs)
}

pub(super) async fn timeout_now(
    mut client: RaftClient<Channel>,
    request: v1::TimeoutNowRequest,
    timeout: Duration,
) -> PeerRpcResult {
    match tokio::time::timeout(timeout, client.timeout_now(request)).await {
        Ok(Err(status)) => failed(&status),
        _ => Ok(Vec::new()),
    }
}

pub(super) async fn compare_hash(
    mut client: RaftClient<Channel>,
    request: v1::CompareHashRequest,
    timeout: Duration,
) -> PeerRpcResult {
    let request_header = request.header.unwrap_or_default();
    let response = match tokio::time::timeout(timeout, client.compare_hash(request)).await {
        // A member that does not hold the entry does not respond.
        Err(_) => return Ok(Vec::new()),
        Ok(Err(status)) => return failed(&status),
        Ok(Ok(response)) => response.into_inner(),
    };
    let (from, to) = sender_and_receiver(&request_header, response.header.as_ref())
        .context("a hash of another member or cluster")?;
    let compared = wire::compared_from_wire(from, to, &response)?;
    Ok(vec![NodeInput::Message(compared)])
}

/// Sender and receiver of a response, if it comes from the member and the cluster to which the request was sent.
fn sender_and_receiver(request: &v1::Header, response: Option<&v1::Header>) -> Option<(MemberId, MemberId)> {
    let own = MemberId::new(request.from_member)?;
    let from = header::check(response, ClusterId::new(request.cluster_id), own).ok()?;
    (from.get() == request.to_member).then_some((from, own))
}

/// Decides whether a failed call ends the connection. It does if the status has a source error, which means that the connection is broken.
/// It also does if the connection has reached another member, to which the peer's address may have led for a moment. Any other failure is a
/// rejection by the peer.
fn failed(status: &tonic::Status) -> PeerRpcResult {
    use std::error::Error as _;
    let reason = error::reason_of(status);
    // With other certificates, another connection may be accepted.
    let is_useless = [
        reason::WRONG_CLUSTER,
        reason::WRONG_MEMBER,
        reason::UNAUTHENTICATED,
    ]
    .map(Some)
    .contains(&reason.as_deref());
    if status.source().is_some() || is_useless {
        Err(anyhow!(raftlog_text::root_cause(status)))
    } else {
        Ok(Vec::new())
    }
}

#[cfg(test)]
mod tests {
    use raftlog_model::ids::ClusterId;
    use tonic::Status;

    use super::*;
    use crate::peers::header::RaftHeaderMismatch;

    #[test]
    fn only_answers_of_other_members_break_the_connection() {
        let cluster = ClusterId::new(5).unwrap();
        let member = MemberId::new(5).unwrap();
        let reset = std::io::Error::from(std::io::ErrorKind::ConnectionReset);
        for (status, is_broken) in [
            (Status::from(RaftHeaderMismatch::Cluster(cluster)), true),
            (Status::from(RaftHeaderMismatch::Member(member)), true),
            (Status::from_error(Box::new(reset)), true),
            (
                error::status(tonic::Code::Unauthenticated, reason::UNAUTHENTICATED, "expired"),
                true,
            ),
            (Status::from(RaftHeaderMismatch::Unformed), false),
            (Status::aborted("a later request replaced this request"), false),
        ] {
            assert_eq!(failed(&status).is_err(), is_broken, "{status:?}");
        }
    }
}
