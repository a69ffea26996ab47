//! The history, the volumes and the cap of a member. These objects were released with their fields in alphabetical order.

use raftlog_proto::v1::{HistoryState, HistoryStatus, RetentionCap, VolumeForecast};
use serde::Serialize;

use crate::words;

/// Values that are not known are `null`.
#[derive(Debug, Serialize)]
pub(super) struct HistoryStatusJson {
    chunk_bytes: Option<u64>,
    copied_through: Option<u64>,
    copy_target: Option<u64>,
    damaged_first: Option<u64>,
    damaged_last: Option<u64>,
    erased_through: Option<u64>,
    erasure_blocked: Option<bool>,
    kept_through: Option<u64>,
    last_erasure: Option<u64>,
    log_bytes: Option<u64>,
    node_first_index: u64,
    node_log_bytes: u64,
    scrub_time: Option<String>,
    sealed_through: Option<u64>,
    state: &'static str,
    unverified_bytes: Option<u64>,
}

impl From<HistoryStatus> for HistoryStatusJson {
    fn from(history: HistoryStatus) -> Self {
        let kept = history.kept;
        let damaged = kept.filter(|kept| kept.damaged_first > 0);
        let is_copying = history.copy_target > 0;
        Self {
            chunk_bytes: kept.map(|kept| kept.chunk_bytes),
            copied_through: is_copying.then_some(history.copied_through),
            copy_target: is_copying.then_some(history.copy_target),
            damaged_first: damaged.map(|kept| kept.damaged_first),
            damaged_last: damaged.map(|kept| kept.damaged_last),
            erased_through: kept.and(Some(history.erased_through)),
            erasure_blocked: kept.map(|kept| kept.erasure_blocked),
            kept_through: kept.map(|kept| kept.kept_through),
            last_erasure: kept.map(|kept| kept.last_erasure),
            log_bytes: kept.map(|kept| kept.log_bytes),
            node_first_index: history.node_first_index,
            node_log_bytes: history.node_log_bytes,
            scrub_time: kept.and_then(|kept| words::rfc3339(kept.scrub_time_micros)),
            sealed_through: kept.map(|kept| kept.sealed_through),
            state: match history.state() {
                HistoryState::InLog => "in_log",
                HistoryState::InReplicator => "in_replicator",
                HistoryState::Unknown | HistoryState::Unspecified => "unknown",
                HistoryState::Copying => "copying",
                HistoryState::CopyStalled => "copy_stalled",
                HistoryState::Lacking => "lacking",
                HistoryState::Damaged => "damaged",
            },
            unverified_bytes: kept.map(|kept| kept.unverified_bytes),
        }
    }
}

#[derive(Debug, Serialize)]
pub(super) struct VolumeForecastJson {
    bytes: u64,
    filling: bool,
    growth_bytes_per_hour: u64,
    seconds_left: Option<u64>,
    usable_bytes: u64,
}

impl From<VolumeForecast> for VolumeForecastJson {
    fn from(volume: VolumeForecast) -> Self {
        Self {
            bytes: volume.bytes,
            filling: volume.filling,
            growth_bytes_per_hour: volume.growth_bytes_per_hour,
            seconds_left: volume.seconds_left,
            usable_bytes: volume.usable_bytes,
        }
    }
}

#[derive(Debug, Serialize)]
pub(super) struct RetentionCapJson {
    age_milliseconds: Option<u64>,
    bytes: Option<u64>,
    operations: Option<u64>,
}

impl From<RetentionCap> for RetentionCapJson {
    fn from(cap: RetentionCap) -> Self {
        Self {
            age_milliseconds: cap.age_milliseconds,
            bytes: cap.bytes,
            operations: cap.operations,
        }
    }
}
