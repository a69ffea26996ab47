//! Full disks and logs, volumes that are filling, and snapshots that fail, as parts of the conditions Available and Degraded.

use raftlog_health::WriteAvailability;
use raftlog_health::member::{self, MemberSpaceShortage};
use raftlog_proto::v1::NodeStatus;

use super::{ClusterStatusContext, degraded_by};
use crate::controller::report::condition::StatusConditionValue;
use crate::controller::report::disks::{self, DISK_FILLING, NEED_LESS_SPACE};

/// Reason: disks are full.
pub const DISK_FULL: &str = "DiskFull";
/// Reason: disks complete no writes.
pub const DISK_STALLED: &str = "DiskStalled";
/// Reason: logs have reached their maximum size.
pub const LOG_FULL: &str = "LogFull";
/// Reason: a node gets no new snapshots.
pub const SNAPSHOTS_FAIL: &str = "SnapshotsFail";

/// A snapshot may fail while a replicator restarts.
const SNAPSHOT_ATTEMPTS_MIN: u64 = 3;

impl ClusterStatusContext<'_> {
    /// Why the cluster commits no submissions, as reason and message, if that is because of disks or logs.
    pub(super) fn rejection(&self) -> Option<(&'static str, String)> {
        let writes = match self.health.writes() {
            // Nodes of different clusters are the more urgent problem.
            _ if self.health.clusters.len() > 1 => return None,
            _ if self.health.majority_needs_disk_space() => {
                WriteAvailability::NoSpace(Some(MemberSpaceShortage::Disk))
            }
            writes => writes,
        };
        let (reason, why) = match writes {
            WriteAvailability::NoSpace(Some(MemberSpaceShortage::Disk)) => (DISK_FULL, self.full_disks()),
            WriteAvailability::NoSpace(Some(MemberSpaceShortage::Log)) => (LOG_FULL, self.full_logs()),
            WriteAvailability::NoSpace(None) => (
                DISK_FULL,
                "the leader reports that the disks or logs of too many members are full: raise spec.storage.size, or see ExecutorFailing".into(),
            ),
            WriteAvailability::Stalled if self.is_stalled => {
                let votes = |status: &NodeStatus| self.health.reachable_voters().any(|voter| voter.member_id == status.member_id);
                let pods = self.pods_with(|status| status.disk_stalled && votes(status));
                let message = format!("submissions wait, as the disk completes no writes in {pods}: check the volumes");
                return Some((DISK_STALLED, message));
            }
            _ => return None,
        };
        Some((reason, format!("submissions are refused, as {why}")))
    }

    /// Any full disk or log, whether submissions are rejected or not.
    pub(super) fn lack_of_space(&self) -> Option<StatusConditionValue> {
        let lacks = self.observed.statuses().filter_map(member::space_shortage);
        Some(match lacks.min()? {
            MemberSpaceShortage::Disk => degraded_by(DISK_FULL, self.full_disks()),
            MemberSpaceShortage::Log => degraded_by(LOG_FULL, self.full_logs()),
        })
    }

    fn full_disks(&self) -> String {
        let pods = self.pods_with(|status| member::space_shortage(status) == Some(MemberSpaceShortage::Disk));
        let growth = match (self.next_replacement(), self.growth_blocker()) {
            (Some(next), _) => format!(
                "the disk is full in {pods}, and the volumes cannot grow (see StorageResizeUnsupported): {next}"
            ),
            (None, Some(blocker)) => {
                format!("the disk is full in {pods}, and the volumes cannot grow: {blocker}")
            }
            (None, None) if self.desired.cluster.spec.storage.max_size.is_some() => {
                format!(
                    "the disk is full in {pods}: VolumeNearlyFull says whether the volume grows, and what to do"
                )
            }
            (None, None) => format!(
                "the disk is full in {pods}: raise spec.storage.size, or delete other files on the volume; if volumes cannot grow, raise \
                 it all the same, and this message says how to replace them"
            ),
        };
        format!("{growth}; {NEED_LESS_SPACE}")
    }

    fn full_logs(&self) -> String {
        let pods = self.pods_with(|status| member::space_shortage(status) == Some(MemberSpaceShortage::Log));
        format!(
            "the log has reached its maximum size in {pods}: the replicator has to execute more operations, see ExecutorFailing and \
             ExecutionLagging"
        )
    }

    pub(super) fn failing_snapshots(&self) -> Option<StatusConditionValue> {
        self.observed.responding().find_map(|(pod, status)| {
            let failure = status.snapshot_failure.as_ref();
            failure.filter(|failure| failure.attempts >= SNAPSHOT_ATTEMPTS_MIN)?;
            let message = format!(
                "the node of {0} gets no new snapshots, without which its log grows until it is full: run kubectl logs {0} --container \
                 node for the error",
                pod.name
            );
            Some(degraded_by(SNAPSHOTS_FAIL, message))
        })
    }

    /// A warning: some clusters on small volumes use most of them all the time.
    pub(super) fn filling_disks(&self) -> Option<StatusConditionValue> {
        let filling = self.disks.iter().filter(|(_, disk)| disk.filling);
        let pods = filling.filter_map(|(node, _)| self.observed.pods.get(node));
        let pods: Vec<_> = pods.collect();
        if pods.is_empty() {
            return None;
        }
        let message = format!(
            "{}: raise spec.storage.size in time, as a cluster accepts no submissions once the disks of a majority are full; \
             {NEED_LESS_SPACE}. VolumeNearlyFull says whether the volume grows by itself",
            disks::shortage(&pods)
        );
        Some(StatusConditionValue::new(
            "Degraded",
            false,
            DISK_FILLING,
            message,
        ))
    }
}
