//! Finds out whether the cluster keeps what is imported.

use std::time::Duration;

use raftlog_client::{Client, Error};
use raftlog_proto::v1::NodeStatus;
use tokio::task::JoinSet;

use crate::cluster::retained::is_expired;

const STATUS_TIMEOUT: Duration = Duration::from_secs(5);
pub(super) const ADVICE: &str = "remove the cap, which is a --retain flag of the replicators, or spec.replicator.retention on \
                                 Kubernetes, or give them and the nodes --retain-all if they drop without one; if the operations need \
                                 not stay, import with --allow-dropping";

/// What a member keeps.
#[derive(Clone, Copy, Debug)]
pub(super) struct ImportTargetRetention {
    pub(super) keeps_history: bool,
    /// Its cap on the number of operations, if that has an effect.
    operations_max: Option<u64>,
}

impl ImportTargetRetention {
    /// Fails if the cap has no room for this many operations.
    pub(super) fn check_room(self, count: u64) -> Result<(), Error> {
        match self.operations_max.filter(|kept| count > *kept) {
            Some(kept) => Err(Error::Failed(format!(
                "the cluster keeps only {kept} operations, and would drop some of the {count} that are to be imported: {ADVICE}"
            ))),
            None => Ok(()),
        }
    }
}

pub(super) fn request_statuses(client: &Client) -> JoinSet<Result<NodeStatus, Error>> {
    let mut requests = JoinSet::new();
    for endpoint in client.endpoints() {
        let client = client.clone();
        requests.spawn(async move { client.status_of(&endpoint, STATUS_TIMEOUT).await });
    }
    requests
}

/// The retention of the first member that responds; `None` if none does.
pub(super) async fn of_cluster(client: &Client) -> Option<ImportTargetRetention> {
    let mut requests = request_statuses(client);
    while let Some(response) = requests.join_next().await {
        if let Ok(Ok(status)) = response {
            let keeps_history = raftlog_health::member::keeps_history(&status);
            let cap = status.replicator.and_then(|replicator| replicator.cap);
            return Some(ImportTargetRetention {
                keeps_history,
                operations_max: cap.and_then(|cap| cap.operations).filter(|_| !keeps_history),
            });
        }
    }
    None
}

/// The last dropped index, if the operation with this index is gone.
pub(super) async fn dropped_through(client: &Client, index: u64) -> Result<Option<u64>, Error> {
    match client.log().read(index, index, false).collect().await {
        Err(Error::NoLongerHeld { first_index, .. }) => Ok(Some(first_index.saturating_sub(1))),
        // A rule has asked for that.
        Err(error) if is_expired(&error) => Ok(None),
        read => read.map(|_| None),
    }
}
