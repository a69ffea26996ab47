//! The invariants of members that keep their history. No member has a gap: its two disks together have every operation that it has
//! acknowledged. A majority has acknowledged each committed operation, so each can still be read.

use std::time::Duration;

use raftlog_core::{HistoryState, NodeConfig};
use raftlog_history::DamagedChunk;
use raftlog_model::feature::FeatureLevelRange;
use raftlog_model::ids::{NodeNumber, OperationIndex};
use raftlog_replicate_log::RetainedHistory;
use raftlog_storage::DataFileName;

use super::processes::PodProcessKind;
use super::recovery::SurvivingNodeDisk;
use super::{SimCluster, violation};
use crate::coverage::CoveragePoint;
use crate::durable::{SimNodeDiskContents, SimOnDiskOperations, after_power_failure};
use crate::invariants::history_is_complete;
use crate::violation::{InvariantResult, InvariantViolation, check_invariant};

const NO_GAP: &str = "no member has a gap";
const READABLE: &str = "acknowledged operations can be read";

impl SimCluster {
    /// Observes where the logs of a pod begin.
    pub(super) fn observe_history(&mut self, number: NodeNumber) {
        let pod = &self.pods[&number];
        let raft = pod.node.as_ref().and_then(|process| process.node.raft());
        let of_node = raft.map_or_default(|raft| raft.history_start().operation_index);
        let of_replicator = pod
            .replicator
            .as_ref()
            .map(|replicator| replicator.position().log_begins_after());
        let kept_through = pod.kept_through;
        if let Some(kept_after) = self.kept_after {
            self.record_check(history_is_complete(
                "node",
                number,
                of_node,
                kept_after.max(kept_through),
            ));
            self.record_check(history_is_complete(
                "replicator",
                number,
                of_replicator.unwrap_or_default(),
                kept_after,
            ));
        }
    }

    /// Checks that a leader with the whole history does not look for a member that has more.
    pub(super) fn observe_history_holders(&mut self, number: NodeNumber) {
        let raft = self.pods[&number]
            .node
            .as_ref()
            .and_then(|process| process.node.raft());
        let Some(raft) = raft.filter(|_| self.kept_after == Some(OperationIndex(0))) else {
            return;
        };
        let now = self.pod_time(number);
        let holder = raft
            .progress()
            .find_map(|(member, _)| raft.history_holder(now, member));
        self.record_check(check_invariant(
            holder.is_none(),
            "a leader with the whole history sends it",
            || format!("node {number} lets a follower wait for the history of {holder:?}"),
        ));
    }

    /// Records a replicator's report of the history that it keeps.
    pub(super) fn observe_kept(&mut self, number: NodeNumber, kept: RetainedHistory) {
        self.end_skipping_when_whole(number, kept.kept_through);
        let pod = self.pod(number);
        if kept.kept_through >= pod.kept_through {
            pod.kept_through = kept.kept_through;
            if std::mem::take(&mut pod.is_emptied) {
                self.count(CoveragePoint::HistoryRegained);
            }
        }
    }

    /// Whether replicators may have the only copy of operations. Without snapshots, erasures and expiry, a node discards none.
    fn moves_history(&self) -> bool {
        self.kept_after.is_some() && (self.options.snapshot_every > 0 || self.options.has_server_operations())
    }

    /// Whether a node may rely on operations that its replicator has lost. Such a member counts as no copy.
    pub(super) fn has_lost_history(&self, number: NodeNumber) -> bool {
        let pod = &self.pods[&number];
        self.moves_history() && (pod.is_emptied || pod.replicator_disk.is_corrupt())
    }

    /// Whether a replicator may lose its data, because the other members have every operation.
    pub(super) fn may_lose_history(&self, number: NodeNumber) -> bool {
        !self.moves_history()
            || self.pods[&number]
                .member
                .is_some_and(|member| self.can_do_without(member))
    }

    /// The last chunk that a new file covers is still on disk. A crash would show its loss too, but seldom comes in that short time.
    pub(super) fn check_replacement(&mut self, number: NodeNumber, new: DataFileName) {
        let disk = &self.pods[&number].replicator_disk;
        if !self.options.expires || self.kept_after.is_none() || disk.is_corrupt() {
            return;
        }
        let end = |file: DataFileName| DataFileName::parse_chunk(&file.to_string()).map(|(_, last)| last);
        let has_original = disk.content.names().into_iter().any(|old| end(old) == end(new));
        self.record_check(check_invariant(has_original, READABLE, || {
            format!("replicator {number} has removed a chunk before {new} is on disk")
        }));
    }

    /// Empties a replicator with a damaged chunk. Damage is a violation unless the disk has rotted.
    pub(super) fn chunk_damaged(&mut self, number: NodeNumber, damaged: &DamagedChunk) {
        if !self.pods[&number].replicator_disk.is_corrupt() {
            return self.record_check(violation(READABLE, format!("pod {number}: {damaged}")));
        }
        self.count(CoveragePoint::ChunkDamaged);
        self.empty_replicator(number);
    }

    pub(super) fn empty_replicator(&mut self, number: NodeNumber) {
        self.kill_replicator(number, true);
        self.wipe_replicator(number);
        self.start_one_soon(number, PodProcessKind::Replicator, Duration::from_secs(5));
    }

    pub(super) fn history_state(&self, number: NodeNumber) -> Option<HistoryState> {
        let process = self.pods[&number].node.as_ref()?;
        Some(process.node.status(self.pod_time(number)).retention.history)
    }

    /// Whether a pod reports the history that its flags call for.
    pub(super) fn has_settled_history(&self, number: NodeNumber) -> bool {
        let pod = &self.pods[&number];
        let keeps_history = pod.cap.is_none() || pod.retain_all.contains(&PodProcessKind::Node);
        let Some(replicator) = &pod.replicator else {
            return false;
        };
        match self.history_state(number) {
            Some(HistoryState::InLog) => keeps_history,
            Some(HistoryState::InReplicator) => {
                keeps_history && pod.retention.history_start == Some(replicator.position().base.index)
            }
            Some(HistoryState::NotKept) => !keeps_history && replicator.progress().history.is_none(),
            _ => false,
        }
    }

    /// Checks the disks of the pods that have crashed or skipped operations since the last call.
    pub(super) fn inspect_disks(&mut self) {
        while let Some(number) = self.to_inspect.pop_first() {
            // A check does not change the random choices of the run, so recorded seeds outlast changes of the check.
            let random = self.random.clone();
            let verdict = self.inspect(number);
            self.random = random;
            self.record_check(verdict);
            self.search_disk(number, PodProcessKind::Node);
            self.search_disk(number, PodProcessKind::Replicator);
        }
    }

    fn inspect(&mut self, number: NodeNumber) -> InvariantResult {
        let pod = &self.pods[&number];
        let (Some(kept_after), Some(member)) = (self.kept_after.or(pod.retention.whole_after), pod.member)
        else {
            return Ok(());
        };
        if pod.node_disk.is_corrupt() || pod.forged.is_some() || pod.replicator_disk.is_corrupt() {
            return Ok(());
        }
        let is_emptied = pod.is_emptied && pod.retention.whole_after.is_none();
        let (survivor, replicator) = self.read_disks(number).map_err(|error| InvariantViolation {
            invariant: READABLE,
            what: format!("the disks of pod {number} cannot be read: {error}"),
        })?;
        let Some(survivor) = survivor else { return Ok(()) };
        let node = &survivor.contents;
        history_is_complete("member", number, node.history_after, kept_after)?;
        let after = if is_emptied {
            node.log.after
        } else {
            node.history_after
        };
        if after < node.log.after {
            self.count(CoveragePoint::OnlyCopyInspected);
            check_invariant(
                replicator.after <= after && node.log.after <= replicator.last(),
                NO_GAP,
                || {
                    format!(
                        "node {number} has given up the operations after {after} up to {}, but its replicator has only those after {} \
                     up to {} on disk",
                        node.log.after,
                        replicator.after,
                        replicator.last()
                    )
                },
            )?;
        }
        let acknowledged = self.invariants.acknowledged_by(member).max(node.log.after);
        for index in (after + 1).through(acknowledged) {
            let operation = replicator.get(index).or(node.log.get(index)).ok_or_else(|| {
                InvariantViolation {
                    invariant: READABLE,
                    what: format!(
                        "node {number} has acknowledged operation {index}, which is on neither of its disks"
                    ),
                }
            })?;
            self.invariants.kept(operation)?;
        }
        // An early survivor parts from its replicator below the cutoffs, and often inside a hole.
        let keeps_first = self.options.expires && !self.options.seed.is_multiple_of(2);
        if after < node.log.after
            && node.is_listed
            && (self.survivor.is_none() || self.one_in(3) && !keeps_first)
        {
            self.survivor = Some(survivor);
        }
        Ok(())
    }

    fn read_disks(
        &mut self,
        number: NodeNumber,
    ) -> anyhow::Result<(Option<SurvivingNodeDisk>, SimOnDiskOperations)> {
        let config = NodeConfig {
            supports: FeatureLevelRange::default(),
            ..self.node_config(number)
        };
        let pod = &self.pods[&number];
        let random = &mut self.random;
        let mut node_disk = after_power_failure(&pod.node_disk.content, random);
        let mut replicator_disk = after_power_failure(&pod.replicator_disk.content, random);
        let node = SimNodeDiskContents::read(config, &mut node_disk, random)?;
        let replicator = SimOnDiskOperations::of_replicator(number, &mut replicator_disk, random)?;
        Ok((
            node.map(|contents| SurvivingNodeDisk {
                number,
                disk: node_disk,
                contents,
            }),
            replicator,
        ))
    }
}
