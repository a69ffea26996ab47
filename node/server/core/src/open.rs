//! Opens a node's data directory and starts the node in the state that the directory holds.

use raftlog_application::RaftReplica;
use raftlog_model::archiver::LatestArchiverCalls;
use raftlog_model::ids::{ClusterId, LogIndex, MemberId};
use raftlog_model::member::RaftMember;
use raftlog_planted::plant;
use raftlog_raft::membership::MembershipConfig;
use raftlog_storage::identity::{DataDirectoryIdentity, ServerBinaryKind};
use raftlog_storage::{DiskBackend, StorageOpenError};
use raftlog_time::MonotonicTime;
use rand_chacha::ChaCha8Rng;

use super::api::{NodeConfig, NodeLimits, NodeOutput};
use super::cluster_member::{
    ExpirySupervisor, HistoryPolicy, JoinedNodeCore, MemberInitialState, MemberRemovalState,
};
use super::joining::ClusterJoinState;
use super::joining::formation::ClusterFormationState;
use super::log_budget::LogSizeBudget;
use super::notice::NodeDiagnosticNotice;
use super::recovery::{self, RecoveredNodeState};
use super::snapshot::SnapshotOrigin;
use super::snapshot::builder::SnapshotBuilder;
use super::{NodeCore, NodeMembershipPhase};

impl NodeCore {
    /// Opens a data directory. An empty directory gets a new member ID.
    pub fn open(
        config: NodeConfig,
        disk: &mut dyn DiskBackend,
        now: MonotonicTime,
        mut random: ChaCha8Rng,
    ) -> Result<Self, StorageOpenError> {
        let found = DataDirectoryIdentity::load(disk)?;
        if let Some(identity) = &found {
            identity.check(ServerBinaryKind::Node, config.node, &disk.directory())?;
        }
        let is_new = found.is_none();
        let identity = found.unwrap_or_else(|| new_identity(&config, &mut random));
        let log_budget = LogSizeBudget::of_disk(config.snapshots, disk)?;
        let settings = recovery::NodeRecoveryConfig {
            limits: config.limits,
            supports: config.supports,
            is_node: true,
        };
        let (store, recovered) = recovery::recover(disk, &identity, settings, &log_budget)?;
        let node = config.node;
        let mut outputs = Vec::new();
        if is_new {
            disk.execute(&identity.store())?;
            let member = identity.member;
            outputs.push(NodeOutput::Notice(NodeDiagnosticNotice::NewMember {
                node,
                member,
            }));
        }
        for corruption in &recovered.corruptions {
            let what = format!("goes on without a snapshot: {corruption}");
            outputs.push(NodeOutput::Notice(NodeDiagnosticNotice::Warning { node, what }));
            let lost = store.lost_history(corruption.index, &recovered.log);
            outputs.extend(lost.map(|what| NodeOutput::Notice(NodeDiagnosticNotice::Warning { node, what })));
        }
        let state = match identity.cluster.filter(|_| identity.formed) {
            Some(cluster) => {
                let member = start_member(&config, &identity, cluster, log_budget, recovered, &random, now);
                NodeMembershipPhase::Member(Box::new(member))
            }
            None => NodeMembershipPhase::Joining(Box::new(start_joining(&config, identity.member, now))),
        };
        Ok(Self {
            config,
            identity,
            store,
            log_budget,
            random,
            state,
            outputs,
            stopped: false,
            deferred: Vec::new(),
            archiver_calls: LatestArchiverCalls::default(),
        })
    }
}

fn new_identity(config: &NodeConfig, random: &mut ChaCha8Rng) -> DataDirectoryIdentity {
    let member = MemberId::random(random);
    plant!(LostDiskSameVoter, let member = MemberId::new(u64::from(config.node) << 32).unwrap_or(member));
    DataDirectoryIdentity::new(ServerBinaryKind::Node, config.node, member)
}

/// Starts a member of a cluster with the log that its disk holds.
pub(super) fn start_member(
    config: &NodeConfig,
    identity: &DataDirectoryIdentity,
    cluster: ClusterId,
    log_budget: LogSizeBudget,
    recovered: RecoveredNodeState,
    random: &ChaCha8Rng,
    now: MonotonicTime,
) -> JoinedNodeCore {
    let RecoveredNodeState {
        log,
        hard_state,
        history_start,
        was_listed,
        suspect,
        appends,
        base_replicated_state,
        log_size,
        reserved_bytes,
        has_cap,
        clock_jumps,
        corruptions: _,
    } = recovered;
    let base = log.base().position.index;
    let raft_config = raft_config(config, log_budget, reserved_bytes, identity.member);
    let mut raft = RaftReplica::new(raft_config, hard_state, log, random.clone(), now);
    raft.set_subjects_max(config.limits.subjects_max);
    raft.set_comparisons_max(config.limits.comparisons_max);
    raft.set_history_start(history_start);
    raft.set_clock_jumps(clock_jumps);
    if suspect {
        raft.set_suspect();
    }
    let origin = SnapshotOrigin {
        cluster,
        member: identity.member,
    };
    let parts = MemberInitialState {
        cluster,
        bootstrap: MembershipConfig::new(LogIndex(0), identity.bootstrap.clone()),
        was_listed,
        removal: MemberRemovalState::new(identity.removed_by),
        policy: HistoryPolicy {
            retain_all: config.retain_all,
            has_cap,
        },
        earlier_appends: appends,
        expiry: ExpirySupervisor::new(config.expiry.clone(), now),
        log_budget,
        log_size,
        snapshot_builder: SnapshotBuilder::new(
            log_budget.snapshot_interval(),
            origin,
            base_replicated_state,
            base,
        ),
    };
    JoinedNodeCore::new(raft, parts)
}

fn start_joining(config: &NodeConfig, id: MemberId, now: MonotonicTime) -> ClusterJoinState {
    let member = own_member(config, id);
    let mut formation =
        ClusterFormationState::new(member, config.initial_peers.clone(), config.formation_wait, now);
    if config.was_removed {
        formation.forbid_forming();
    }
    ClusterJoinState::new(formation)
}

/// This node as an initial voter.
pub(super) fn own_member(config: &NodeConfig, id: MemberId) -> RaftMember {
    RaftMember {
        id,
        node: config.node,
        peer_address: config.peer_address.clone(),
        client_address: config.client_address.clone(),
        voter: true,
    }
}

fn raft_config(
    config: &NodeConfig,
    log_budget: LogSizeBudget,
    reserved_bytes: u64,
    id: MemberId,
) -> raftlog_raft::RaftConfig {
    let NodeLimits {
        recent_bytes_max,
        append_bytes_max,
        in_flight_bytes_max,
        uncommitted_bytes_max,
        sessions_max: _,
        subjects_max: _,
        comparisons_max: _,
    } = config.limits;
    let reserved_bytes = usize::try_from(reserved_bytes).unwrap_or(usize::MAX);
    raftlog_raft::RaftConfig {
        node: config.node,
        election_timeout_min: config.election_timeout_min,
        election_timeout_max: config.election_timeout_max,
        heartbeat_interval: config.heartbeat_interval,
        lease_reads: config.lease_reads,
        supported_levels: config.supports,
        bootstrap_wait: config.bootstrap_wait,
        recent_bytes_max,
        append_bytes_max,
        in_flight_bytes_max: log_budget.in_flight_bytes_max(in_flight_bytes_max),
        uncommitted_bytes_max: log_budget.in_flight_bytes_max(uncommitted_bytes_max.min(reserved_bytes)),
        reserved_bytes: Some(reserved_bytes),
        ..raftlog_raft::RaftConfig::new(id)
    }
}
