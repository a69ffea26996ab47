//! The forecasts for the volumes of one member. Its node makes them, because they need earlier measurements.

use raftlog_proto::v1::{NodeStatus, VolumeForecast};
use serde::Serialize;

/// The forecast for the volume of its replicator, while that reports.
pub fn of_replicator(status: &NodeStatus) -> Option<&VolumeForecast> {
    status.replicator.as_ref()?.volume.as_ref()
}

/// Sorts the volume that is full first to the front.
pub(crate) fn urgency(volume: &VolumeForecast) -> (u64, u64) {
    (volume.seconds_left.unwrap_or(u64::MAX), volume.usable_bytes)
}

/// A [`VolumeForecast`] in the JSON of a node and of `raftctl status`.
#[derive(Debug, Serialize)]
pub struct VolumeForecastJson {
    bytes: u64,
    usable_bytes: u64,
    growth_bytes_per_hour: u64,
    seconds_left: Option<u64>,
    filling: bool,
}

impl From<VolumeForecast> for VolumeForecastJson {
    fn from(volume: VolumeForecast) -> Self {
        Self {
            bytes: volume.bytes,
            usable_bytes: volume.usable_bytes,
            growth_bytes_per_hour: volume.growth_bytes_per_hour,
            seconds_left: volume.seconds_left,
            filling: volume.filling,
        }
    }
}
