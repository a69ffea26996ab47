//! Full disks and logs, volumes that are filling, and snapshots that fail, as parts of the conditions Available and Degraded.

use super::Context;
use super::degraded::degraded;
use crate::controller::report::condition::ConditionState;
use crate::controller::report::disks::{self, DISK_FILLING};
use crate::controller::view::pod::PodView;
use crate::controller::view::space::{self, Lack};
use crate::text::excerpt;

/// Reason: disks are full.
pub const DISK_FULL: &str = "DiskFull";
/// Reason: too many disks complete no writes.
const DISK_STALLED: &str = "DiskStalled";
/// Reason: logs have reached their maximum size.
pub const LOG_FULL: &str = "LogFull";
/// Reason: a node gets no new snapshots.
pub const SNAPSHOTS_FAIL: &str = "SnapshotsFail";

/// A snapshot may fail while a replicator restarts.
const SNAPSHOT_ATTEMPTS_MIN: u64 = 3;

impl Context<'_> {
    /// Why the cluster commits no submissions, as reason and message, if that is because of disks or logs.
    pub(super) fn refusal(&self) -> Option<(&'static str, String)> {
        let Some(lack) = space::refusal(&self.observed.pods, self.raft) else {
            let pods = self.stalled?;
            return Some((
                DISK_STALLED,
                format!("submissions wait, as the disk completes no writes in {pods}: check the volumes"),
            ));
        };
        Some(match lack {
            Lack::Disk => (
                DISK_FULL,
                format!("submissions are refused, as {}", self.full_disks()),
            ),
            Lack::Log => (
                LOG_FULL,
                format!("submissions are refused, as {}", self.full_logs()),
            ),
        })
    }

    /// Any full disk or log, whether submissions are refused or not.
    pub(super) fn lack_of_room(&self) -> Option<ConditionState> {
        let lacks = self.nodes().filter_map(|(_, status)| space::lack(status));
        Some(match lacks.min()? {
            Lack::Disk => degraded(DISK_FULL, self.full_disks()),
            Lack::Log => degraded(LOG_FULL, self.full_logs()),
        })
    }

    fn full_disks(&self) -> String {
        let pods = self.pods_that_lack(Lack::Disk);
        match self.next_replacement() {
            Some(next) => format!(
                "the disk is full in {pods}, and the volumes cannot grow (see StorageResizeUnsupported): {next}"
            ),
            None => format!(
                "the disk is full in {pods}: raise spec.storage.size, or delete other files on the volume; if volumes cannot grow, raise \
                 it all the same, and this message says how to replace them"
            ),
        }
    }

    fn full_logs(&self) -> String {
        let pods = self.pods_that_lack(Lack::Log);
        format!(
            "the log has reached its maximum size in {pods}: the replicator has to execute more operations, see ExecutorFailing and \
             ExecutionLagging"
        )
    }

    fn pods_that_lack(&self, lack: Lack) -> String {
        let lacking = self
            .nodes()
            .filter(|(_, status)| space::lack(status) == Some(lack));
        let names: Vec<&str> = lacking.map(|(pod, _)| pod.name.as_str()).collect();
        names.join(", ")
    }

    fn nodes(&self) -> impl Iterator<Item = (&PodView, &raftlog_proto::v1::NodeStatus)> {
        let pods = self.observed.pods.values();
        pods.filter_map(|pod| Some((pod, pod.node.as_ref()?)))
    }

    pub(super) fn failing_snapshots(&self) -> Option<ConditionState> {
        self.nodes().find_map(|(pod, status)| {
            let failure = status.snapshot_failure.as_ref();
            let failure = failure.filter(|failure| failure.attempts >= SNAPSHOT_ATTEMPTS_MIN)?;
            let message = format!(
                "the node of {} gets no new snapshots, without which its log grows until it is full: {}",
                pod.name,
                excerpt(&failure.message)
            );
            Some(degraded(SNAPSHOTS_FAIL, message))
        })
    }

    /// A warning: some clusters on small volumes use most of them all the time.
    pub(super) fn filling_disks(&self) -> Option<ConditionState> {
        let filling = self.disks.iter().filter(|(_, disk)| disk.filling);
        let pods = filling.filter_map(|(node, _)| self.observed.pods.get(node));
        let message = disks::warning(pods.map(|pod| pod.name.as_str()))?;
        Some(ConditionState::new("Degraded", false, DISK_FILLING, message))
    }
}
