//! Logs the core's notices, with their values as fields for the JSON format.

use raftlog_executors::ExecutorDiagnosticEvent;
use raftlog_history::LogStorageNotice;
use tracing::{error, info, warn};

use crate::core::ReplicatorNotice;

pub(super) fn log(notice: &ReplicatorNotice) {
    match *notice {
        ReplicatorNotice::Paired { member, cluster, .. } => info!(%member, %cluster, "{notice}"),
        ReplicatorNotice::Adopted { cluster, index, .. } => info!(%cluster, index = index.0, "{notice}"),
        ReplicatorNotice::Waiting { until: index, .. }
        | ReplicatorNotice::Log(
            LogStorageNotice::Truncated { from: index, .. }
            | LogStorageNotice::Erased { through: index, .. }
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
        ReplicatorNotice::Rejected(ref error) => warn!(%error, "{notice}"),
        ReplicatorNotice::Log(LogStorageNotice::Damaged { .. }) => error!("{notice}"),
        ReplicatorNotice::Log(
            LogStorageNotice::DiskFull { full: true, .. }
            | LogStorageNotice::PromiseHolds { .. }
            | LogStorageNotice::ReapplyingErasure { .. },
        ) => {
            warn!("{notice}");
        }
        ReplicatorNotice::Log(LogStorageNotice::DiskFull { full: false, .. }) => info!("{notice}"),
    }
}
