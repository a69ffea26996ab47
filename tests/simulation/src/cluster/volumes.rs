//! The free space of volumes, in runs that keep all operations. In [`Course::Crowd`](crate::Course::Crowd), the two disks of a pod share
//! one volume.

use std::time::Duration;

use raftlog_core::NodeInput;
use raftlog_raft::ids::NodeNumber;
use raftlog_storage::sealed_segment_bytes;

use super::Cluster;
use crate::coverage::Seen;
use crate::happening::{Happening, Target};
use crate::options::History;

/// A crowded volume has space for this many segments of a replicator: the three that a node leaves to it, and one more.
const FREE_SEGMENTS: u64 = 4;

impl Cluster {
    pub(super) fn fill_replicator_disk(&mut self, number: NodeNumber) {
        self.count(Seen::DiskFilled);
        self.pod(number).replicator_disk.limit_to(0);
        let at = self.soon(Duration::from_secs(10));
        self.agenda.add(at, Target::Pod(number), Happening::FreeDiskSpace);
    }

    /// Other files fill most of the volume of a pod.
    pub(super) fn crowd_volume(&mut self, number: NodeNumber) {
        let free_bytes = FREE_SEGMENTS * sealed_segment_bytes(self.options.volume_bytes);
        let pod = self.pod(number);
        let used_bytes = pod.node_disk.content.used_bytes() + pod.replicator_disk.content.used_bytes();
        pod.shared_bytes = Some(used_bytes + free_bytes);
    }

    /// Removes the other files, but only from volumes on which the replicator has taken over every operation despite them, and the
    /// node has given up what it can.
    pub(super) fn clear_volumes(&mut self) {
        for number in self.numbers() {
            if self.has_caught_up(number)
                && self.has_shortest_log(number)
                && self.pod(number).shared_bytes.take().is_some()
            {
                self.count(Seen::CaughtUpWhileCrowded);
                self.happen_to_pod(number, &Happening::FreeDiskSpace);
            }
        }
    }

    fn has_shortest_log(&self, number: NodeNumber) -> bool {
        self.pods[&number].node.as_ref().is_some_and(|process| {
            let newest = process.node.status(self.shown(number)).retention.snapshot_index;
            process
                .node
                .raft()
                .is_some_and(|raft| raft.history_start().operation_index == newest)
        })
    }

    /// Limits each disk of a shared volume to what the other leaves, and reports the free space to the node.
    pub(super) fn update_free_space(&mut self, number: NodeNumber) {
        // A run with consumers reports a free space of its own.
        if self.options.history != History::All || self.options.consumers {
            return;
        }
        let now = self.shown(number);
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
