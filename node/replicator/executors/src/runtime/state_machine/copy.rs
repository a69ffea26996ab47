//! Copies the state of the state machine for snapshots, into a file without a name. So the state machine
//! never waits for the node, and the node learns the size of the copy before its first byte.

use std::fs::File;
use std::future::pending;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail};
use raftlog_model::ids::OperationIndex;
use raftlog_proto::v1::StateMachineSnapshotRequest;
use raftlog_proto::v1::state_machine_client::StateMachineClient;
use tokio::fs::File as AsyncFile;
use tokio::io::{AsyncSeekExt as _, AsyncWriteExt as _};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep_until, timeout};
use tonic::transport::Channel;

use super::first_line;

/// A copy fails if no data arrives for this long.
const IDLE_TIMEOUT: Duration = Duration::from_mins(1);
/// Pause after a copy that failed, before the core may request another.
const RETRY: Duration = Duration::from_secs(5);

/// A copy on disk, positioned at its beginning. The file is deleted with its last handle.
#[derive(Debug)]
pub struct SnapshotSpoolFile {
    /// The open file.
    pub file: File,
    /// How much of it belongs to the copy.
    pub bytes: u64,
}

/// The copy that was requested last.
#[derive(Debug, Default)]
pub(super) enum SnapshotCaptureState {
    #[default]
    None,
    /// Starts once all operations that were sent are applied, so that the last operation in the copy is
    /// known.
    Requested,
    InProgress {
        /// Resolves once the state machine has named the last operation in the copy; absent after that.
        begins: Option<oneshot::Receiver<()>>,
        reading: JoinHandle<anyhow::Result<SnapshotSpoolFile>>,
    },
    /// The copy has failed, and the pause lasts until this time.
    Failed(Instant),
}

/// Progress of a copy.
pub(super) enum SnapshotCaptureEvent {
    /// Operations may be sent again.
    Begun,
    Complete(SnapshotSpoolFile),
    /// Operations may be sent again. The pause begins.
    Failed(String),
    /// The pause has ended.
    Abandoned,
}

impl SnapshotCaptureState {
    pub(super) fn allows_operations(&self) -> bool {
        matches!(
            self,
            Self::None | Self::InProgress { begins: None, .. } | Self::Failed(_)
        )
    }

    /// Starts a copy if it was requested.
    pub(super) fn begin(
        &mut self,
        client: &StateMachineClient<Channel>,
        applied: OperationIndex,
        directory: &Path,
    ) {
        if let Self::Requested = self {
            let (begun, begins) = oneshot::channel();
            let copying = spool(client.clone(), applied, directory.to_owned(), begun);
            *self = Self::InProgress {
                begins: Some(begins),
                reading: tokio::spawn(copying),
            };
        }
    }

    /// Waits for the next progress of the copy.
    pub(super) async fn progress(&mut self) -> SnapshotCaptureEvent {
        let (begins, reading) = match self {
            Self::InProgress { begins, reading } => (begins, reading),
            Self::Failed(until) => {
                sleep_until(*until).await;
                *self = Self::None;
                return SnapshotCaptureEvent::Abandoned;
            }
            Self::None | Self::Requested => return pending().await,
        };
        if let Some(beginning) = begins {
            let has_begun = beginning.await.is_ok();
            *begins = None;
            if has_begun {
                return SnapshotCaptureEvent::Begun;
            }
        }
        let ended = reading.await;
        match ended.unwrap_or_else(|error| Err(error.into())) {
            Ok(spool) => {
                *self = Self::None;
                SnapshotCaptureEvent::Complete(spool)
            }
            Err(why) => {
                *self = Self::Failed(Instant::now() + RETRY);
                SnapshotCaptureEvent::Failed(first_line(&why.to_string()))
            }
        }
    }
}

impl Drop for SnapshotCaptureState {
    fn drop(&mut self) {
        if let Self::InProgress { reading, .. } = self {
            reading.abort();
        }
    }
}

/// Copies the state into a file.
async fn spool(
    mut client: StateMachineClient<Channel>,
    applied: OperationIndex,
    directory: PathBuf,
    begun: oneshot::Sender<()>,
) -> anyhow::Result<SnapshotSpoolFile> {
    let silent = |_| anyhow!("nothing came for {IDLE_TIMEOUT:?}");
    let rejected = |status: tonic::Status| anyhow!("{}: {}", status.code(), first_line(status.message()));
    let asking = client.snapshot(StateMachineSnapshotRequest {});
    let response = timeout(IDLE_TIMEOUT, asking).await.map_err(silent)?;
    let mut pieces = response.map_err(rejected)?.into_inner();
    let failed = |error: std::io::Error| anyhow!("cannot write it in {}: {error}", directory.display());
    let mut file: Option<AsyncFile> = None;
    let mut begun = Some(begun);
    let mut bytes = 0_u64;
    loop {
        let piece = timeout(IDLE_TIMEOUT, pieces.message()).await.map_err(silent)?;
        let Some(piece) = piece.map_err(rejected)? else {
            break;
        };
        if let Some(begun) = begun.take() {
            if piece.applied_index != applied.0 {
                bail!(
                    "the snapshot ends with operation {}, but the last applied operation was {applied}",
                    piece.applied_index
                );
            }
            // Fails where the Apply stream has ended.
            let _ = begun.send(());
        }
        let file = match &mut file {
            Some(file) => file,
            none => none.insert(AsyncFile::from_std(
                tempfile::tempfile_in(&directory).map_err(failed)?,
            )),
        };
        file.write_all(&piece.data).await.map_err(failed)?;
        bytes = bytes.saturating_add(piece.data.len() as u64);
    }
    let mut file = file.context("the snapshot stream ended before it named its last operation")?;
    file.flush().await.map_err(failed)?;
    // The copy need not survive a crash, but only an fsync reports data that could not be written.
    file.sync_data().await.map_err(failed)?;
    file.rewind().await.map_err(failed)?;
    let file = file.into_std().await;
    Ok(SnapshotSpoolFile { file, bytes })
}
