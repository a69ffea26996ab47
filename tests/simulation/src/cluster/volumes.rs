//! The free space of volumes, in runs that begin or end without a cap. In [`SimAdminScenario::Crowd`](crate::SimAdminScenario::Crowd), the two disks of a pod share
//! one volume.

use std::time::Duration;

use raftlog_core::NodeInput;
use raftlog_model::ids::NodeNumber;
use raftlog_storage::sealed_segment_bytes;

use super::SimCluster;
use crate::coverage::CoveragePoint;
use crate::event::{SimEvent, SimEventTarget};
use crate::options::SimRetentionMode;

/// A crowded volume has space for this many segments of a replicator: the three that a node leaves to it, and one more.
const FREE_SEGMENTS: u64 = 4;

impl SimCluster {
    pub(super) fn fill_replicator_disk(&mut self, number: NodeNumber) {
        self.count(CoveragePoint::DiskFilled);
        self.pod(number).replicator_disk.limit_to(0);
        let at = self.soon(Duration::from_secs(10));
        self.event_queue
            .add(at, SimEventTarget::Pod(number), SimEvent::FreeDiskSpace);
    }

    /// Other files fill most of the volume of a pod.
    pub(super) fn crowd_volume(&mut self, number: NodeNumber) {
        let free_bytes = FREE_SEGMENTS * sealed_segment_bytes(self.options.volume_bytes);
        let pod = self.pod(number);
        let used_bytes = pod.node_disk.content.used_bytes() + pod.replicator_disk.content.used_bytes();
        pod.shared_bytes = Some(used_bytes + free_bytes);
    }

    /// Removes the other files, but only from volumes on which the replicator has taken over every operation despite them, and the node has
    /// discarded what it can.
    pub(super) fn clear_volumes(&mut self) {
        for number in self.numbers() {
            if self.has_caught_up(number)
                && self.has_shortest_log(number)
                && self.pod(number).shared_bytes.take().is_some()
            {
                self.count(CoveragePoint::CaughtUpWhileCrowded);
                self.handle_pod_event(number, &SimEvent::FreeDiskSpace);
            }
        }
    }

    fn has_shortest_log(&self, number: NodeNumber) -> bool {
        self.pods[&number].node.as_ref().is_some_and(|process| {
            let newest = process
                .node
                .status(self.pod_time(number))
                .retention
                .snapshot_index;
            process
                .node
                .raft()
                .is_some_and(|raft| raft.history_start().operation_index == newest)
        })
    }

    /// Limits each disk of a shared volume to what the other leaves, and reports the free space to the node.
    pub(super) fn update_free_space(&mut self, number: NodeNumber) {
        // A run with consumers reports a free space of its own.
        if self.options.history != SimRetentionMode::All || self.options.consumers {
            return;
        }
        let now = self.pod_time(number);
        let bytes = self.options.volume_bytes;
        let pod = self.pod(number);
        if let Some(shared) = pod.shared_bytes {
            pod.node_disk
                .limit_to(shared.saturating_sub(pod.replicator_disk.content.used_bytes()));
            pod.replicator_disk
                .limit_to(shared.saturating_sub(pod.node_disk.content.used_bytes()));
        }
        if let Some(process) = &mut pod.node {
            let free_bytes = pod.node_disk.free_bytes();
            process
                .node
                .handle(now, NodeInput::VolumeMeasured { bytes, free_bytes });
        }
    }
}
