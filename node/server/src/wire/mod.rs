//! Converts between protobuf messages and the types of the core. Malformed messages are rejected here, so that the core never receives
//! them.

mod entry;
mod member;
mod packed;
mod raft;
mod snapshot;
mod status;

pub(crate) use member::{
    AnnouncedAddresses, addresses_from_wire, addresses_to_wire, configuration_to_wire, leader_to_wire,
    members_from_wire, members_to_wire, membership_change_from_wire,
};
pub(crate) use packed::{ACCEPTS_PACKED, CachingEntryEncoder};
pub(crate) use raft::{
    RaftMessageEnvelope, append_entries_from_wire, append_entries_to_wire, append_response_from_wire,
    append_response_to_wire, compare_hash_from_wire, compare_hash_to_wire, compared_from_wire,
    compared_to_wire, level_from_wire, level_to_wire, request_vote_from_wire, request_vote_to_wire,
    timeout_now_from_wire, timeout_now_to_wire, vote_from_wire, vote_to_wire,
};
pub(crate) use snapshot::{
    download_from_wire, install_snapshot_from_wire, install_snapshot_to_wire, manifest_to_wire,
    snapshot_response_from_wire, snapshot_response_to_wire,
};
#[cfg(test)]
pub(crate) use status::core_status_to_wire;
pub(crate) use status::{peer_report, status_to_wire};

use raftlog_model::feature::FeatureLevel;
use raftlog_model::ids::{ClusterId, MemberId};
use raftlog_proto::v1;
use raftlog_proto::{error, reason};
use thiserror::Error;
use tonic::Code;

/// A message is malformed. The value names the invalid field.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("bad {0}")]
pub(crate) struct MalformedMessageError(pub(crate) &'static str);

impl From<MalformedMessageError> for tonic::Status {
    fn from(malformed: MalformedMessageError) -> Self {
        error::status(
            Code::InvalidArgument,
            reason::INVALID_REQUEST,
            malformed.to_string(),
        )
    }
}

fn header(cluster: ClusterId, from: MemberId, to: MemberId) -> v1::Header {
    v1::Header {
        cluster_id: cluster.get(),
        from_member: from.get(),
        to_member: to.get(),
        feature_level: 0,
        accepts_identities: true,
        wall_clock_micros: 0,
        trusted_clock_micros: 0,
    }
}

fn feature_level(level: u32) -> Result<FeatureLevel, MalformedMessageError> {
    let level = u8::try_from(level).ok().and_then(FeatureLevel::new);
    level.ok_or(MalformedMessageError("feature_level"))
}

/// Changes of single bytes for tests. Random bytes almost never decode, and so do not reach the conversions.
#[cfg(test)]
mod changes {
    use proptest::prelude::*;
    use proptest::sample::Index;

    pub(super) fn few() -> impl Strategy<Value = Vec<(Index, u8)>> {
        proptest::collection::vec(any::<(Index, u8)>(), 1..4)
    }

    /// The changed message, if it still decodes.
    pub(super) fn apply<M: prost::Message + Default>(message: &M, changes: &[(Index, u8)]) -> Option<M> {
        let mut bytes = message.encode_to_vec();
        for (at, byte) in changes {
            *at.get_mut(&mut bytes) = *byte;
        }
        M::decode(bytes.as_slice()).ok()
    }
}
