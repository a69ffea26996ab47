//! Logs the core's notices, with their values as fields for the JSON format.

use tracing::{info, warn};

use crate::core::Notice;

pub(super) fn log(notice: &Notice) {
    match *notice {
        Notice::Paired { member, cluster, .. } => info!(%member, %cluster, "{notice}"),
        Notice::Adopted { cluster, index, .. } => info!(%cluster, index = index.0, "{notice}"),
        Notice::Cut { from: index, .. }
        | Notice::Waiting { until: index, .. }
        | Notice::Restored { index, .. }
        | Notice::Compacted { first: index, .. }
        | Notice::ExecutorGoesOn { after: index, .. } => info!(index = index.0, "{notice}"),
        Notice::ExecutesForAll { term, after, .. } => info!(term = term.0, index = after.0, "{notice}"),
        Notice::ParkedMissing { last, .. } => warn!(index = last.0, "{notice}"),
        Notice::Refused(ref error) => warn!(%error, "{notice}"),
        Notice::DiskFull { full: true, .. } => warn!("{notice}"),
        Notice::DiskFull { full: false, .. } => info!("{notice}"),
    }
}
