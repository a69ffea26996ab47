//! Keeps a restore from silently losing the operations of a cluster that has continued the archived one.
//!
//! A person gets a warning with the plan. On Kubernetes nobody reads the plan, and an old manifest may be applied again at any time, so the
//! restore is rejected.

use std::{env, ffi::OsString};

use raftlog_archive::{
    ArchiveError, ArchiveLocation, ArchiveStore, BucketOptions, MissingDirectoryPolicy,
    descendants::{self, ArchivedClusterForks, ForkedClusterOperations},
    open_bucket, open_directory,
    restore::{ArchiveRestore, RestoreTarget},
};
use raftlog_model::ids::ClusterId;
use serde_json::json;

use super::{first_start, print_warning};
use crate::terminal::failure::CliError;

/// The URL of `spec.archive`. The operator leaves it out once a user has confirmed the restore.
const OWN_ARCHIVE: &str = "RAFTCTL_OWN_ARCHIVE";
/// The URL of its store.
const OWN_ENDPOINT: &str = "RAFTCTL_OWN_ARCHIVE_ENDPOINT";
/// The prefix of the variables for that store.
const OWN_PREFIX: &str = "RAFTCTL_OWN_STORE_";
/// A variable that also exists with this prefix is meant for the store of the restored archive.
const ORIGIN_PREFIX: &str = "RAFTCTL_ORIGIN_STORE_";

/// The warning about a descendant in the restored archive itself.
pub(super) async fn warning(origin: &ArchiveStore, restore: &ArchiveRestore<'_>) -> Option<String> {
    Some(match ArchivedClusterForks::find(origin, origin, restore).await {
        Ok(descendants) => format!(
            "{}: to keep them, give that ID as --cluster",
            descendants.newest()?
        ),
        Err(error) => {
            format!("it is unknown whether another cluster in the archive has newer operations: {error}")
        }
    })
}

/// Fails, and tells the operator why, if the new cluster's own archive has newer operations or cannot be read.
pub(super) async fn check(
    origin: &ArchiveStore,
    restore: &ArchiveRestore<'_>,
    target: RestoreTarget,
) -> Result<(), CliError> {
    let why = match unconfirmed_loss(origin, restore, target).await {
        Ok(None) => return Ok(()),
        Ok(Some(newer)) => {
            first_start::report(&json!({"loses": newer.to_string()}));
            newer.to_string()
        }
        Err(error) => {
            first_start::report(&json!({"unchecked": error.to_string()}));
            format!("cannot look for newer operations in spec.archive: {error}")
        }
    };
    Err(CliError::failed(why).with_note("condition Restored of the RaftCluster says how to go on"))
}

/// An explicit target confirms the loss, but only for its first restore.
async fn unconfirmed_loss(
    origin: &ArchiveStore,
    restore: &ArchiveRestore<'_>,
    target: RestoreTarget,
) -> Result<Option<ForkedClusterOperations>, ArchiveError> {
    let Some(own) = own_archive()? else {
        return Ok(None);
    };
    let descendants = ArchivedClusterForks::find(&own, origin, restore).await?;
    let is_confirmed = target != RestoreTarget::Last && !descendants.was_restored_to(target).await?;
    Ok(descendants.newest().filter(|_| !is_confirmed))
}

/// Records the target for the [`check`] of a later restore.
pub(super) async fn note_target(cluster: ClusterId, target: RestoreTarget) {
    if let Ok(Some(own)) = own_archive()
        && let Err(error) = descendants::note_target(&own, cluster, target).await
    {
        print_warning(&format!(
            "the restore is complete, but its target is not recorded in spec.archive: {error}"
        ));
    }
}

fn own_archive() -> Result<Option<ArchiveStore>, ArchiveError> {
    let Ok(url) = env::var(OWN_ARCHIVE) else {
        return Ok(None);
    };
    let location = ArchiveLocation::parse(&url)
        .map_err(|error| ArchiveError::permanent(format!("{OWN_ARCHIVE}: {error}")))?;
    let options = BucketOptions {
        endpoint: env::var(OWN_ENDPOINT).ok(),
        ..BucketOptions::default()
    };
    let store = match location {
        ArchiveLocation::Directory(path) => open_directory(&path, MissingDirectoryPolicy::Create),
        ArchiveLocation::Bucket(bucket) => open_bucket(&bucket, &options, own_variable, &mut print_warning),
    };
    store.map(Some)
}

/// The value that a variable has in the archiver. That is the variable with [`OWN_PREFIX`], or else the one without a prefix unless that is
/// meant for the restored archive. The variables of a cloud identity, which Kubernetes adds to the pod, have no prefix.
fn own_variable(name: &str) -> Option<OsString> {
    let is_for_origin = env::var_os(format!("{ORIGIN_PREFIX}{name}")).is_some();
    env::var_os(format!("{OWN_PREFIX}{name}")).or_else(|| env::var_os(name).filter(|_| !is_for_origin))
}
