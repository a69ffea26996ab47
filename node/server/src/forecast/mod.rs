//! Forecasts when the volumes of the node and of its replicator are full. They may be the same volume, or two. `trend` has the rule, and
//! this module gives it readings.

pub(crate) mod forecaster;
mod trend;

use std::time::Duration;

use raftlog_core::{HistoryState, NodeCoreStatus, headroom_bytes};
use raftlog_process::clock;
use raftlog_process::volume::VolumeSpace;
use raftlog_proto::v1::VolumeUsage;

use crate::handle::NodeCoreHandle;
use forecaster::MemberVolumeForecasts;
use trend::{VolumeReading, VolumeTrend};

/// The time between two readings.
const INTERVAL: Duration = Duration::from_millis(500);
/// While snapshots succeed, a node's log and snapshots take at most one of this many parts of the volume.
const NODE_PARTS: u64 = 4;
/// On a large volume, they take at most this much, unless a state machine is large.
const NODE_BYTES_MAX: u64 = 4 << 30;

/// Renews the forecasts for as long as the node runs.
pub(crate) async fn run(core: NodeCoreHandle) {
    let mut node_trend = VolumeTrend::default();
    let mut replicator_trend = VolumeTrend::default();
    loop {
        let now = clock::now();
        let status = core.published();
        // A copy is much faster than the writes, and ends by itself.
        if matches!(status.retention.history, HistoryState::Copying { .. }) {
            replicator_trend = VolumeTrend::default();
        }
        let space = Some(core.space()).filter(|space| space.bytes > 0);
        let usage = core.forecaster().replicator_usage();
        let usage = usage.filter(|usage| usage.bytes > 0);
        let forecasts = MemberVolumeForecasts {
            node: space.map(|space| node_trend.observe(now, node_reading(space, &status))),
            replicator: usage.map(|usage| replicator_trend.observe(now, replicator_reading(usage, &status))),
        };
        core.forecaster().publish(forecasts);
        tokio::time::sleep(INTERVAL).await;
    }
}

/// Appends stop at the headroom. The reserves are files, so they are not part of the free space.
fn usable_bytes(volume_bytes: u64, free_bytes: u64, status: &NodeCoreStatus) -> u64 {
    free_bytes.saturating_sub(headroom_bytes(volume_bytes, status.retention.snapshot_bytes))
}

fn node_reading(space: VolumeSpace, status: &NodeCoreStatus) -> VolumeReading {
    let own_bytes = status.disk_bytes.saturating_add(status.retention.snapshot_bytes);
    VolumeReading {
        bytes: space.bytes,
        usable_bytes: usable_bytes(space.bytes, space.free_bytes, status),
        own_bytes,
        unbounded_bytes: own_bytes.saturating_sub(NODE_BYTES_MAX.min(space.bytes / NODE_PARTS)),
    }
}

fn replicator_reading(usage: VolumeUsage, status: &NodeCoreStatus) -> VolumeReading {
    // The segments that wait to be sealed fit into the headroom.
    let unsealed_bytes = usage.log_bytes.saturating_sub(headroom_bytes(usage.bytes, 0));
    VolumeReading {
        bytes: usage.bytes,
        usable_bytes: usable_bytes(usage.bytes, usage.free_bytes, status),
        own_bytes: usage.history_bytes.saturating_add(usage.log_bytes),
        // A cap keeps the history below a part of the volume.
        unbounded_bytes: if status.replicator.retain_all {
            usage.history_bytes.saturating_add(unsealed_bytes)
        } else {
            0
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::telemetry::readiness::tests::follower;

    const MIB: u64 = 1 << 20;

    #[test]
    fn headroom_is_not_usable_and_a_log_of_the_usual_size_is_no_growth() {
        let space = VolumeSpace {
            bytes: 64 * MIB,
            free_bytes: 20 * MIB,
        };
        for (log_bytes, unbounded_bytes) in [(12 * MIB, 0), (20 * MIB, 4 * MIB)] {
            let mut status = follower();
            status.disk_bytes = log_bytes;
            status.retention.snapshot_bytes = 0;
            let reading = node_reading(space, &status);
            assert_eq!(reading.usable_bytes, 14 * MIB);
            assert_eq!(reading.unbounded_bytes, unbounded_bytes);
        }
    }

    #[test]
    fn history_with_a_cap_is_no_growth() {
        let usage = VolumeUsage {
            bytes: 64 * MIB,
            free_bytes: MIB,
            history_bytes: 10 * MIB,
            log_bytes: 4 * MIB,
        };
        for (keeps_history, unbounded_bytes) in [(true, 10 * MIB), (false, 0)] {
            let mut status = follower();
            status.replicator.retain_all = keeps_history;
            let reading = replicator_reading(usage, &status);
            assert_eq!(reading.usable_bytes, 0);
            assert_eq!(reading.unbounded_bytes, unbounded_bytes);
        }
    }
}
