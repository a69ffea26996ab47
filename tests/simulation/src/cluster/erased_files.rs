//! Once a member reports an erasure as done, none of its files has the data, then or later. So its disks are searched at the report, and
//! from then on everything that it writes. The report of a replicator alone covers that replicator's disk.

use raftlog_model::ids::{NodeNumber, OperationIndex};
use raftlog_storage::DataFileName;

use super::SimCluster;
use super::processes::PodProcessKind;
use crate::coverage::CoveragePoint;
use crate::disk::SimDisk;
use crate::durable::after_power_failure;
use crate::secrets;

impl SimCluster {
    /// Records the erasures that a pod reports as done after an event.
    pub(super) fn observe_erasures(&mut self, number: NodeNumber) {
        let last = self.invariants.erasures.last;
        if let Some(replicator) = &self.pods[&number].replicator {
            self.record_check(self.invariants.erasures.check_applied(replicator.erasure().last));
        }
        let pod = self.pod(number);
        let of_replicator = pod
            .replicator
            .as_ref()
            .map(|replicator| replicator.erasure().erased_through);
        if let Some(through) = of_replicator.filter(|through| *through > pod.replicator_erased_through) {
            pod.replicator_erased_through = through;
            self.search_disk(number, PodProcessKind::Replicator);
            self.disrupt_pass(number);
        }
        let before = self.promised_erasure(number, PodProcessKind::Node);
        if before < last
            && let Some(member) = self.pods[&number].member
            && let Some(through) = self.reported_erasure(number).filter(|through| *through > before)
        {
            self.count(CoveragePoint::ErasureDone);
            self.erased_through.insert(member, through);
            self.search_disk(number, PodProcessKind::Node);
            self.search_disk(number, PodProcessKind::Replicator);
            self.disrupt_finished_member(number);
        }
    }

    fn reported_erasure(&self, number: NodeNumber) -> Option<OperationIndex> {
        let process = self.pods[&number].node.as_ref()?;
        Some(process.node.status(self.pod_time(number)).erased_through())
    }

    /// The last erasure that must have been applied to the files of a process.
    pub(super) fn promised_erasure(&self, number: NodeNumber, process: PodProcessKind) -> OperationIndex {
        let pod = &self.pods[&number];
        let of_member = pod.member.and_then(|member| self.erased_through.get(&member));
        let of_member = of_member.copied().unwrap_or_default();
        match process {
            PodProcessKind::Node => of_member,
            PodProcessKind::Replicator => of_member.max(pod.replicator_erased_through),
        }
    }

    fn disk_of(&self, number: NodeNumber, process: PodProcessKind) -> &SimDisk {
        match process {
            PodProcessKind::Node => &self.pods[&number].node_disk,
            PodProcessKind::Replicator => &self.pods[&number].replicator_disk,
        }
    }

    /// Searches the files as they are, and as a power failure would leave them.
    pub(super) fn search_disk(&mut self, number: NodeNumber, process: PodProcessKind) {
        if self.promised_erasure(number, process) > OperationIndex(0) {
            let disk = &self.disk_of(number, process).content;
            let mut found = secrets::on_disk(disk);
            found.extend(secrets::on_disk(&after_power_failure(
                disk,
                &mut self.random.clone(),
            )));
            self.check_secrets(number, process, &found);
        }
    }

    /// Searches what a disk is about to write.
    pub(super) fn search_next_write(&mut self, number: NodeNumber, process: PodProcessKind) {
        let disk = self.disk_of(number, process);
        let Some(op) = disk.next_op().filter(|_| self.options.erases) else {
            return;
        };
        if disk.lacks_space_to_replace(op) {
            return self.count(CoveragePoint::ReplacementHeld);
        }
        let found = secrets::written_by(op);
        self.check_secrets(number, process, &found);
    }

    fn check_secrets(
        &mut self,
        number: NodeNumber,
        process: PodProcessKind,
        found: &[(DataFileName, String)],
    ) {
        let promised = self.promised_erasure(number, process);
        let verdict = self
            .invariants
            .erasures
            .stored(&format!("{process:?} {number}"), found, promised);
        self.record_check(verdict);
    }

    /// Describes a member that has to make progress, and does not report the last erasure as done.
    pub(super) fn unfinished_erasure(&self) -> Option<String> {
        let last = self.invariants.erasures.last;
        let is_behind = |number: &NodeNumber| {
            self.belongs(*number) && self.reported_erasure(*number).unwrap_or_default() < last
        };
        let number = self.live_pods.iter().copied().find(is_behind)?;
        let replicator = self.pods[&number].replicator.as_ref();
        let progress = replicator.map(raftlog_replicator::core::ReplicatorCore::erasure);
        Some(format!(
            "{last} at pod {number}, whose replicator has {progress:?}"
        ))
    }
}
