//! The first start of a cluster on Kubernetes: its first pod restores the archive before its node starts.

use std::{
    env, fs,
    io::{self, Write as _},
    path::Path,
};

use raftlog_core::RetainedHistoryStart;
use raftlog_process::hostname::{hostname, node_number};
use raftlog_process::termination;
use raftlog_storage::{FileSystemDiskBackend, LOCK_FILE, identity::DataDirectoryIdentity};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::args::ArchiveRestoreArgs;
use crate::terminal::failure::CliError;

/// Set once the cluster is formed. A volume that is lost later must not be restored, because the other members have newer data.
const FORMED: &str = "RAFTCTL_FORMED";

/// The UID of the RaftCluster, and a digest of what it erases.
const RESTORE_FOR: &str = "RAFTCTL_RESTORE_FOR";
/// A file in the data directory with that value and the [`PodRestoreReport`]. The pod may be replaced before the operator has read
/// its result.
const RECEIPT: &str = "restored.json";

/// The report of a restore for the operator.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct PodRestoreReport {
    /// The last restored operation.
    pub(super) index: u64,
    /// The delivery state of the executor `http` or `exec`, in one line for people.
    pub(super) delivery: Option<String>,
    /// The number of erased operations, if the restore was to erase any.
    pub(super) erased: Option<u64>,
}

/// Whether this is the first pod, at its first start. Removes the files left by an interrupted restore.
pub(super) fn is_due(arguments: &ArchiveRestoreArgs) -> Result<bool, CliError> {
    let is_formed = env::var_os(FORMED).is_some_and(|value| !value.is_empty());
    if node_number(&hostname()) != Ok(1) {
        return Ok(false);
    }
    let is_due =
        !is_formed && clear_incomplete(&arguments.data_dir, arguments.replicator_data_dir.as_deref())?;
    if is_due {
        return Ok(true);
    }
    if let Some(earlier) = restored_before(&arguments.data_dir, &owner()) {
        eprintln!(
            "raftctl: the archive was restored before, up to operation {}",
            earlier.index
        );
        report(&receipt(&owner(), &earlier));
    } else {
        eprintln!("raftctl: the restore is skipped, because this cluster has data already");
        report(&json!({"skipped": true}));
    }
    Ok(false)
}

/// Tells the operator the result.
pub(super) fn report_restored(directory: &Path, result: &PodRestoreReport) {
    if let Err(error) = write_receipt(directory, &owner(), result) {
        eprintln!(
            "raftctl: cannot write {RECEIPT} in {}: {error}; the restore is complete",
            directory.display()
        );
    }
    report(&receipt(&owner(), result));
}

fn receipt(owner: &str, result: &PodRestoreReport) -> Value {
    let mut receipt = json!(result);
    receipt["for"] = json!(owner);
    receipt
}

fn owner() -> String {
    env::var(RESTORE_FOR).unwrap_or_default()
}

fn write_receipt(directory: &Path, owner: &str, result: &PodRestoreReport) -> io::Result<()> {
    if owner.is_empty() {
        return Ok(());
    }
    let mut file = fs::File::create(directory.join(RECEIPT))?;
    write!(file, "{}", receipt(owner, result))?;
    file.sync_all()
}

/// The result of an earlier restore for the same RaftCluster.
fn restored_before(directory: &Path, owner: &str) -> Option<PodRestoreReport> {
    let receipt: Value = serde_json::from_slice(&fs::read(directory.join(RECEIPT)).ok()?).ok()?;
    PodRestoreReport::deserialize(&receipt)
        .ok()
        .filter(|_| receipt.get("for") == Some(&json!(owner)))
}

/// Writes the termination message.
pub(super) fn report(result: &Value) {
    termination::report(&result.to_string());
}

/// Returns false if the directory belongs to a node. A restore writes the identity last.
fn clear_incomplete(directory: &Path, replicator: Option<&Path>) -> Result<bool, CliError> {
    let mut disk = FileSystemDiskBackend::open(directory).map_err(CliError::failed)?;
    let identity = DataDirectoryIdentity::load(&mut disk).map_err(CliError::failed)?;
    if identity.is_some() {
        return Ok(false);
    }
    // Only the node's directory shows that a restore has written to the other, so it is emptied last.
    if let Some(replicator) = replicator
        && RetainedHistoryStart::load(&mut disk)
            .map_err(CliError::failed)?
            .is_some()
    {
        clear_unused_replicator(replicator)?;
    }
    remove_files(directory)?;
    Ok(true)
}

/// Fails if the replicator has ever connected to a node: then no interrupted restore has left these directories.
fn clear_unused_replicator(directory: &Path) -> Result<(), CliError> {
    let mut disk = FileSystemDiskBackend::open(directory).map_err(CliError::failed)?;
    let identity = DataDirectoryIdentity::load(&mut disk).map_err(CliError::failed)?;
    if identity.is_some_and(|identity| identity.paired.is_some()) {
        return Err(CliError::failed(format!(
            "{} belongs to a replicator that has run, and may have the only copy of its history: restore into another volume",
            directory.display()
        )));
    }
    remove_files(directory)
}

fn remove_files(directory: &Path) -> Result<(), CliError> {
    let failed = |error| CliError::failed(format!("cannot empty {}: {error}", directory.display()));
    for entry in fs::read_dir(directory).map_err(failed)? {
        let entry = entry.map_err(failed)?;
        let kind = entry.file_type().map_err(failed)?;
        if entry.file_name() != LOCK_FILE && kind.is_file() {
            fs::remove_file(entry.path()).map_err(failed)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use raftlog_model::ids::MemberId;
    use raftlog_storage::{DiskBackend as _, identity::ServerBinaryKind};

    use super::*;

    #[test]
    fn only_a_restore_for_the_same_raft_cluster_counts_as_done() {
        let directory = tempfile::tempdir().unwrap();
        assert_eq!(restored_before(directory.path(), "a"), None);
        let result = PodRestoreReport {
            index: 7,
            delivery: Some("all".into()),
            erased: Some(2),
        };
        write_receipt(directory.path(), "a", &result).unwrap();
        let found = ["a", "b", ""].map(|owner| restored_before(directory.path(), owner));
        assert_eq!(found, [Some(result), None, None]);
        fs::write(directory.path().join(RECEIPT), r#"{"for":"a","index":7}"#).unwrap();
        let released = PodRestoreReport {
            index: 7,
            ..PodRestoreReport::default()
        };
        assert_eq!(restored_before(directory.path(), "a"), Some(released));
    }

    #[test]
    fn directory_of_a_replicator_is_emptied_only_after_an_interrupted_restore() {
        let directory = tempfile::tempdir().unwrap();
        let node = directory.path().join("node");
        let replicator = directory.path().join("replicator");
        let write = |path: &Path, op| drop(FileSystemDiskBackend::open(path).unwrap().execute(&op).unwrap());
        let is_kept = || replicator.join("identity").exists();
        let mut identity =
            DataDirectoryIdentity::new(ServerBinaryKind::Replicator, 1, MemberId::new(7).unwrap());
        write(&replicator, identity.store());
        assert!(clear_incomplete(&node, Some(&replicator)).unwrap());
        assert!(is_kept());

        write(&node, RetainedHistoryStart::default().store());
        assert!(clear_incomplete(&node, Some(&replicator)).unwrap());
        assert!(!is_kept());

        identity.paired = MemberId::new(8);
        write(&replicator, identity.store());
        write(&node, RetainedHistoryStart::default().store());
        assert!(clear_incomplete(&node, Some(&replicator)).is_err());
        assert!(is_kept());
    }

    #[test]
    fn directory_of_a_node_is_kept_and_an_incomplete_directory_is_emptied() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("node");
        assert!(clear_incomplete(&path, None).unwrap());
        fs::write(path.join("rest"), "x").unwrap();
        assert!(clear_incomplete(&path, None).unwrap());
        assert!(!path.join("rest").exists());

        let identity = DataDirectoryIdentity::new(ServerBinaryKind::Node, 1, MemberId::new(7).unwrap());
        FileSystemDiskBackend::open(&path)
            .unwrap()
            .execute(&identity.store())
            .unwrap();
        fs::write(path.join("rest"), "x").unwrap();
        assert!(!clear_incomplete(&path, None).unwrap());
        assert!(path.join("rest").exists());
    }
}
