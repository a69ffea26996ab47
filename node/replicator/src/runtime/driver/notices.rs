//! Logs the core's notices, with their values as fields for the JSON format.

use raftlog_executors::ExecutionNotice;
use raftlog_history::LogNotice;
use tracing::{error, info, warn};

use crate::core::ReplicatorNotice;

pub(super) fn log(notice: &ReplicatorNotice) {
    match *notice {
        ReplicatorNotice::Paired { member, cluster, .. } => info!(%member, %cluster, "{notice}"),
        ReplicatorNotice::Adopted { cluster, index, .. } => info!(%cluster, index = index.0, "{notice}"),
        ReplicatorNotice::Waiting { until: index, .. }
        | ReplicatorNotice::Log(
            LogNotice::Truncated { from: index, .. }
            | LogNotice::Erased { through: index, .. }
            | LogNotice::Restored { index, .. }
            | LogNotice::Compacted { first: index, .. },
        )
        | ReplicatorNotice::Execution(ExecutionNotice::ExecutorResumes { after: index, .. }) => {
            info!(index = index.0, "{notice}");
        }
        ReplicatorNotice::Execution(ExecutionNotice::ExecutesAsLeader { term, after, .. }) => {
            info!(term = term.0, index = after.0, "{notice}");
        }
        ReplicatorNotice::Execution(ExecutionNotice::ParkedMissing { last, .. }) => {
            warn!(index = last.0, "{notice}");
        }
        ReplicatorNotice::Rejected(ref error) => warn!(%error, "{notice}"),
        ReplicatorNotice::Log(LogNotice::Damaged { .. }) => error!("{notice}"),
        ReplicatorNotice::Log(
            LogNotice::DiskFull { full: true, .. }
            | LogNotice::PromiseHolds { .. }
            | LogNotice::ReapplyingErasure { .. },
        ) => {
            warn!("{notice}");
        }
        ReplicatorNotice::Log(LogNotice::DiskFull { full: false, .. }) => info!("{notice}"),
    }
}
