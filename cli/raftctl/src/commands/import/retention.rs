//! Finds out whether the cluster keeps what is imported.

use std::time::Duration;

use raftlog_client::{Client, Error};
use tokio::task::JoinSet;

use crate::cluster::retained::is_expired;

const STATUS_TIMEOUT: Duration = Duration::from_secs(5);
pub(super) const ADVICE: &str = "give --retain-all to every node and replicator, or set spec.replicator.retention.all on Kubernetes; \
                                 if the operations need not stay, import with --allow-dropping";

/// Whether the first member that responds keeps all operations; `None` if none does.
pub(super) async fn retains_all(client: &Client) -> Option<bool> {
    let mut requests = JoinSet::new();
    for endpoint in client.endpoints() {
        let client = client.clone();
        requests.spawn(async move { client.status_of(&endpoint, STATUS_TIMEOUT).await });
    }
    while let Some(response) = requests.join_next().await {
        if let Ok(Ok(status)) = response {
            return Some(raftlog_health::member::retains_all(&status));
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
