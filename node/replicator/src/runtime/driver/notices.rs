//! Logs the core's notices, with their values as fields for the JSON format.

use raftlog_executors::ExecutionNotice;
use raftlog_history::LogNotice;
use tracing::{error, info, warn};

use crate::core::Notice;

pub(super) fn log(notice: &Notice) {
    match *notice {
        Notice::Paired { member, cluster, .. } => info!(%member, %cluster, "{notice}"),
        Notice::Adopted { cluster, index, .. } => info!(%cluster, index = index.0, "{notice}"),
        Notice::Waiting { until: index, .. }
        | Notice::Log(
            LogNotice::Cut { from: index, .. }
            | LogNotice::Erased { through: index, .. }
            | LogNotice::Restored { index, .. }
            | LogNotice::Compacted { first: index, .. },
        )
        | Notice::Execution(ExecutionNotice::ExecutorGoesOn { after: index, .. }) => {
            info!(index = index.0, "{notice}");
        }
        Notice::Execution(ExecutionNotice::ExecutesForAll { term, after, .. }) => {
            info!(term = term.0, index = after.0, "{notice}");
        }
        Notice::Execution(ExecutionNotice::ParkedMissing { last, .. }) => warn!(index = last.0, "{notice}"),
        Notice::Refused(ref error) => warn!(%error, "{notice}"),
        Notice::Log(LogNotice::Damaged { .. }) => error!("{notice}"),
        Notice::Log(
            LogNotice::DiskFull { full: true, .. }
            | LogNotice::PromiseHolds { .. }
            | LogNotice::ErasesAgain { .. },
        ) => {
            warn!("{notice}");
        }
        Notice::Log(LogNotice::DiskFull { full: false, .. }) => info!("{notice}"),
    }
}
