//! The cluster that an archiver reads.

use std::{sync::Arc, time::Duration};

use raftlog_archive::{
    ArchiveError, ArchiveSourceReplicators, ArchiveStore, ClusterArchiveSource, ReplicatorFinder,
    backend::ArchiveFuture,
};
use raftlog_client::Options;

use crate::{cluster::replicators, settings::common::CommandContext, terminal::failure::CliError};

/// Time limit for finding the replicators at the start.
const FIND_TIMEOUT: Duration = Duration::from_secs(15);
/// Time limit for finding them again.
const FIND_AGAIN_TIMEOUT: Duration = Duration::from_secs(1);

/// Finds the cluster to archive in `store`. `snapshot_timeout` is the time limit for a node to take a snapshot.
pub(super) async fn open(
    common: &CommandContext,
    store: &ArchiveStore,
    snapshot_timeout: Duration,
) -> Result<ClusterArchiveSource, CliError> {
    let replicators = find(common, FIND_TIMEOUT).await?;
    let client = common.client_with_timeout(snapshot_timeout)?;
    Ok(ClusterArchiveSource::new(
        client,
        store.name(),
        replicators,
        Arc::new(CliReplicatorFinder(common.clone())),
    ))
}

async fn find(common: &CommandContext, limit: Duration) -> Result<ArchiveSourceReplicators, CliError> {
    let found = replicators::find(common, limit).await?;
    Ok(ArchiveSourceReplicators {
        log: common
            .log_of(found.endpoints.clone(), Options::default())?
            .for_archiver()
            // The archiver has its own wait before it writes a gap.
            .waiting_for_holders(Duration::ZERO),
        endpoints: found.endpoints,
        unknown: found.missing,
    })
}

/// Finds the replicators in the flags, or those that the nodes in the flags name.
#[derive(Debug)]
struct CliReplicatorFinder(CommandContext);

impl ReplicatorFinder for CliReplicatorFinder {
    fn find(&self) -> ArchiveFuture<'_, ArchiveSourceReplicators> {
        Box::pin(async {
            find(&self.0, FIND_AGAIN_TIMEOUT)
                .await
                .map_err(|failure| match failure {
                    CliError::Exit { message, .. } => ArchiveError::temporary(message),
                    CliError::OutputClosed => unreachable!("the search for replicators prints nothing"),
                })
        })
    }
}
