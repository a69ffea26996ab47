//! `snapshot save`: has a node take a snapshot and downloads it, to a temporary file until it is complete, or to standard output.

use std::{
    io::{self, IsTerminal as _},
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{anyhow, bail};
use indicatif::ProgressBar;
use raftlog_client::{Client, Endpoint};
use raftlog_proto::{error, reason, v1};
use raftlog_raft::ids::{LogIndex, Term};
use raftlog_storage::snapshots::{Manifest, Saving, Whole};
use tonic::{Code, Status};

use super::standard_output::Printing;
use crate::{common::Common, failure::Failure, output::transfer_bar};

/// Number of snapshots that the node may replace during their download before the command fails.
const ATTEMPTS_MAX: u32 = 5;
/// Delay before an interrupted download continues.
const RETRY_DELAY: Duration = Duration::from_millis(500);

enum DownloadError {
    /// The node has replaced the snapshot with a newer snapshot, which has to be downloaded instead.
    Replaced(String),
    Failed(anyhow::Error),
}

/// The destination of a snapshot.
enum Target {
    File(Box<Saving>),
    StandardOutput(Box<Printing>),
}

impl Target {
    /// Returns the offset from which data are needed.
    fn begin(file: &Path, manifest: &Manifest) -> anyhow::Result<(Self, u64)> {
        if is_standard_output(file) {
            Ok((Self::StandardOutput(Box::new(Printing::begin(manifest)?)), 0))
        } else {
            let (saving, offset) = Saving::begin(file, manifest).map_err(|error| anyhow!("{error}"))?;
            Ok((Self::File(Box::new(saving)), offset))
        }
    }

    fn receive(&mut self, offset: u64, data: &[u8]) -> anyhow::Result<()> {
        match self {
            Self::File(saving) => saving.receive(offset, data).map_err(|error| anyhow!("{error}")),
            Self::StandardOutput(printing) => printing.receive(offset, data),
        }
    }

    fn finish(self) -> anyhow::Result<()> {
        match self {
            Self::File(saving) => saving.finish().map_err(|error| anyhow!("{error}")),
            Self::StandardOutput(printing) => printing.finish(),
        }
    }
}

/// Whether the snapshot is written to standard output.
pub(super) fn is_standard_output(file: &Path) -> bool {
    file == Path::new("-")
}

/// Saves a new snapshot to `file`.
pub(super) async fn save(common: &Common, file: &Path, timeout: Duration) -> Result<(), Failure> {
    check_target(file).map_err(Failure::failed)?;
    let client = common.client_within(timeout)?;
    let mut attempts = 1;
    loop {
        let (taken, endpoint) = client.take_snapshot().await?;
        let manifest = manifest_of(taken).ok_or_else(|| {
            Failure::failed(format!(
                "{endpoint} answered without a snapshot: check that it is a node of this version"
            ))
        })?;
        match download(&client, &endpoint, file, &manifest).await {
            Ok(()) => return Ok(()),
            Err(DownloadError::Replaced(_)) if attempts < ATTEMPTS_MAX => attempts += 1,
            Err(DownloadError::Replaced(why)) => {
                return Err(Failure::failed(format!(
                    "cannot save {}: {endpoint} replaced the snapshot {attempts} times during the download ({why}); use a faster \
                     connection and no load balancer, or copy the newest file 'snapshot-*' from its data directory",
                    file.display()
                )));
            }
            Err(DownloadError::Failed(why)) => return Err(Failure::failed(why)),
        }
    }
}

/// Rejects a target that is not a regular file, as the complete download replaces it.
fn check_target(file: &Path) -> anyhow::Result<()> {
    if is_standard_output(file) {
        return if io::stdout().is_terminal() {
            bail!("a snapshot is not text: redirect standard output to a file, or give a file name")
        } else {
            Ok(())
        };
    }
    match file.symlink_metadata() {
        Ok(found) if !found.is_file() => bail!(
            "cannot save {}: it exists and is not a regular file; choose another name",
            file.display()
        ),
        // Other errors are reported when the file is written.
        _ => Ok(()),
    }
}

fn manifest_of(taken: v1::TakeSnapshotResponse) -> Option<Manifest> {
    let snapshot = taken.snapshot?;
    Some(Manifest {
        index: LogIndex(snapshot.last_log_index),
        term: Term(snapshot.last_log_term),
        metadata: snapshot.metadata,
        whole: Whole {
            bytes: snapshot.bytes,
            crc: snapshot.crc,
        },
    })
}

/// Downloads the snapshot. An interrupted download continues with a new stream, unless no data arrives until the timeout.
async fn download(
    client: &Client,
    from: &Endpoint,
    file: &Path,
    manifest: &Manifest,
) -> Result<(), DownloadError> {
    let begun = tokio::task::block_in_place(|| Target::begin(file, manifest));
    let (target, offset) = begun.map_err(DownloadError::Failed)?;
    let mut download = Download {
        client,
        from,
        manifest,
        target,
        offset,
        bar: transfer_bar("saving", manifest.whole.bytes),
    };
    let timeout = client.options().timeout;
    let mut last_data = Instant::now();
    while download.offset < manifest.whole.bytes {
        let before = download.offset;
        let result = download.receive_stream(timeout).await;
        if download.offset > before {
            last_data = Instant::now();
        }
        let why = match result {
            Ok(()) => continue,
            Err(StreamError::Fatal(DownloadError::Replaced(why))) if download.has_printed() => {
                return Err(DownloadError::Failed(anyhow!(
                    "the output is incomplete: {from} replaced the snapshot during the download ({why}); delete it and run the command \
                     again"
                )));
            }
            Err(StreamError::Fatal(error)) => return Err(error),
            Err(StreamError::Interrupted(why)) => why,
        };
        if last_data.elapsed() >= timeout {
            return Err(DownloadError::Failed(anyhow!(
                "cannot save {}: no data from {from} for {} s: {why}; nothing was saved",
                file.display(),
                timeout.as_secs_f64()
            )));
        }
        tokio::time::sleep(RETRY_DELAY.min(timeout)).await;
    }
    download.bar.finish_and_clear();
    let target = download.target;
    tokio::task::block_in_place(|| target.finish()).map_err(DownloadError::Failed)
}

struct Download<'a> {
    client: &'a Client,
    from: &'a Endpoint,
    manifest: &'a Manifest,
    target: Target,
    /// Number of bytes received.
    offset: u64,
    bar: ProgressBar,
}

/// The reason why a stream ended early.
enum StreamError {
    Fatal(DownloadError),
    /// Another stream can continue the download.
    Interrupted(String),
}

impl Download<'_> {
    /// Whether a part of this snapshot is on standard output, so that no other can replace it.
    fn has_printed(&self) -> bool {
        matches!(self.target, Target::StandardOutput(_)) && self.offset > 0
    }

    /// Receives data until the stream ends.
    async fn receive_stream(&mut self, timeout: Duration) -> Result<(), StreamError> {
        let request = v1::DownloadSnapshotRequest {
            last_log_index: self.manifest.index.0,
            crc: self.manifest.whole.crc,
            offset: self.offset,
        };
        let opening = self.client.download_snapshot(self.from, request);
        let timed_out = || StreamError::Interrupted("no answer in time".to_owned());
        let opened = tokio::time::timeout(timeout, opening).await;
        let mut stream = opened
            .map_err(|_| timed_out())?
            .map_err(|status| classify(self.from, &status))?;
        loop {
            let next = tokio::time::timeout(timeout, stream.message()).await;
            let next = next.map_err(|_| timed_out())?;
            match next.map_err(|status| classify(self.from, &status))? {
                Some(chunk) => self.write(chunk)?,
                None if self.offset == self.manifest.whole.bytes => return Ok(()),
                None => return Err(StreamError::Interrupted("the node ended the stream".to_owned())),
            }
        }
    }

    fn write(&mut self, chunk: v1::DownloadSnapshotResponse) -> Result<(), StreamError> {
        let (offset, data) = (chunk.offset, chunk.data);
        let saved = tokio::task::block_in_place(|| self.target.receive(offset, &data));
        saved.map_err(|why| StreamError::Fatal(DownloadError::Failed(why)))?;
        self.offset += data.len() as u64;
        self.bar.set_position(self.offset);
        Ok(())
    }
}

/// Decides whether another stream can continue the download.
fn classify(from: &Endpoint, status: &Status) -> StreamError {
    let message = status.message().to_owned();
    if error::reason_of(status).as_deref() == Some(reason::SNAPSHOT_GONE) {
        return StreamError::Fatal(DownloadError::Replaced(message));
    }
    match status.code() {
        Code::Unimplemented | Code::InvalidArgument | Code::FailedPrecondition => {
            StreamError::Fatal(DownloadError::Failed(anyhow!(
                "cannot download a snapshot from {from}: {message}; check that it is a node of this version"
            )))
        }
        _ => StreamError::Interrupted(message),
    }
}
