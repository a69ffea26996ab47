//! Opens the data directory, checks it against the flags, and gives it to the disk's thread.

use std::io;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{anyhow, bail};
use raftlog_executors::ExecutionConfig;
use raftlog_history::{
    OfflineReplicatorLog, RecoveryReexecutionPolicy, ReplicatorLogConfig, TruncateAtForkOutcome, fork,
};
use raftlog_process::volume::VolumeMonitor;
use raftlog_reads::chunks::ChunkReader;
use raftlog_reads::subjects::oldest_pending_schedule;
use raftlog_replicate_log::ChunkRange;
use raftlog_storage::retain_all::{RetainAllSetting, RetainAllWarning};
use raftlog_storage::{
    DataFileName, DiskCallbacks, DiskCompletion, DiskIoOp, DiskThread, FileSystemDiskBackend, FilesLostError,
    LOCK_WAIT_MAX, StorageOpenError,
};
use tokio::sync::{mpsc, oneshot};
use tracing::info;

use super::config::ReplicatorConfig;
use super::driver::DiskChannels;
use super::executor_record;
use crate::core::{ReplicatorCore, ReplicatorCoreConfig};

/// The core on its directory.
pub(super) struct RecoveredCore {
    pub(super) core: ReplicatorCore,
    pub(super) execution: ExecutionConfig,
    /// Each continues "its replicator".
    pub(super) warnings: Vec<String>,
}

/// Opens the data directory. Another process that uses it may be about to end, so this waits.
pub(super) async fn open_directory(config: &ReplicatorConfig) -> anyhow::Result<FileSystemDiskBackend> {
    let node = config.node;
    let directory = config.data_dir.clone();
    let waits = move |error: &StorageOpenError| {
        let seconds = LOCK_WAIT_MAX.as_secs();
        let error = error.log_text();
        info!(%error, "Node {node}: its replicator waits {seconds} s at most: {error}");
    };
    let opening = tokio::task::spawn_blocking(move || {
        FileSystemDiskBackend::open_within(&directory, LOCK_WAIT_MAX, waits)
    });
    let opened = opening
        .await
        .map_err(|error| anyhow!("opening the data directory failed: {error}"))?;
    opened
        .map(|disk| disk.allocating().releasing_pages())
        .map_err(anyhow::Error::msg)
}

/// Reads the log, and records the flags that later starts are compared with.
pub(super) fn recover(
    config: &ReplicatorConfig,
    disk: &mut FileSystemDiskBackend,
) -> anyhow::Result<RecoveredCore> {
    // A quarantine would move the record aside.
    executor_record::check(&config.data_dir, &config.executor)?;
    resume_quarantine(config, disk)?;
    if config.cap.is_some() {
        check_no_pending_schedule(config, disk)?;
    }
    let retain_all = RetainAllSetting::load(disk, config.retain_all).map_err(anyhow::Error::msg)?;
    let core_config = core_config(config, retain_all);
    let execution = core_config.execution.clone();
    let core = ReplicatorCore::open(core_config, disk, &mut rand::rng()).map_err(anyhow::Error::msg)?;
    let warning = retain_all.store(disk).map_err(anyhow::Error::msg)?;
    // The driver prints that warning once the promise has ended.
    let warning = warning.filter(|warning| *warning != RetainAllWarning::Ended || !core.status().retain_all);
    let mut warnings = Vec::from_iter(warning.map(|warning| warning.to_string()));
    warnings.extend(executor_record::store(disk, config.executor.kind())?);
    Ok(RecoveredCore {
        core,
        execution,
        warnings,
    })
}

/// Completes a quarantine that the previous process began, before anything else reads the directory.
fn resume_quarantine(config: &ReplicatorConfig, disk: &mut FileSystemDiskBackend) -> anyhow::Result<()> {
    let directory = config.data_dir.display();
    let moved = fork::move_aside(&config.data_dir).map_err(|error| {
        anyhow!(
            "cannot move data aside in {directory}: {error}; they may be the only copy of some operations, so delete nothing: move the \
             data away by hand and start it again"
        )
    })?;
    let node = config.node;
    let execution = config.executor.execution(node, config.execute_on);
    let executions = if execution.executor.has_state() || execution.parks {
        RecoveryReexecutionPolicy::Repeated
    } else {
        RecoveryReexecutionPolicy::Kept
    };
    let forked = fork::complete(&config.data_dir, disk, executions).map_err(|error| {
        anyhow!(
            "cannot take the shared history back from {directory}/removed-...: {error}; it may be the only copy, so delete nothing: \
             correct the cause, and start the replicator again"
        )
    })?;
    match (forked, moved) {
        (Some((aside, TruncateAtForkOutcome::Through(index))), _) => info!(
            directory = %aside.display(),
            index = index.0,
            "Node {node}: its replicator keeps the operations up to index {index} for the recovered cluster; all its earlier data are in {}",
            aside.display()
        ),
        (Some((aside, TruncateAtForkOutcome::Nothing)), _) => tracing::warn!(
            directory = %aside.display(),
            "Node {node}: its replicator begins anew, because it lacks the operation at which the cluster was recovered; keep {}, which \
             may be the only copy of the history, and see docs/operating/recovery.md",
            aside.display()
        ),
        (None, Some(aside)) => info!(
            directory = %aside.display(),
            "Node {node}: its replicator begins anew, what it held of another cluster is in {} now",
            aside.display()
        ),
        (Some((_, TruncateAtForkOutcome::AlreadyComplete)), _) | (None, None) => {}
    }
    Ok(())
}

/// Refuses a cap for a directory that has kept its history and has a pending schedule. It changes no file.
fn check_no_pending_schedule(
    config: &ReplicatorConfig,
    disk: &mut FileSystemDiskBackend,
) -> anyhow::Result<()> {
    // The core reports a directory that cannot be opened.
    let log = OfflineReplicatorLog::open(disk).ok().flatten();
    let Some(mut log) = log.filter(|log| log.node == config.node && log.has_promised()) else {
        return Ok(());
    };
    if let Some(setting) = oldest_pending_schedule(&mut log, &config.data_dir)? {
        bail!(
            "a cap could drop the pending schedule at index {setting}: start this replicator without its --retain flags, and set the \
             cap once 'raftctl schedule list' is empty"
        );
    }
    Ok(())
}

fn core_config(config: &ReplicatorConfig, retain_all: RetainAllSetting) -> ReplicatorCoreConfig {
    ReplicatorCoreConfig {
        log: ReplicatorLogConfig {
            cap: config.cap,
            scrub_interval: config.scrub_interval,
            ..ReplicatorLogConfig::new(config.node)
        },
        execution: config.executor.execution(config.node, config.execute_on),
        retain_all: retain_all.is_on(),
        starts_from_snapshot: !config.replay,
        ..ReplicatorCoreConfig::new(config.node)
    }
}

/// Starts the disk thread, which measures the volume whenever the log takes more space, and has `chunks` close each chunk that it replaces
/// or removes. The returned receiver is told if files vanish from the data directory.
pub(super) fn start_disk_thread(
    disk: FileSystemDiskBackend,
    volume: VolumeMonitor,
    chunks: Arc<ChunkReader>,
) -> io::Result<(DiskChannels, oneshot::Receiver<FilesLostError>)> {
    let (completed, completions) = mpsc::channel(DiskThread::QUEUED_OPS_MAX);
    let (report_loss, lost) = oneshot::channel();
    let space = volume.changes();
    let callbacks = DiskCallbacks {
        executed: move |op: &DiskIoOp, _: Duration| match op {
            DiskIoOp::Create { .. } | DiskIoOp::Fill { .. } => volume.measure(),
            DiskIoOp::Replace { file, .. } | DiskIoOp::Remove { file } => {
                if let Some((first, last)) = DataFileName::parse_chunk(&file.to_string()) {
                    chunks.close(ChunkRange { first, last });
                }
            }
            _ => {}
        },
        completed: move |completion: DiskCompletion| match completed.blocking_send(completion) {
            Ok(()) => ControlFlow::Continue(()),
            // The driver has ended.
            Err(_) => ControlFlow::Break(()),
        },
        lost: move |files: FilesLostError| drop(report_loss.send(files)),
    };
    let channels = DiskChannels {
        operations: DiskThread::start(disk, callbacks)?.operations,
        completions,
        space,
    };
    Ok((channels, lost))
}
