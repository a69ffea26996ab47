//! Finds the end of the log for `--last`.

use std::time::Duration;

use raftlog_client::{Endpoint, Error, OperationLog, Watch};
use tokio::task::JoinSet;

use super::{WatchArgs, read_failure};
use crate::{cluster::listening, terminal::failure::CliError};

/// Time limit for the status of each replicator.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// The first operation of a read, if any, and the index through which it has searched. A read has no resume tokens, so a watch gets
/// the operations again.
pub(super) async fn first_match(read: &mut Watch) -> Result<(Option<u64>, u64), CliError> {
    let mut first = None;
    while let Some(batch) = read.next().await? {
        first = first.or(batch.operations.first().map(|operation| operation.index));
    }
    Ok((first, read.searched_through().unwrap_or(0)))
}

/// The first of the last `count` operations up to `last`, of which expired ones do not count.
pub(super) async fn first_of_last_kept(
    log: &OperationLog,
    arguments: &WatchArgs,
    last: u64,
    count: u64,
) -> Result<u64, CliError> {
    let first = last.saturating_sub(count) + 1;
    if first == 1 {
        return Ok(first);
    }
    // A read of the last operations transfers them all, so it is made only where some have expired.
    let selection = arguments.selection().to_index(last);
    let impatient = log.clone().waiting_for_holders(Duration::ZERO);
    let mut probe = impatient.read_selected(selection.clone().from_index(first));
    match probe.next().await {
        Ok(_) if probe.expired_through() > 0 => {}
        Ok(_) | Err(Error::NoLongerHeld { .. }) => return Ok(first),
        Err(error) => return Err(read_failure(error)),
    }
    let (kept, _) = first_match(&mut log.read_selected(selection.last(count))).await?;
    Ok(kept.unwrap_or(first))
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
    let mut later = log.watch_selected(
        arguments.selection().from_index(known.unwrap_or(0) + 1),
        until_current,
    );
    while later.next().await?.is_some() {}
    Ok(later.next_index().map_or(0, |next| next.saturating_sub(1)))
}
