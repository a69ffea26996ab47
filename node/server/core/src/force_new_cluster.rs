//! Disaster recovery: a member of a cluster that has lost its majority permanently becomes the only voter of a new cluster, which
//! keeps the operations that this member holds.
//!
//! Only the identity file changes, and in one step: it records the old cluster, the owner of the log and its last entry. The next
//! start appends the first entry of the new cluster. Whenever the process ends, the directory is therefore either the old member's or
//! the new member's.

use raftlog_application::consensus::ReplicaLog;
use raftlog_model::ids::{ClusterId, LogIndex, MemberId, NodeNumber, OperationIndex, Term};
use raftlog_raft::log::LastCompactedEntryInfo;
use raftlog_raft::membership::MembershipConfig;
use raftlog_raft::message::LogPosition;
use raftlog_storage::identity::{DataDirectoryIdentity, IdentityBeforeForcedRecovery, ServerBinaryKind};
use raftlog_storage::{DiskBackend, StorageOpenError};

use super::api::{OperationPosition, SnapshotPolicy};
use super::history_file::RetainedHistoryStart;
use super::log_budget::LogSizeBudget;
use super::metadata_file::MetadataFile;
use super::recovery;

/// A member whose process does not run, as its data directory describes it.
#[derive(Debug)]
pub struct OfflineMember {
    identity: DataDirectoryIdentity,
    cluster: ClusterId,
    log: ReplicaLog,
    /// Its log on disk begins after this entry.
    pub before_log: LastCompactedEntryInfo,
    /// The position of the last operation through that entry, if a snapshot tells it.
    pub log_start: Option<OperationPosition>,
    /// Its history begins after this operation, if that history has moved to its replicator.
    pub moved_after: Option<OperationIndex>,
    /// The last configuration in its log.
    pub members: MembershipConfig,
    /// Its last entry.
    pub last: LogPosition,
    /// Index of the last operation in its log.
    pub operations: OperationIndex,
    /// Index of the last operation that it knows to be committed.
    pub committed: OperationIndex,
    /// Number of client sessions in its replicated state.
    pub sessions: usize,
    /// The end of its log is corrupt: entries that it acknowledged may be missing.
    pub suspect: bool,
}

/// A member of a cluster, by its IDs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemberIdentity {
    /// The cluster's ID.
    pub cluster: ClusterId,
    /// The member's ID.
    pub member: MemberId,
}

impl OfflineMember {
    /// Reads a data directory. Like a start of the node, this completes an interrupted write.
    pub fn open(disk: &mut dyn DiskBackend) -> Result<Self, StorageOpenError> {
        let directory = disk.directory();
        let rejected = |why: &str| StorageOpenError::Identity(format!("data directory {directory} {why}"));
        let identity = DataDirectoryIdentity::load(disk)?
            .ok_or_else(|| rejected("has no identity file: give the data directory of a node"))?;
        identity.check(ServerBinaryKind::Node, identity.node, &directory)?;
        let cluster = identity.cluster.filter(|_| identity.formed);
        let cluster = cluster.ok_or_else(|| {
            rejected(
                "belongs to no cluster, so it holds no operations: start the node with an empty directory",
            )
        })?;
        let log_budget = LogSizeBudget::of_disk(SnapshotPolicy::default(), disk)?;
        let (store, recovered) = recovery::read(
            disk,
            &identity,
            recovery::NodeRecoveryConfig::default(),
            &log_budget,
        )?;
        let replicated_state = recovered.log.replicated_state();
        if recovery::single_voter(&identity, replicated_state, recovered.log.last().index + 1).is_none() {
            return Err(rejected(
                "belongs to a node that the last configuration in its log does not list: recover another member",
            ));
        }
        Ok(Self {
            cluster,
            members: replicated_state.configuration.clone(),
            last: recovered.log.last(),
            operations: replicated_state.operation_index,
            committed: recovered.log.operation_index_at(recovered.log.committed()),
            sessions: replicated_state.sessions.len(),
            suspect: recovered.suspect,
            before_log: recovered.history_start,
            log_start: store.start_of_log().map(|start| start.position),
            moved_after: store.history.stored().map(|start| start.position.index),
            log: recovered.log,
            identity,
        })
    }

    /// Lets [`OfflineMember::force_new_cluster`] give it the number and the addresses of another member, to run beside that member's
    /// replicator.
    pub fn take_place_of(&mut self, node: NodeNumber) -> Result<(), StorageOpenError> {
        if node != self.node() && (self.is_recovered() || self.members.node(node).is_none()) {
            return Err(StorageOpenError::Identity(format!(
                "the cluster of node {} has no node {node}: give the --id of a member, and a directory that was not recovered yet",
                self.node()
            )));
        }
        self.identity.node = node;
        Ok(())
    }

    /// The term of an operation in its log; `None` if a snapshot covers the operation.
    pub fn term_of(&self, operation: OperationIndex) -> Option<Term> {
        self.log.term_at(self.log.log_index_of(operation)?)
    }

    /// The cluster that the recovery leaves, or has just left.
    pub fn old_cluster(&self) -> ClusterId {
        let recovered = self.identity.recovered.filter(|_| self.is_recovered());
        recovered.map_or(self.cluster, |from| from.cluster)
    }

    /// Like [`NodeInput::AcceptHistoryLoss`](crate::NodeInput::AcceptHistoryLoss), for a node that does not run.
    pub fn accept_history_loss(disk: &mut dyn DiskBackend) -> Result<(), StorageOpenError> {
        let mut file = MetadataFile::<RetainedHistoryStart>::open(disk)?;
        file.set(None);
        if let Some((_, op)) = file.next_op() {
            disk.execute(&op)?;
        }
        Ok(())
    }

    /// The version of the configuration that removed the member, if a voter has reported it.
    pub fn removed_by(&self) -> Option<LogIndex> {
        self.identity.removed_by
    }

    /// The node's number.
    pub fn node(&self) -> NodeNumber {
        self.identity.node
    }

    /// The IDs under which it starts next.
    pub fn identity(&self) -> MemberIdentity {
        MemberIdentity {
            cluster: self.cluster,
            member: self.identity.member,
        }
    }

    /// Whether it was recovered and has not started since.
    pub fn is_recovered(&self) -> bool {
        let recovered = self.identity.recovered;
        recovered.is_some_and(|from| self.last.index <= from.after + 1)
    }

    /// Makes it the only voter of a new cluster. This cannot be undone.
    pub fn force_new_cluster(
        &self,
        disk: &mut dyn DiskBackend,
        random: &mut dyn rand::Rng,
    ) -> Result<MemberIdentity, StorageOpenError> {
        let voter = MemberIdentity {
            cluster: ClusterId::random(random),
            member: MemberId::random(random),
        };
        let identity = DataDirectoryIdentity {
            cluster: Some(voter.cluster),
            member: voter.member,
            recovered: Some(IdentityBeforeForcedRecovery {
                cluster: self.cluster,
                log_owner: self.identity.log_owner(),
                after: self.last.index,
            }),
            removed_by: None,
            ..self.identity.clone()
        };
        disk.execute(&identity.store())?;
        complete(disk, &identity)?;
        Ok(voter)
    }

    /// Completes an interrupted [`OfflineMember::force_new_cluster`].
    pub fn complete(&self, disk: &mut dyn DiskBackend) -> Result<(), StorageOpenError> {
        complete(disk, &self.identity)
    }
}

/// Appends the first entry of the new cluster that the identity records.
pub(super) fn complete(
    disk: &mut dyn DiskBackend,
    identity: &DataDirectoryIdentity,
) -> Result<(), StorageOpenError> {
    let log_budget = LogSizeBudget::of_disk(SnapshotPolicy::default(), disk)?;
    recovery::recover(
        disk,
        identity,
        recovery::NodeRecoveryConfig::default(),
        &log_budget,
    )?;
    Ok(())
}
