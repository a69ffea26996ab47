//! The directory of a replicator: the operations that it holds, and how they fit the log of the node.

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};

use raftlog_core::{MemberIdentity, OfflineMember};
use raftlog_history::{HistoryForkPoint, OfflineReplicatorLog, OfflineReplicatorLogError, file_of, fork};
use raftlog_model::ids::{ClusterId, NodeNumber, OperationIndex};
use raftlog_model::lineage::is_after_erasure;
use raftlog_replicate_log::{ChunkRange, OperationPosition};
use raftlog_storage::identity::{DataDirectoryIdentity, ServerBinaryKind};
use raftlog_storage::{DiskBackend as _, FileSystemDiskBackend, quarantine};
use serde_json::{Value, json};

use super::NodeRecoverCommandError;

/// The report lists this many damaged chunks at most, because Kubernetes cuts it off at 4 KiB.
const LISTED_CHUNKS_MAX: usize = 16;

pub(super) struct ReplicatorDataDirectory {
    path: PathBuf,
    pub(super) contents: ReplicatorDirectoryContents,
    /// Holds the lock.
    _disk: FileSystemDiskBackend,
}

pub(super) enum ReplicatorDirectoryContents {
    Empty,
    Unreadable(String),
    Log(ReplicatorLogSummary),
}

/// The committed operations of a replicator.
pub(super) struct ReplicatorLogSummary {
    pub(super) node: NodeNumber,
    cluster: ClusterId,
    pub(super) first: OperationIndex,
    pub(super) last: OperationIndex,
    pub(super) damaged: Vec<ChunkRange>,
    has_cutoffs: bool,
    pub(super) continuity: ReplicatorLogContinuity,
}

/// How the operations of a replicator relate to the log of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ReplicatorLogContinuity {
    /// The log continues them.
    Continued,
    /// The log continues the operations up to here, and the replicator has to discard the others.
    Until(OperationPosition),
    /// They end before the log begins.
    TooShort,
    /// Nothing shows that they belong to the log.
    Unrelated,
}

impl ReplicatorDataDirectory {
    /// Reads every file of the history, and changes none. `member` is absent if the node's directory cannot be read.
    pub(super) fn inspect(
        path: &Path,
        member: Option<&OfflineMember>,
    ) -> Result<Self, NodeRecoverCommandError> {
        if !path.is_dir() {
            return Err(NodeRecoverCommandError::Failed(format!(
                "the directory {} does not exist: give the --data-dir of the replicator, or an empty directory if that is lost",
                path.display()
            )));
        }
        let mut disk = FileSystemDiskBackend::open(path)?;
        if let Ok(Some(identity)) = DataDirectoryIdentity::load(&mut disk) {
            identity.check(ServerBinaryKind::Replicator, identity.node, &disk.directory())?;
        }
        let contents = read(path, &mut disk, member);
        Ok(Self {
            path: path.to_owned(),
            contents: contents
                .unwrap_or_else(|error| ReplicatorDirectoryContents::Unreadable(error.to_string())),
            _disk: disk,
        })
    }

    /// Has the replicator's next start move aside the operations that the recovered log does not continue.
    pub(super) fn prepare(&self, recovered: MemberIdentity) -> Result<(), NodeRecoverCommandError> {
        self.mark(recovered).map_err(|error| {
            NodeRecoverCommandError::Failed(format!(
                "cannot write to {}: {error}; correct that, and repeat this command",
                self.path.display()
            ))
        })
    }

    fn mark(&self, recovered: MemberIdentity) -> io::Result<()> {
        // A recorded fork is that of an earlier recovery.
        fork::forget(&self.path)?;
        let move_all = || quarantine::begin(&self.path, &recovered.member).map(drop);
        let held = match &self.contents {
            ReplicatorDirectoryContents::Empty => return Ok(()),
            ReplicatorDirectoryContents::Unreadable(_) => return move_all(),
            ReplicatorDirectoryContents::Log(held) => held,
        };
        match held.continuity {
            ReplicatorLogContinuity::Continued => Ok(()),
            ReplicatorLogContinuity::Until(position) => {
                let fork = HistoryForkPoint {
                    cluster: recovered.cluster,
                    index: position.index,
                    running_hash: position.running_hash,
                    node_log_start: held.has_cutoffs.then_some(position),
                };
                fork::record(&self.path, held.cluster, fork)
            }
            ReplicatorLogContinuity::TooShort | ReplicatorLogContinuity::Unrelated => move_all(),
        }
    }

    pub(super) fn add_to(&self, report: &mut Value) {
        match &self.contents {
            ReplicatorDirectoryContents::Empty => report["replicator"] = json!("empty"),
            ReplicatorDirectoryContents::Unreadable(error) => {
                report["replicator"] = json!("unreadable");
                report["replicator_error"] = json!(error);
            }
            ReplicatorDirectoryContents::Log(held) => {
                report["replicator"] = json!("read");
                report["replicator_node"] = json!(held.node);
                report["replicator_cluster_id"] = json!(held.cluster.to_string());
                report["replicator_first"] = json!(held.first);
                report["replicator_last"] = json!(held.last);
                let intact = held.damaged.first().map_or(held.last, |chunk| chunk.first - 1);
                report["replicator_intact_through"] = json!(intact);
                let listed = held.damaged.iter().take(LISTED_CHUNKS_MAX);
                report["replicator_damaged"] = listed
                    .map(|chunk| json!({"first": chunk.first, "last": chunk.last}))
                    .collect();
            }
        }
    }
}

impl fmt::Display for ReplicatorDataDirectory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Replicator: {} ", self.path.display())?;
        let held = match &self.contents {
            ReplicatorDirectoryContents::Log(held) if held.first <= held.last => held,
            ReplicatorDirectoryContents::Empty | ReplicatorDirectoryContents::Log(_) => {
                return write!(f, "holds no operations.");
            }
            ReplicatorDirectoryContents::Unreadable(error) => return write!(f, "cannot be read: {error}."),
        };
        write!(
            f,
            "holds operations {} to {}, for node {} of cluster {}.",
            held.first, held.last, held.node, held.cluster
        )?;
        for &chunk in &held.damaged {
            let ChunkRange { first, last } = chunk;
            let file = file_of(chunk);
            write!(
                f,
                "\nDamaged or missing: {file}, with operations {first} to {last}."
            )?;
        }
        Ok(())
    }
}

fn read(
    path: &Path,
    disk: &mut FileSystemDiskBackend,
    member: Option<&OfflineMember>,
) -> anyhow::Result<ReplicatorDirectoryContents> {
    anyhow::ensure!(
        !fork::is_interrupted(path)?,
        "the replicator has yet to move files after a recovery; start it once, and stop it when it serves"
    );
    let Some(mut history) = OfflineReplicatorLog::open(disk)? else {
        return Ok(ReplicatorDirectoryContents::Empty);
    };
    let damaged = history.damaged_chunks()?;
    let continuity = match member {
        Some(member) => check_continuity(&mut history, &damaged, member)?,
        None => ReplicatorLogContinuity::Unrelated,
    };
    Ok(ReplicatorDirectoryContents::Log(ReplicatorLogSummary {
        node: history.node,
        cluster: history.cluster,
        first: history.base() + 1,
        last: history.commit(),
        has_cutoffs: history.has_cutoffs(),
        damaged,
        continuity,
    }))
}

fn check_continuity(
    history: &mut OfflineReplicatorLog<'_>,
    damaged: &[ChunkRange],
    member: &OfflineMember,
) -> Result<ReplicatorLogContinuity, OfflineReplicatorLogError> {
    let is_same_cluster = [member.old_cluster(), member.identity().cluster].contains(&history.cluster);
    let before_log = member.before_log.operation_index;
    if is_same_cluster && history.commit() < before_log {
        return Ok(ReplicatorLogContinuity::TooShort);
    }
    let joint = if is_same_cluster && history.is_inside_hole(before_log)? {
        // A hole has no hash to compare, but both have committed this operation in one cluster.
        member.log_start.filter(|start| start.index == before_log)
    } else {
        history.position(before_log)?.map(|found| found.position)
    };
    let differs = joint.is_some_and(|joint| joint.running_hash != member.before_log.running_hash);
    if differs || history.base() > before_log || is_after_erasure(member.identity().cluster, history.cluster)
    {
        return Ok(ReplicatorLogContinuity::Unrelated);
    }
    let end = history.position(history.commit().min(member.operations))?;
    // Within one cluster, two logs are equal up to an operation that has the same term in both.
    let shared_end = end
        .map(|end| end.position)
        .filter(|end| is_same_cluster && member.term_of(end.index).is_none_or(|term| term == end.term));
    let log_replaces_damage = damaged.iter().any(|chunk| chunk.first > before_log);
    Ok(match (shared_end, joint) {
        (_, Some(joint)) if log_replaces_damage => ReplicatorLogContinuity::Until(joint),
        (Some(end), _) if end.index == history.commit() => ReplicatorLogContinuity::Continued,
        (Some(position), _) | (None, Some(position)) => ReplicatorLogContinuity::Until(position),
        (None, None) => ReplicatorLogContinuity::Unrelated,
    })
}
