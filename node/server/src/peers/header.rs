//! Checks the header of Raft messages, which carries the cluster ID and the IDs of sender and receiver; a mismatch is rejected.

use raftlog_model::ids::{ClusterId, MemberId};
use raftlog_proto::{error, reason, v1};
use tonic::{Code, Status};

/// Why a message is not for this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RaftHeaderMismatch {
    /// The message has no header, or an ID in it is 0.
    Missing,
    /// This node belongs to no cluster yet.
    Unformed,
    /// The message is for another cluster than this node's, which is given.
    Cluster(ClusterId),
    /// The message is for another member than this node, which is given.
    Member(MemberId),
}

/// The sender of a message, if the message is for the member `own` of `cluster`.
pub(crate) fn check(
    header: Option<&v1::Header>,
    cluster: Option<ClusterId>,
    own: MemberId,
) -> Result<MemberId, RaftHeaderMismatch> {
    let header = header.ok_or(RaftHeaderMismatch::Missing)?;
    let from = MemberId::new(header.from_member).ok_or(RaftHeaderMismatch::Missing)?;
    let to_cluster = ClusterId::new(header.cluster_id).ok_or(RaftHeaderMismatch::Missing)?;
    let cluster = cluster.ok_or(RaftHeaderMismatch::Unformed)?;
    if to_cluster != cluster {
        return Err(RaftHeaderMismatch::Cluster(cluster));
    }
    if header.to_member != own.get() || from == own {
        return Err(RaftHeaderMismatch::Member(own));
    }
    Ok(from)
}

/// The cluster whose leader sends a message to the member `own`, which belongs to no cluster yet; `None` if the message is for
/// another member.
pub(crate) fn inviting_cluster(header: Option<&v1::Header>, own: MemberId) -> Option<ClusterId> {
    let header = header.filter(|header| header.to_member == own.get())?;
    ClusterId::new(header.cluster_id)
}

/// The cluster of a message that is for another member than `own`.
pub(crate) fn cluster_of_another_member(header: Option<&v1::Header>, own: MemberId) -> Option<ClusterId> {
    let header = header.filter(|header| MemberId::new(header.to_member).is_some_and(|to| to != own))?;
    ClusterId::new(header.cluster_id)
}

impl RaftHeaderMismatch {
    /// The reason in the error, and the label of the metric.
    pub(crate) fn reason(self) -> &'static str {
        match self {
            Self::Missing => "NO_HEADER",
            Self::Unformed => reason::UNFORMED,
            Self::Cluster(_) => reason::WRONG_CLUSTER,
            Self::Member(_) => reason::WRONG_MEMBER,
        }
    }
}

impl From<RaftHeaderMismatch> for Status {
    fn from(mismatch: RaftHeaderMismatch) -> Self {
        let message = match mismatch {
            RaftHeaderMismatch::Missing => {
                return Self::invalid_argument(
                    "a Raft message must carry the cluster ID and the IDs of sender and receiver",
                );
            }
            RaftHeaderMismatch::Unformed => "this node does not belong to a cluster yet".to_owned(),
            RaftHeaderMismatch::Cluster(cluster) => {
                format!("the message is for another cluster; this node belongs to cluster {cluster}")
            }
            RaftHeaderMismatch::Member(own) => {
                format!("the message is not for this node, which is member {own}")
            }
        };
        error::status(Code::FailedPrecondition, mismatch.reason(), message)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_messages_for_this_member_of_this_cluster_pass() {
        let cluster = ClusterId::new(5).unwrap();
        let own = MemberId::new(2).unwrap();
        let header = |cluster_id, from_member, to_member| v1::Header {
            cluster_id,
            from_member,
            to_member,
            ..v1::Header::default()
        };
        for (given, formed, expected) in [
            (Some(header(5, 1, 2)), true, Ok(MemberId::new(1).unwrap())),
            (
                Some(header(6, 1, 2)),
                true,
                Err(RaftHeaderMismatch::Cluster(cluster)),
            ),
            (Some(header(5, 1, 3)), true, Err(RaftHeaderMismatch::Member(own))),
            (Some(header(5, 2, 2)), true, Err(RaftHeaderMismatch::Member(own))),
            (Some(header(5, 1, 2)), false, Err(RaftHeaderMismatch::Unformed)),
            (Some(header(0, 1, 2)), true, Err(RaftHeaderMismatch::Missing)),
            (Some(header(5, 0, 2)), true, Err(RaftHeaderMismatch::Missing)),
            (None, true, Err(RaftHeaderMismatch::Missing)),
        ] {
            assert_eq!(
                check(given.as_ref(), formed.then_some(cluster), own),
                expected,
                "{given:?}"
            );
        }
    }

    #[test]
    fn errors_carry_the_reason() {
        let status = Status::from(RaftHeaderMismatch::Cluster(ClusterId::new(5).unwrap()));
        assert_eq!(status.code(), Code::FailedPrecondition);
        assert_eq!(error::reason_of(&status).as_deref(), Some(reason::WRONG_CLUSTER));
        assert_eq!(
            Status::from(RaftHeaderMismatch::Missing).code(),
            Code::InvalidArgument
        );
    }
}
