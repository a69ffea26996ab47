//! Remembers the executor in the data directory. Without that, a start that lacks its flags would count waiting operations as executed.
//!
//! The record is an empty file such as `executor-http`, so it needs no space on a full disk. `none` and `log` leave none, because the
//! default executor can take their place.

use std::path::Path;

use anyhow::bail;
use bytes::Bytes;
use raftlog_executors::{ExecutorConfig, ExecutorKind};
use raftlog_storage::{DataFileName, DiskBackend, DiskError, DiskErrorKind, DiskIoOp, DiskOpOutcome};

const FILES: [(ExecutorKind, DataFileName); 3] = [
    (ExecutorKind::Http, DataFileName::named("executor-http")),
    (ExecutorKind::Exec, DataFileName::named("executor-exec")),
    (
        ExecutorKind::StateMachine,
        DataFileName::named("executor-state-machine"),
    ),
];

/// Fails if the flags choose no executor, and the directory has recorded one. It changes nothing.
///
/// It runs before a quarantine, so it must not list the files through a [`DiskBackend`], which would then report those that move as lost.
pub(super) fn check(directory: &Path, executor: &ExecutorConfig) -> anyhow::Result<()> {
    let exists = |file: &DataFileName| directory.join(file.to_string()).exists();
    if *executor == ExecutorConfig::Default
        && let Some((kind, _)) = FILES.iter().find(|(_, file)| exists(file))
    {
        bail!(
            "--executor is missing, but data directory {} was last used with --executor {kind}: give it again, or give --executor none \
             once to count all waiting operations as executed",
            directory.display()
        );
    }
    Ok(())
}

/// Records the executor. Call it once the directory is known to belong to this replicator. Returns a warning if the disk has no space.
pub(super) fn store(disk: &mut dyn DiskBackend, executor: ExecutorKind) -> Result<Option<String>, DiskError> {
    let recorded = recorded(disk)?;
    let missing = FILES
        .into_iter()
        .find(|own| own.0 == executor && !recorded.contains(own));
    if let Some((_, file)) = missing {
        let data = Bytes::new();
        match disk.execute(&DiskIoOp::Replace { file, data }) {
            // An earlier record stays, and guards the next start as well.
            Err(error) if error.kind == DiskErrorKind::Full => {
                return Ok(Some(format!(
                    "cannot record --executor {executor} in its data directory: {error}; free space on the volume, and keep the flag at \
                     the next start"
                )));
            }
            written => _ = written?,
        }
    }
    for (_, file) in recorded.into_iter().filter(|(kind, _)| *kind != executor) {
        disk.execute(&DiskIoOp::Remove { file })?;
    }
    Ok(None)
}

/// There are two records after a crash during a change of the executor.
fn recorded(disk: &mut dyn DiskBackend) -> Result<Vec<(ExecutorKind, DataFileName)>, DiskError> {
    let DiskOpOutcome::Files(files) = disk.execute(&DiskIoOp::List)? else {
        unreachable!("a list has files");
    };
    let exists = |name: String| files.iter().any(|file| file.name == name);
    Ok(FILES
        .into_iter()
        .filter(|(_, file)| exists(file.to_string()))
        .collect())
}

#[cfg(test)]
mod tests {
    use raftlog_storage::FileSystemDiskBackend;
    use raftlog_storage::simulated::MemoryDisk;

    use super::*;

    fn refusal(directory: &Path) -> Option<String> {
        check(directory, &ExecutorConfig::Default)
            .err()
            .map(|why| why.to_string())
    }

    #[test]
    fn a_record_needs_no_space() {
        assert_eq!(store(&mut MemoryDisk::new(0), ExecutorKind::Http), Ok(None));
    }

    #[test]
    fn the_last_executor_counts() {
        let directory = tempfile::tempdir().unwrap();
        let mut disk = FileSystemDiskBackend::open(directory.path()).unwrap();
        assert_eq!(refusal(directory.path()), None);
        for kind in [ExecutorKind::Http, ExecutorKind::StateMachine, ExecutorKind::Exec] {
            assert_eq!(store(&mut disk, kind), Ok(None));
            let why = refusal(directory.path()).unwrap();
            assert!(why.contains(&format!("with --executor {kind}:")), "{why}");
            assert!(check(directory.path(), &ExecutorConfig::Log).is_ok());
        }
        assert_eq!(store(&mut disk, ExecutorKind::None), Ok(None));
        assert_eq!(refusal(directory.path()), None);
    }
}
