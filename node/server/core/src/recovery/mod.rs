//! Reads a member's disk when it starts: the snapshot that the log begins after, the log with its replicated state, the hard state, and
//! whether entries may be missing at the end.

mod base;
mod new_cluster;
mod replay;

use raftlog_application::clock_corrections::ClockJumpHistory;
use raftlog_application::consensus::ReplicaLog;
use raftlog_application::entry::LogEntry;
use raftlog_application::replicated_state::ReplicatedState;
use raftlog_application::session::SessionTable;
use raftlog_model::feature::FeatureLevelRange;
use raftlog_model::ids::LogIndex;
use raftlog_planted::plant;
use raftlog_raft::durability::HardState;
use raftlog_raft::log::LastCompactedEntryInfo;
use raftlog_raft::membership::MembershipConfig;
use raftlog_raft::message::LogPosition;
use raftlog_storage::identity::DataDirectoryIdentity;
use raftlog_storage::snapshots::{SnapshotCorruption, SnapshotStore};
use raftlog_storage::{DiskBackend, StorageOpenError, Wal, WalOptions};

use super::api::NodeLimits;
use super::log_budget::LogSizeBudget;
use super::log_size::LogSizeEstimator;
use super::snapshot::replicated_state::unsupported;
use super::store::NodeStorage;

pub(super) use new_cluster::single_voter;
use replay::WalReplayer;

/// Advice for a member that cannot recover by itself.
pub(super) const REPLACE_MEMBER_ADVICE: &str = "check the disk; if you can lose the operations that no other member has, move the data directory away, \
    start the node with an empty directory, and run 'raftctl member replace NODE'";

/// The contents of a member's disk.
pub(super) struct RecoveredNodeState {
    pub(super) log: ReplicaLog,
    pub(super) hard_state: HardState,
    /// See [`NodeStorage::history_start`].
    pub(super) history_start: LastCompactedEntryInfo,
    /// Some configuration of this log lists this member.
    pub(super) was_listed: bool,
    /// Acknowledged entries may be missing at the end.
    pub(super) suspect: bool,
    /// Appends that the log has taken since it was opened.
    pub(super) appends: u64,
    /// The replicated state at the base of the log.
    pub(super) base_replicated_state: ReplicatedState,
    pub(super) log_size: LogSizeEstimator,
    /// See [`Wal::reserved_bytes`].
    pub(super) reserved_bytes: u64,
    /// The replicator had a cap when it last connected.
    pub(super) has_cap: bool,
    pub(super) clock_jumps: ClockJumpHistory,
    /// Corrupt snapshots that the member does not need.
    pub(super) corruptions: Vec<SnapshotCorruption>,
}

impl RecoveredNodeState {
    /// The empty log of a node that has just become a member. Its first batch was one append.
    pub(super) fn new_member(
        bootstrap: MembershipConfig,
        bounds: NodeLimits,
        log_budget: &LogSizeBudget,
        store: &NodeStorage,
    ) -> Self {
        let replicated_state = initial_replicated_state(bootstrap, bounds);
        Self {
            log: ReplicaLog::new(replicated_state.clone(), bounds.recent_bytes_max),
            hard_state: HardState::default(),
            history_start: LastCompactedEntryInfo::default(),
            was_listed: false,
            suspect: false,
            appends: 1,
            base_replicated_state: replicated_state,
            log_size: log_budget.log_size(LogIndex(0)),
            reserved_bytes: store.wal.reserved_bytes(),
            has_cap: store.has_cap(),
            clock_jumps: store.clock_jumps(),
            corruptions: Vec::new(),
        }
    }
}

/// Settings that affect how the disk is read.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct NodeRecoveryConfig {
    pub(super) limits: NodeLimits,
    /// A directory of any other feature level is rejected and left unchanged.
    pub(super) supports: FeatureLevelRange,
    /// A node skips the entries that a snapshot covers, and verifies them later. Tools read and keep everything that is there.
    pub(super) is_node: bool,
}

/// Reads snapshots and log of that identity, and prepares the log for appends.
pub(super) fn recover(
    disk: &mut dyn DiskBackend,
    identity: &DataDirectoryIdentity,
    settings: NodeRecoveryConfig,
    log_budget: &LogSizeBudget,
) -> Result<(NodeStorage, RecoveredNodeState), StorageOpenError> {
    let (mut store, mut recovered) = read(disk, identity, settings, log_budget)?;
    new_cluster::begin(disk, identity, &mut store, &mut recovered)?;
    let configuration = &recovered.log.replicated_state().configuration;
    let is_only_voter = configuration.is_voter(identity.member) && configuration.voters().count() == 1;
    if recovered.suspect && is_only_voter {
        let directory = disk.directory();
        return Err(StorageOpenError::Identity(format!(
            "the end of the log in {directory} is corrupt, and no other voter has a copy: acknowledged operations may be lost; \
             restore the directory from a copy, or keep what is left with 'raft-node recover --data-dir {directory} --as-single-voter'"
        )));
    }
    Ok((store, recovered))
}

/// Reads snapshots and log of that identity.
pub(super) fn read(
    disk: &mut dyn DiskBackend,
    identity: &DataDirectoryIdentity,
    settings: NodeRecoveryConfig,
    log_budget: &LogSizeBudget,
) -> Result<(NodeStorage, RecoveredNodeState), StorageOpenError> {
    let NodeRecoveryConfig {
        limits: bounds,
        supports,
        is_node,
    } = settings;
    let directory = disk.directory();
    let owner = identity.log_owner().get();
    let compacted = Wal::<LogEntry>::compacted_through_of(disk, owner)?;
    let first_from = (compacted > LogIndex(0)).then_some(compacted);
    let (mut snapshots, corruptions) = SnapshotStore::open_keeping_first(disk, first_from)?;
    let (base, replicated_state) = base::find(disk, &snapshots, compacted, &corruptions, supports)?
        .unwrap_or_else(|| {
            let bootstrap = MembershipConfig::new(LogIndex(0), identity.bootstrap.clone());
            (
                LogPosition::default(),
                initial_replicated_state(bootstrap, bounds),
            )
        });
    let log = ReplicaLog::after_snapshot(base, replicated_state.clone(), bounds.recent_bytes_max);
    let mut replay = WalReplayer::new(identity.member, log, log_budget.log_size(base.index), compacted);
    let options = WalOptions {
        reserved_bytes_max: bounds.uncommitted_bytes_max as u64,
        skip_through: is_node.then_some(base.index.0),
        ..WalOptions::new(owner)
    };
    let opened = Wal::open(disk, options, &mut |visit| Ok(replay.visit(visit)?));
    // This version may not understand the entries after the entry that raised the feature level, so the level is checked before
    // errors.
    let level = replay.log.replicated_state().feature_level;
    supports
        .check(level)
        .map_err(|why| unsupported(&directory, why))?;
    let (wal, recovery) = opened?;
    let log_checked = DataDirectoryIdentity::check_log(Some(identity), &recovery, &directory);
    plant!(LogDeletedIdentityKept, let log_checked = Ok(()));
    log_checked?;
    if let Some(problem) = replay.mismatch {
        let file = snapshots.file(base.index);
        return Err(StorageOpenError::Identity(format!(
            "{file} does not match the log that follows it: {problem}; {REPLACE_MEMBER_ADVICE}"
        )));
    }
    if is_node && recovery.suspect_tail && replay.ends_before_newest(&snapshots) {
        // The log would begin after that snapshot. The leader sends the lost entries again instead.
        snapshots.discard_newest();
        snapshots.write_now(disk)?;
        return read(disk, identity, settings, log_budget);
    }
    let mut store = NodeStorage::open(disk, wal, snapshots)?;
    let mut appends = if replay.has_base_entry {
        0
    } else {
        base::discard_log(disk, &mut store, base)?
    };
    let mut log = replay.log;
    let mut base_replicated_state = replicated_state;
    let mut log_size = replay.log_size;
    if let Some((position, replicated_state)) = base::find_later(disk, &store.snapshots, &mut log, supports)?
    {
        appends = appends.max(base::discard_log(disk, &mut store, position)?);
        log = ReplicaLog::after_snapshot(position, replicated_state.clone(), bounds.recent_bytes_max);
        base_replicated_state = replicated_state;
        log_size.reset(position.index);
    }
    if is_node {
        store.keep_first_snapshot();
    }
    let base = log.base().position.index;
    let entries = log.last().index - base;
    log_size.scale_to(store.wal.bytes_per_record_from(base + 1).saturating_mul(entries));
    let configuration = &log.replicated_state().configuration;
    let was_listed = replay.was_listed || configuration.member(identity.member).is_some();
    let recovered = RecoveredNodeState {
        history_start: store.history_start(&log),
        log,
        hard_state: replay.hard_state,
        was_listed,
        suspect: recovery.suspect_tail,
        appends,
        base_replicated_state,
        log_size,
        reserved_bytes: store.wal.reserved_bytes(),
        has_cap: store.has_cap(),
        clock_jumps: store.clock_jumps(),
        corruptions,
    };
    Ok((store, recovered))
}

/// The replicated state of a cluster's empty log.
fn initial_replicated_state(bootstrap: MembershipConfig, bounds: NodeLimits) -> ReplicatedState {
    ReplicatedState {
        sessions: SessionTable::with_limit(bounds.sessions_max),
        ..ReplicatedState::new(bootstrap)
    }
}
