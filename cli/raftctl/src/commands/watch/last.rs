//! Finds the end of the log for `--last`.

use std::time::Duration;

use raftlog_client::{Endpoint, OperationLog, Watch};
use tokio::task::JoinSet;

use super::WatchArgs;
use crate::{cluster::listening, terminal::failure::CliError};

/// Time limit for the status of each replicator.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// The first operation of a read, if any, and the index through which it has searched. A read has no resume tokens, so a watch gets
/// the operations again.
pub(super) async fn first_match(mut read: Watch) -> Result<(Option<u64>, u64), CliError> {
    let mut first = None;
    while let Some(batch) = read.next().await? {
        first = first.or(batch.operations.first().map(|operation| operation.index));
    }
    Ok((first, read.searched_through().unwrap_or(0)))
}

/// The index of the last committed operation; 0 if there is none. Like the watch itself, it includes all acknowledged operations
/// unless `--stale` is given.
pub(super) async fn committed_index(
    log: &OperationLog,
    replicators: &[Endpoint],
    arguments: &WatchArgs,
) -> Result<u64, CliError> {
    listening::wait_for_names(replicators, arguments.timeout).await;
    let mut requests = JoinSet::new();
    for replicator in replicators {
        let log = log.clone();
        let replicator = replicator.clone();
        let timeout = RESPONSE_TIMEOUT.min(arguments.timeout);
        requests.spawn(async move { log.status_of(&replicator, timeout).await });
    }
    let statuses = requests.join_all().await;
    let known = statuses.iter().flatten().map(|status| status.commit_index).max();
    // The replicators may lag behind the leader.
    let until_current = true;
    let mut later = log.watch(known.unwrap_or(0) + 1, until_current, arguments.stale);
    while later.next().await?.is_some() {}
    Ok(later.next_index().map_or(0, |next| next.saturating_sub(1)))
}
