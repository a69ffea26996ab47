//! The status of a node, for clients and peers.

use raftlog_access::AccessGuard;
use raftlog_core::{HistoryState, NodeCoreStatus, NodeRole, PeerBootstrapState};
use raftlog_model::feature::FeatureLevelBlocker;
use raftlog_model::ids::{ClusterId, MemberId};
use raftlog_process::clock;
use raftlog_proto::v1;
use raftlog_replicate_log::archivers;

use super::MalformedMessageError;
use super::member::{configuration_from_wire, configuration_to_wire, leader_to_wire, members_from_wire};
use super::raft::level_to_wire;
use crate::config::NodeServerConfig;
use crate::handle::NodeCoreHandle;
use crate::telemetry::readiness;

/// Converts a status, and adds the values that the core does not have: addresses, timings, security and the space of the volume.
pub(crate) fn status_to_wire(
    status: &NodeCoreStatus,
    core: &NodeCoreHandle,
    config: &NodeServerConfig,
    stopping: bool,
    guard: &AccessGuard,
) -> v1::NodeStatus {
    let space = core.space();
    let forecasts = core.forecaster().latest();
    let (commits, backlog) = core.timings().report(clock::now());
    let leader_silence = core.timings().leader_silence(status, clock::now());
    let security = guard.security();
    let archiver_calls = status.archiver_calls.iter();
    let mut message = core_status_to_wire(status, &config.replicator_name, stopping);
    if let Some(replicator) = &mut message.replicator {
        replicator.client_address = config.replicator_address(status.replicator.client_port);
        replicator.backlog = backlog;
        replicator.volume = forecasts.replicator;
    }
    v1::NodeStatus {
        committed_batches: commits.batches,
        commit_microseconds: commits.total.as_micros().try_into().unwrap_or(u64::MAX),
        peer_address: config.peer_address.clone(),
        client_address: config.client_address.clone(),
        disk_bytes: space.bytes,
        disk_free_bytes: space.free_bytes,
        volume: forecasts.node,
        leader_contact_milliseconds: leader_silence.map(|age| age.as_millis().try_into().unwrap_or(u64::MAX)),
        tls_peers: security.modes.peers.to_string(),
        tls_clients: security.modes.clients.to_string(),
        trusted_authorities: security.peer_ca_fingerprints().to_vec(),
        certificate_expires: security.expires().unwrap_or_default(),
        access_rules: guard.has_rules(),
        security_problem: guard.problem().unwrap_or_default(),
        archiver_calls: archiver_calls
            .map(|call| archivers::encode(clock::now(), call))
            .collect(),
        ..message
    }
}

/// The fields that follow from the status of the core, without a clock or a measurement.
pub(crate) fn core_status_to_wire(
    status: &NodeCoreStatus,
    replicator_name: &str,
    stopping: bool,
) -> v1::NodeStatus {
    let ready = readiness::readiness(status, replicator_name, stopping);
    let progress = status.progress.iter().map(|member| v1::MemberProgress {
        member_id: member.member_id.get(),
        node: member.node,
        match_log_index: member.match_log_index.0,
        last_contact_milliseconds: u64::try_from(member.last_contact.as_millis()).unwrap_or(u64::MAX),
        in_flight_bytes: member.in_flight_bytes,
        caught_up: member.caught_up,
        feature_level_min: member.supports.map_or(0, |supports| supports.min().get().into()),
        feature_level_max: member.supports.map_or(0, |supports| supports.max().get().into()),
        execution_fails: member.execution_fails,
        clock_offset_micros: member.clock_offset_micros,
        replicator_feature_level: level_to_wire(member.replicator_level),
        retain_all: member.retain_all,
    });
    let unreachable = status.unreachable.iter().map(|member| v1::UnreachableMember {
        member_id: member.member_id.get(),
        node: member.node,
        peer_address: member.peer_address.clone(),
        message: member.why.clone(),
    });
    let replicator = v1::ReplicatorStatus {
        connected: status.replicator.connected,
        name: replicator_name.to_owned(),
        last_index: status.replicator.progress.last_index.0,
        commit_index: status.replicator.progress.commit_index.0,
        executed_index: status.replicator.progress.executed_index.0,
        executor: status.replicator.executor.as_deref().cloned(),
        feature_level_max: level_to_wire(status.replicator.feature_level),
        directory_feature_level: level_to_wire(status.replicator.directory_level),
        first_index: status.replicator.progress.first_index.0,
        retain_all: status.replicator.retain_all,
        cap: status.replicator.cap.map(Into::into),
        ..v1::ReplicatorStatus::default()
    };
    let snapshot_failure = status
        .snapshot_failure
        .as_ref()
        .map(|failure| v1::SnapshotFailure {
            message: failure.message.clone(),
            attempts: failure.attempts,
        });
    v1::NodeStatus {
        cluster_id: status.cluster_id.map_or(0, ClusterId::get),
        member_id: status.member_id.get(),
        node: status.node,
        role: role_to_wire(status.role).into(),
        term: status.term.0,
        leader: status.leader.as_ref().map(leader_to_wire),
        commit_index: status.commit_index.0,
        last_index: status.last_index.0,
        persisted_index: status.persisted_index.0,
        commit_log_index: status.commit_log_index.0,
        last_log_index: status.last_log_index.0,
        running_hash: status.running_hash,
        configuration: status
            .cluster_id
            .is_some()
            .then(|| configuration_to_wire(&status.configuration)),
        progress: progress.collect(),
        replicator: Some(replicator),
        ready: ready.is_ok,
        reason: ready.why,
        not_ready_reasons: readiness::not_ready_reasons(status, replicator_name, stopping),
        version: raftlog_version::VERSION.into(),
        git_commit: raftlog_version::COMMIT.into(),
        bootstrap: status.bootstrap.as_deref().map(configuration_to_wire),
        elected_by: status.elected_by.map_or_default(|by| by.to_string()),
        disk_full: status.disks.full,
        lacks_room: status.disks.lack_space,
        first_index: status.retention.first_index.0,
        retain_all: status.retention.retain_all,
        snapshot_index: status.retention.snapshot_index.0,
        snapshot_bytes: status.retention.snapshot_bytes,
        snapshot_failure,
        log_full: status.retention.log_full,
        disk_stalled: status.disks.stalled,
        commit_hash: status.commit_hash,
        was_removed: status.was_removed,
        feature_level: level_to_wire(status.feature_level),
        feature_level_min: status.supports.min().get().into(),
        feature_level_max: status.supports.max().get().into(),
        unreachable: unreachable.collect(),
        feature_level_wait: status.feature_level_blocker.map(blocker_to_wire),
        feature_level_after: status.feature_level_after.map(|index| index.0),
        attributes_from: status.attributes_from.0,
        attributes_hash: status.attributes_hash,
        log_time_offset_micros: status.log_time_offset_micros,
        expiry: status.expiry.as_deref().cloned(),
        schedules: status.schedules.clone(),
        history: history_to_wire(status),
        ..v1::NodeStatus::default()
    }
}

/// The member's history; `None` if it drops old operations.
fn history_to_wire(status: &NodeCoreStatus) -> Option<v1::HistoryStatus> {
    let state = match status.retention.history {
        HistoryState::NotKept => return None,
        HistoryState::InLog => v1::HistoryState::InLog,
        HistoryState::InReplicator => v1::HistoryState::InReplicator,
        HistoryState::Unknown => v1::HistoryState::Unknown,
        HistoryState::Copying {
            is_stalled: false, ..
        } => v1::HistoryState::Copying,
        HistoryState::Copying { is_stalled: true, .. } => v1::HistoryState::CopyStalled,
        HistoryState::Lacking => v1::HistoryState::Lacking,
        HistoryState::Damaged => v1::HistoryState::Damaged,
    };
    let has_stream = status.replicator.feature_level.is_some();
    let mut history = v1::HistoryStatus {
        state: state.into(),
        kept: status
            .replicator
            .progress
            .history
            .filter(|_| has_stream)
            .map(Into::into),
        copied_through: 0,
        copy_target: 0,
        node_first_index: status.retention.log_first_index.0,
        node_log_bytes: status.disk_bytes,
        erased_through: status.erased_through().0,
    };
    if let HistoryState::Copying { reached, target, .. } = status.retention.history {
        history.copied_through = reached.0;
        history.copy_target = target.0;
    }
    Some(history)
}

/// Why a leader does not raise the feature level.
fn blocker_to_wire(blocker: FeatureLevelBlocker) -> v1::FeatureLevelWait {
    use v1::FeatureLevelWaitKind as Kind;
    let kind = match blocker {
        FeatureLevelBlocker::Unresponsive(_) => Kind::NoAnswer,
        FeatureLevelBlocker::OldNode(_) => Kind::OldNode,
        FeatureLevelBlocker::NoReplicator(_) => Kind::NoReplicator,
        FeatureLevelBlocker::Command => Kind::Command,
        FeatureLevelBlocker::Raising => Kind::Raising,
    };
    v1::FeatureLevelWait {
        kind: kind.into(),
        node: blocker.node().unwrap_or_default(),
        remaining_milliseconds: 0,
        message: blocker.to_string(),
    }
}

fn role_to_wire(role: NodeRole) -> v1::Role {
    match role {
        NodeRole::Unformed => v1::Role::Unformed,
        NodeRole::Follower => v1::Role::Follower,
        NodeRole::PreCandidate => v1::Role::PreCandidate,
        NodeRole::Candidate => v1::Role::Candidate,
        NodeRole::Leader => v1::Role::Leader,
        NodeRole::Learner => v1::Role::Learner,
    }
}

/// The part of a peer's status that formation needs.
pub(crate) fn peer_report(status: v1::NodeStatus) -> Result<PeerBootstrapState, MalformedMessageError> {
    let member_id = MemberId::new(status.member_id).ok_or(MalformedMessageError("status: member_id"))?;
    let Some(cluster_id) = ClusterId::new(status.cluster_id) else {
        if status.was_removed {
            return Ok(PeerBootstrapState::WasRemoved);
        }
        return Ok(PeerBootstrapState::Unformed {
            member_id,
            peer_address: status.peer_address,
            client_address: status.client_address,
        });
    };
    let configuration = configuration_from_wire(status.configuration.unwrap_or_default())?;
    Ok(PeerBootstrapState::Formed {
        cluster_id,
        member_ids: configuration.members().iter().map(|member| member.id).collect(),
        bootstrap: members_from_wire(status.bootstrap.unwrap_or_default().members)?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn peer_reports_tell_formed_unformed_and_removed_peers_apart() {
        let unformed = v1::NodeStatus {
            member_id: 7,
            peer_address: "p:1".into(),
            client_address: "c:1".into(),
            ..Default::default()
        };
        let member_id = MemberId::new(7).unwrap();
        let expected = PeerBootstrapState::Unformed {
            member_id,
            peer_address: "p:1".into(),
            client_address: "c:1".into(),
        };
        assert_eq!(peer_report(unformed.clone()), Ok(expected));
        let removed = v1::NodeStatus {
            was_removed: true,
            ..unformed.clone()
        };
        assert_eq!(peer_report(removed), Ok(PeerBootstrapState::WasRemoved));
        let member = v1::Member {
            member_id: 7,
            node: 1,
            peer_address: "p:1".into(),
            client_address: "c:1".into(),
            voter: true,
        };
        let configuration = v1::Configuration {
            version: 0,
            members: vec![member],
            old_voters: Vec::new(),
        };
        let formed = v1::NodeStatus {
            cluster_id: 5,
            configuration: Some(configuration.clone()),
            bootstrap: Some(configuration),
            ..unformed.clone()
        };
        let Ok(PeerBootstrapState::Formed {
            cluster_id,
            member_ids,
            bootstrap,
        }) = peer_report(formed)
        else {
            panic!("a formed peer")
        };
        assert_eq!(
            (cluster_id.get(), member_ids, bootstrap.len()),
            (5, vec![member_id], 1)
        );
        assert!(
            peer_report(v1::NodeStatus {
                member_id: 0,
                ..unformed
            })
            .is_err()
        );
    }
}
