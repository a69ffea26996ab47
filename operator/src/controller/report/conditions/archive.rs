//! Condition `ArchiveBehind`: committed operations are not in the archive after a while.

use std::time::Duration;

use kube::ResourceExt as _;

use super::ClusterStatusContext;
use crate::controller::report::condition::{ARCHIVE_BEHIND, StatusConditionValue};
use crate::resources::names;
use crate::text::excerpt;

/// The archiver may lag or be unresponsive for this time, besides the flush interval: its pod may be replaced.
const ARCHIVE_LAG_GRACE: Duration = Duration::from_mins(2);
/// A problem of the archiver is reported only if it lasts for this time, because the archiver tries again.
const FAILING_MIN: Duration = Duration::from_secs(30);

impl ClusterStatusContext<'_> {
    pub(super) fn archive_behind(&self) -> StatusConditionValue {
        let state =
            |is, reason, message: &str| StatusConditionValue::new(ARCHIVE_BEHIND, is, reason, message);
        let Some(archive) = &self.desired.cluster.spec.archive else {
            return state(false, "NoArchive", "spec.archive is not set");
        };
        let name = names::archive(&self.desired.cluster.name_any());
        let Some(view) = &self.observed.archive else {
            let message = "the operator has not asked the archiver yet";
            return StatusConditionValue::unknown(ARCHIVE_BEHIND, "Unknown", message);
        };
        if view.unresponsive_for > ARCHIVE_LAG_GRACE {
            let message = format!(
                "the archiver does not respond: run kubectl logs deployment/{name}, or kubectl describe deployment {name}"
            );
            return state(true, "ArchiverSilent", &message);
        }
        let Some(status) = &view.status else {
            return StatusConditionValue::unknown(
                ARCHIVE_BEHIND,
                "Unknown",
                "the archiver has not responded yet",
            );
        };
        if let Some(problem) = status
            .problem
            .as_ref()
            .filter(|_| view.failing_for >= FAILING_MIN)
        {
            return state(true, "ArchiverFailing", &excerpt(problem));
        }
        let flush_interval = archive.flush_interval.parse().unwrap_or_default();
        if view.lag > flush_interval + ARCHIVE_LAG_GRACE {
            let message = format!(
                "operations wait longer than spec.archive.flushInterval for the archive: run kubectl logs deployment/{name}"
            );
            return state(true, "Behind", &message);
        }
        if let Some(problem) = status
            .snapshot_problem
            .as_ref()
            .filter(|_| view.failing_for > ARCHIVE_LAG_GRACE)
        {
            let message = format!("operations are archived, but no snapshot: {}", excerpt(problem));
            return state(true, "NoSnapshot", &message);
        }
        if let Some(problem) = &status.retention_problem {
            let message = format!(
                "operations are archived, but old objects are not deleted: {}",
                excerpt(problem)
            );
            return state(true, "RetentionFailing", &message);
        }
        state(false, "UpToDate", "committed operations are archived in time")
    }
}
