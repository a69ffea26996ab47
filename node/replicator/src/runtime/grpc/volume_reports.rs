//! Tells the node how full the replicator's volume is, so that the node can forecast when the member runs out of space.

use std::time::Duration;

use raftlog_process::volume::VolumeMonitor;
use raftlog_proto::v1::VolumeUsage;
use raftlog_reads::subjects::SubjectIndex;
use tokio::time::{Interval, MissedTickBehavior};

use crate::runtime::grpc::shared::ReplicatorGrpcState;
use crate::runtime::handle::ReplicatorCoreHandle;

/// The shortest time between two reports.
const INTERVAL: Duration = Duration::from_millis(500);

/// The reports for one stream.
pub(super) struct VolumeUsageReports {
    handle: ReplicatorCoreHandle,
    subjects: SubjectIndex,
    volume: VolumeMonitor,
    ticks: Interval,
    reported: Option<VolumeUsage>,
}

impl VolumeUsageReports {
    pub(super) fn new(shared: &ReplicatorGrpcState) -> Self {
        let mut ticks = tokio::time::interval(INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Self {
            handle: shared.handle.clone(),
            subjects: shared.subjects.clone(),
            volume: shared.volume.clone(),
            ticks,
            reported: None,
        }
    }

    /// Waits until the next report may be due.
    pub(super) async fn tick(&mut self) {
        self.ticks.tick().await;
    }

    /// The usage, unless it is the one that was returned last.
    pub(super) fn changed(&mut self) -> Option<VolumeUsage> {
        let space = self.volume.space();
        let status = self.handle.status();
        let usage = VolumeUsage {
            bytes: space.bytes,
            free_bytes: space.free_bytes,
            history_bytes: status.chunk_bytes + self.subjects.disk_bytes(),
            log_bytes: status.wal_bytes,
        };
        (self.reported.replace(usage) != Some(usage)).then_some(usage)
    }
}
