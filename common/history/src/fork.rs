//! Carries out a [`HistoryForkPoint`] in a data directory. Everything here blocks its thread, and needs the directory to be locked.
//!
//! 1. [`record`] creates a *marker*. That is an empty file with the fork in its name, so it is never incomplete.
//! 2. At the next start, [`move_aside`] moves all files into `removed-ID`, and the marker with them.
//! 3. [`complete`] fills the directory from there, and then removes the marker.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use raftlog_model::ids::{ClusterId, OperationIndex, Term};
use raftlog_replicate_log::OperationPosition;
use raftlog_storage::{DataFileName, DiskBackend, FileSystemDiskBackend, quarantine};

use crate::{HistoryForkPoint, RecoveryReexecutionPolicy, TruncateAtForkOutcome, keep_shared};

/// The beginning of the names of the subject index's files, which continue with their first and last index. Like all files next to the
/// log, they are moved aside with it.
pub const SUBJECT_INDEX_FILE_PREFIX: &str = "subjects-";

struct HistoryForkMarkerFile {
    /// The cluster that the directory belongs to.
    from: ClusterId,
    fork: HistoryForkPoint,
}

impl HistoryForkMarkerFile {
    fn name(&self) -> String {
        let Self { from, fork } = self;
        let start = fork.node_log_start.map(|start| {
            format!(
                "-{:x}-{:x}-{:x}-{:x}",
                start.index.0, start.term.0, start.running_hash, start.attributes_hash
            )
        });
        format!(
            "fork-{from}-{}-{:016x}-{:016x}{}",
            fork.cluster,
            fork.index.0,
            fork.running_hash,
            start.unwrap_or_default()
        )
    }

    fn parse(name: &str) -> Option<Self> {
        let mut fields = name.strip_prefix("fork-")?.split('-');
        let mut next = || u64::from_str_radix(fields.next()?, 16).ok();
        let marker = Self {
            from: ClusterId::new(next()?)?,
            fork: HistoryForkPoint {
                cluster: ClusterId::new(next()?)?,
                index: OperationIndex(next()?),
                running_hash: next()?,
                node_log_start: next().and_then(|index| {
                    Some(OperationPosition {
                        index: OperationIndex(index),
                        term: Term(next()?),
                        running_hash: next()?,
                        attributes_hash: next()?,
                    })
                }),
            },
        };
        (marker.name() == name).then_some(marker)
    }

    fn find(directory: &Path) -> io::Result<Option<Self>> {
        Ok(names(directory)?.iter().find_map(|name| Self::parse(name)))
    }
}

/// Has the next start carry out the fork in a directory of the cluster `from`. Files may still be open.
pub fn record(directory: &Path, from: ClusterId, fork: HistoryForkPoint) -> io::Result<()> {
    forget(directory)?;
    File::create(directory.join(HistoryForkMarkerFile { from, fork }.name()))?;
    File::open(directory)?.sync_all()
}

/// Undoes [`record`].
pub fn forget(directory: &Path) -> io::Result<()> {
    while let Some(marker) = HistoryForkMarkerFile::find(directory)? {
        fs::remove_file(directory.join(marker.name()))?;
    }
    File::open(directory)?.sync_all()
}

/// Moves all files into a subdirectory if a fork or a [`quarantine`] asks for that, and returns the subdirectory.
pub fn move_aside(directory: &Path) -> io::Result<Option<PathBuf>> {
    let resumed = quarantine::resume(directory)?;
    let Some(HistoryForkMarkerFile { from, fork }) = HistoryForkMarkerFile::find(directory)? else {
        return Ok(resumed);
    };
    let name = if directory.join(format!("removed-{from}")).exists() {
        format!("{from}-{}", fork.cluster)
    } else {
        from.to_string()
    };
    quarantine::move_aside(directory, &name).map(Some)
}

/// Whether a start has begun to move the files, and another start has to go on with that.
pub fn is_interrupted(directory: &Path) -> io::Result<bool> {
    let is_moving = names(directory)?.iter().any(|name| name.starts_with("removing-"));
    Ok(is_moving || source(directory)?.is_some())
}

/// Brings the shared operations back after [`move_aside`], if a fork was recorded. Returns the subdirectory that they came from.
pub fn complete(
    directory: &Path,
    disk: &mut dyn DiskBackend,
    executions: RecoveryReexecutionPolicy,
) -> anyhow::Result<Option<(PathBuf, TruncateAtForkOutcome)>> {
    let Some((aside, fork)) = source(directory)? else {
        return Ok(None);
    };
    // The links become durable with the first segment, for which the directory is fsynced.
    let link = |name: &str| fs::hard_link(aside.join(name), directory.join(name)).is_ok();
    let link_chunk = &mut |file: DataFileName| link(&file.to_string());
    let kept = keep_shared(
        &mut FileSystemDiskBackend::open(&aside)?,
        disk,
        fork,
        executions,
        link_chunk,
    )?;
    if kept != TruncateAtForkOutcome::Nothing {
        // The index drops files that do not match the log, and builds missing files again.
        for name in names(&aside)? {
            if name.starts_with(SUBJECT_INDEX_FILE_PREFIX) {
                link(&name);
            }
        }
    }
    // An interrupted start may have renamed the identity file without an fsync.
    File::open(directory)?.sync_all()?;
    forget(&aside)?;
    Ok(Some((aside, kept)))
}

/// The subdirectory with a marker.
fn source(directory: &Path) -> io::Result<Option<(PathBuf, HistoryForkPoint)>> {
    for name in names(directory)? {
        let aside = directory.join(&name);
        if name.starts_with("removed-")
            && aside.is_dir()
            && let Some(marker) = HistoryForkMarkerFile::find(&aside)?
        {
            return Ok(Some((aside, marker.fork)));
        }
    }
    Ok(None)
}

fn names(directory: &Path) -> io::Result<Vec<String>> {
    fs::read_dir(directory)?
        .map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()))
        .collect()
}
