//! Logs the core's notices, with their values as fields for the JSON format.

use tracing::{info, warn};

use crate::core::Notice;

pub(super) fn log(notice: &Notice) {
    match *notice {
        Notice::Paired { member, cluster, .. } => info!(%member, %cluster, "{notice}"),
        Notice::Adopted { cluster, index, .. } => info!(%cluster, index, "{notice}"),
        Notice::Cut { from: index, .. }
        | Notice::Waiting { until: index, .. }
        | Notice::Restored { index, .. }
        | Notice::Compacted { first: index, .. }
        | Notice::ExecutorGoesOn { after: index, .. } => info!(index, "{notice}"),
        Notice::ExecutesForAll { term, after, .. } => info!(term, index = after, "{notice}"),
        Notice::Refused(ref error) => warn!(%error, "{notice}"),
        Notice::DiskFull { full: true, .. } => warn!("{notice}"),
        Notice::DiskFull { full: false, .. } => info!("{notice}"),
    }
}
