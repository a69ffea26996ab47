//! The forecasts for the volumes of one member. Its node makes them, because they need earlier measurements.

use raftlog_proto::v1::{NodeStatus, VolumeForecast};

/// The forecast for the volume of its replicator, while that reports.
pub fn of_replicator(status: &NodeStatus) -> Option<&VolumeForecast> {
    status.replicator.as_ref()?.volume.as_ref()
}

/// Sorts the volume that is full first to the front.
pub(crate) fn urgency(volume: &VolumeForecast) -> (u64, u64) {
    (volume.seconds_left.unwrap_or(u64::MAX), volume.usable_bytes)
}
