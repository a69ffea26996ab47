//! The latest forecasts, which the status and the metrics show.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use raftlog_proto::v1::{VolumeForecast, VolumeUsage};

/// The latest forecasts of a member.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct MemberVolumeForecasts {
    /// `None` until the volume is measured.
    pub(crate) node: Option<VolumeForecast>,
    /// `None` while the replicator does not report.
    pub(crate) replicator: Option<VolumeForecast>,
}

/// Holds the replicator's report and the forecasts. Clones share them.
#[derive(Debug, Clone, Default)]
pub(crate) struct VolumeForecaster(Arc<Mutex<VolumeForecasterState>>);

#[derive(Debug, Default)]
struct VolumeForecasterState {
    replicator_usage: Option<VolumeUsage>,
    forecasts: MemberVolumeForecasts,
}

impl VolumeForecaster {
    fn state(&self) -> MutexGuard<'_, VolumeForecasterState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes a report of the replicator, or `None` when its stream has ended.
    pub(crate) fn replicator_reported(&self, usage: Option<VolumeUsage>) {
        self.state().replicator_usage = usage;
    }

    pub(crate) fn latest(&self) -> MemberVolumeForecasts {
        self.state().forecasts
    }

    pub(super) fn replicator_usage(&self) -> Option<VolumeUsage> {
        self.state().replicator_usage
    }

    pub(super) fn publish(&self, forecasts: MemberVolumeForecasts) {
        self.state().forecasts = forecasts;
    }
}
