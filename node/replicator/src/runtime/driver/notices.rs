//! Logs the core's notices, with their values as fields for the JSON format.

use std::time::Duration;

use raftlog_executors::ExecutorDiagnosticEvent;
use raftlog_history::LogStorageNotice;
use tracing::{error, info, warn};

use crate::core::ReplicatorNotice;

/// A member that catches up does not count unfinished operations that expired longer ago, because their alert is over.
pub(super) const LOSS_COUNTED_FOR: Duration = Duration::from_hours(1);

pub(super) fn log(notice: &ReplicatorNotice) {
    match *notice {
        ReplicatorNotice::Paired { member, cluster, .. } => info!(%member, %cluster, "{notice}"),
        ReplicatorNotice::Adopted { cluster, index, .. } => info!(%cluster, index = index.0, "{notice}"),
        ReplicatorNotice::Waiting { until: index, .. }
        | ReplicatorNotice::Log(
            LogStorageNotice::Erased { through: index, .. }
            | LogStorageNotice::Restored { index, .. }
            | LogStorageNotice::Compacted { first: index, .. },
        )
        | ReplicatorNotice::Execution(ExecutorDiagnosticEvent::ExecutorResumes { after: index, .. }) => {
            info!(index = index.0, "{notice}");
        }
        ReplicatorNotice::Execution(ExecutorDiagnosticEvent::ExecutesAsLeader { term, after, .. }) => {
            info!(term = term.0, index = after.0, "{notice}");
        }
        ReplicatorNotice::Execution(ExecutorDiagnosticEvent::ParkedMissing { last, .. }) => {
            warn!(index = last.0, "{notice}");
        }
        ReplicatorNotice::Log(LogStorageNotice::UnfinishedExpired { ref unfinished, .. }) => {
            let consumer = unfinished.consumer.as_deref();
            warn!(consumer, operations = unfinished.operations, "{notice}");
        }
        ReplicatorNotice::Rejected(ref error) => warn!(%error, "{notice}"),
        ReplicatorNotice::Log(LogStorageNotice::Damaged { .. }) => error!("{notice}"),
        ReplicatorNotice::Log(
            LogStorageNotice::DiskFull { full: true, .. }
            | LogStorageNotice::CapOverruled { .. }
            | LogStorageNotice::ScheduleHeld { .. }
            | LogStorageNotice::ReapplyingErasure { .. },
        ) => {
            warn!("{notice}");
        }
        ReplicatorNotice::Log(LogStorageNotice::DiskFull { full: false, .. }) => info!("{notice}"),
    }
}
