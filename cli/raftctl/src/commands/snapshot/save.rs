//! `snapshot save`: has a node take a snapshot and downloads it, to a temporary file until it is complete, or to standard output.

use std::{
    io::{self, IsTerminal as _},
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{anyhow, bail};
use bytes::Bytes;
use indicatif::ProgressBar;
use raftlog_archive::snapshot::NodeSnapshotMetadata;
use raftlog_client::{Client, Endpoint};
use raftlog_consumer_model::stored::CHECKPOINT_INTERVAL;
use raftlog_model::ids::{LogIndex, Term};
use raftlog_proto::{error, reason, v1};
use raftlog_storage::snapshots::{SnapshotChecksum, SnapshotFileWriter, StoredSnapshotManifest};
use tonic::{Code, Status};

use super::{consumers, lacking_events, standard_output::SnapshotStdoutWriter};
use crate::{
    settings::common::CommandContext,
    terminal::{failure::CliError, output::transfer_bar},
};

/// Number of snapshots that the node may replace during their download before the command fails.
const ATTEMPTS_MAX: u32 = 5;
/// Delay before an interrupted download continues.
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// The cluster responds to the acknowledgements of workers before it has committed them in a checkpoint. Acknowledgements from before the
/// command get this long to be committed.
const CHECKPOINT_WAIT: Duration = CHECKPOINT_INTERVAL.saturating_mul(3);

/// What the user expects of the file.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum WantedBackup {
    /// A restore loses no event that the cluster needs.
    Whole,
    StateOnly,
}

enum SnapshotDownloadError {
    /// The node has replaced the snapshot with a newer snapshot, which has to be downloaded instead.
    Replaced(String),
    Failed(anyhow::Error),
}

/// The destination of a snapshot.
enum SnapshotSaveTarget {
    File(Box<SnapshotFileWriter>),
    StandardOutput(Box<SnapshotStdoutWriter>),
    /// For the replicated state, which every node holds in memory too.
    Memory(Vec<u8>),
}

impl SnapshotSaveTarget {
    /// Returns the offset from which data are needed.
    fn begin(file: &Path, manifest: &StoredSnapshotManifest) -> anyhow::Result<(Self, u64)> {
        if is_standard_output(file) {
            Ok((
                Self::StandardOutput(Box::new(SnapshotStdoutWriter::begin(manifest)?)),
                0,
            ))
        } else {
            let (saving, offset) =
                SnapshotFileWriter::begin(file, manifest).map_err(|error| anyhow!("{error}"))?;
            Ok((Self::File(Box::new(saving)), offset))
        }
    }

    fn receive(&mut self, offset: u64, data: &[u8]) -> anyhow::Result<()> {
        match self {
            Self::File(saving) => saving.receive(offset, data).map_err(|error| anyhow!("{error}")),
            Self::StandardOutput(printing) => printing.receive(offset, data),
            Self::Memory(all) => {
                all.extend_from_slice(data);
                Ok(())
            }
        }
    }

    fn finish(self) -> anyhow::Result<()> {
        match self {
            Self::File(saving) => saving.finish().map_err(|error| anyhow!("{error}")),
            Self::StandardOutput(printing) => printing.finish(),
            Self::Memory(_) => Ok(()),
        }
    }
}

/// Whether the snapshot is written to standard output.
pub(super) fn is_standard_output(file: &Path) -> bool {
    file == Path::new("-")
}

/// Saves a new snapshot to `file`.
pub(super) async fn save(
    common: &CommandContext,
    file: &Path,
    wanted: WantedBackup,
    timeout: Duration,
) -> Result<(), CliError> {
    check_target(file).map_err(CliError::failed)?;
    let client = common.client_with_timeout(timeout)?;
    tokio::time::sleep(CHECKPOINT_WAIT).await;
    let mut attempts = 1;
    loop {
        let (taken, endpoint) = client.take_snapshot().await?;
        if wanted == WantedBackup::Whole {
            lacking_events::check(&client, &endpoint).await?;
        }
        let manifest = taken.snapshot.map(manifest_of).ok_or_else(|| {
            CliError::failed(format!(
                "{endpoint} answered without a snapshot: check that it is a node of this version"
            ))
        })?;
        let source = RemoteSnapshot {
            client: &client,
            from: &endpoint,
            manifest: &manifest,
            file,
        };
        match source.save(&taken.caught_up_consumers).await {
            Ok(()) => return Ok(()),
            Err(SnapshotDownloadError::Replaced(_)) if attempts < ATTEMPTS_MAX => attempts += 1,
            Err(SnapshotDownloadError::Replaced(why)) => {
                return Err(CliError::failed(format!(
                    "cannot save {}: {endpoint} replaced the snapshot {attempts} times during the download ({why}); use a faster \
                     connection and no load balancer, or copy the newest file 'snapshot-*' from its data directory",
                    file.display()
                )));
            }
            Err(SnapshotDownloadError::Failed(why)) => return Err(CliError::failed(why)),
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

fn manifest_of(snapshot: v1::SnapshotManifest) -> StoredSnapshotManifest {
    StoredSnapshotManifest {
        index: LogIndex(snapshot.last_log_index),
        term: Term(snapshot.last_log_term),
        metadata: snapshot.metadata,
        checksum: SnapshotChecksum {
            bytes: snapshot.bytes,
            crc: snapshot.crc,
        },
    }
}

/// A snapshot at a node, and the file that it is for.
#[derive(Clone, Copy)]
struct RemoteSnapshot<'a> {
    client: &'a Client,
    from: &'a Endpoint,
    manifest: &'a StoredSnapshotManifest,
    file: &'a Path,
}

/// Data that replace as many bytes at the end of a snapshot.
#[derive(Default)]
struct SnapshotTailPatch {
    data: Bytes,
    /// The bits by which that changes the CRC of the snapshot. A CRC is linear, so they do not depend on the earlier data.
    crc_change: u32,
}

impl RemoteSnapshot<'_> {
    /// Saves the snapshot, with the positions of the `caught_up` consumers at its last operation.
    async fn save(self, caught_up: &[String]) -> Result<(), SnapshotDownloadError> {
        let ending = self.tail_patch(caught_up).await?.unwrap_or_default();
        let mut manifest = self.manifest.clone();
        manifest.checksum.crc ^= ending.crc_change;
        let begun = tokio::task::block_in_place(|| SnapshotSaveTarget::begin(self.file, &manifest));
        let (target, offset) = begun.map_err(SnapshotDownloadError::Failed)?;
        let target = download(self, target, offset, &ending.data).await?;
        tokio::task::block_in_place(|| target.finish()).map_err(SnapshotDownloadError::Failed)
    }

    /// Downloads the replicated state and changes it. That comes first, because a file begins with its CRC.
    async fn tail_patch(
        self,
        caught_up: &[String],
    ) -> Result<Option<SnapshotTailPatch>, SnapshotDownloadError> {
        let Some(metadata) =
            NodeSnapshotMetadata::decode(&self.manifest.metadata).filter(|_| !caught_up.is_empty())
        else {
            return Ok(None);
        };
        let SnapshotSaveTarget::Memory(original) = download(
            self,
            SnapshotSaveTarget::Memory(Vec::new()),
            metadata.state_bytes,
            &[],
        )
        .await?
        else {
            unreachable!("a download returns its target");
        };
        let original = Bytes::from(original);
        let changed = consumers::with_positions_at_end(&original, self.manifest.index, caught_up);
        Ok(changed.map(|data| SnapshotTailPatch {
            crc_change: crc32fast::hash(&original) ^ crc32fast::hash(&data),
            data,
        }))
    }
}

/// Downloads the snapshot from `offset` on, with `ending` in place of its last bytes. An interrupted download continues with a new stream,
/// unless no data arrives until the timeout.
async fn download(
    source: RemoteSnapshot<'_>,
    target: SnapshotSaveTarget,
    offset: u64,
    ending: &[u8],
) -> Result<SnapshotSaveTarget, SnapshotDownloadError> {
    let RemoteSnapshot {
        client,
        from,
        manifest,
        file,
    } = source;
    let mut download = SnapshotSaveDownload {
        client,
        from,
        manifest,
        ending,
        target,
        offset,
        bar: transfer_bar("saving", manifest.checksum.bytes),
    };
    let timeout = client.options().timeout;
    let mut last_data = Instant::now();
    while download.offset < manifest.checksum.bytes {
        let before = download.offset;
        let result = download.receive_stream(timeout).await;
        if download.offset > before {
            last_data = Instant::now();
        }
        let why = match result {
            Ok(()) => continue,
            Err(SnapshotDownloadStreamError::Fatal(SnapshotDownloadError::Replaced(why)))
                if download.has_printed() =>
            {
                return Err(SnapshotDownloadError::Failed(anyhow!(
                    "the output is incomplete: {from} replaced the snapshot during the download ({why}); delete it and run the command \
                     again"
                )));
            }
            Err(SnapshotDownloadStreamError::Fatal(error)) => return Err(error),
            Err(SnapshotDownloadStreamError::Interrupted(why)) => why,
        };
        if last_data.elapsed() >= timeout {
            return Err(SnapshotDownloadError::Failed(anyhow!(
                "cannot save {}: no data from {from} for {} s: {why}; nothing was saved",
                file.display(),
                timeout.as_secs_f64()
            )));
        }
        tokio::time::sleep(RETRY_DELAY.min(timeout)).await;
    }
    download.bar.finish_and_clear();
    Ok(download.target)
}

struct SnapshotSaveDownload<'a> {
    client: &'a Client,
    from: &'a Endpoint,
    manifest: &'a StoredSnapshotManifest,
    ending: &'a [u8],
    target: SnapshotSaveTarget,
    /// Number of bytes received.
    offset: u64,
    bar: ProgressBar,
}

/// The reason why a stream ended early.
enum SnapshotDownloadStreamError {
    Fatal(SnapshotDownloadError),
    /// Another stream can continue the download.
    Interrupted(String),
}

impl SnapshotSaveDownload<'_> {
    /// Whether a part of this snapshot is on standard output, so that no other can replace it.
    fn has_printed(&self) -> bool {
        matches!(self.target, SnapshotSaveTarget::StandardOutput(_)) && self.offset > 0
    }

    /// Receives data until the stream ends.
    async fn receive_stream(&mut self, timeout: Duration) -> Result<(), SnapshotDownloadStreamError> {
        let request = v1::DownloadSnapshotRequest {
            last_log_index: self.manifest.index.0,
            crc: self.manifest.checksum.crc,
            offset: self.offset,
        };
        let opening = self.client.download_snapshot(self.from, request);
        let timed_out = || SnapshotDownloadStreamError::Interrupted("no answer in time".to_owned());
        let opened = tokio::time::timeout(timeout, opening).await;
        let mut stream = opened
            .map_err(|_| timed_out())?
            .map_err(|status| classify(self.from, &status))?;
        loop {
            let next = tokio::time::timeout(timeout, stream.message()).await;
            let next = next.map_err(|_| timed_out())?;
            match next.map_err(|status| classify(self.from, &status))? {
                Some(chunk) => self.write(chunk)?,
                None if self.offset == self.manifest.checksum.bytes => return Ok(()),
                None => {
                    return Err(SnapshotDownloadStreamError::Interrupted(
                        "the node ended the stream".to_owned(),
                    ));
                }
            }
        }
    }

    fn write(&mut self, chunk: v1::DownloadSnapshotResponse) -> Result<(), SnapshotDownloadStreamError> {
        let offset = chunk.offset;
        let mut data = Vec::from(chunk.data);
        let Some(following) = self
            .manifest
            .checksum
            .bytes
            .checked_sub(self.offset + data.len() as u64)
        else {
            return Err(SnapshotDownloadStreamError::Interrupted(
                "the node sent more than the snapshot has".to_owned(),
            ));
        };
        replace_end(&mut data, following, self.ending);
        let saved = tokio::task::block_in_place(|| self.target.receive(offset, &data));
        saved.map_err(|why| SnapshotDownloadStreamError::Fatal(SnapshotDownloadError::Failed(why)))?;
        self.offset += data.len() as u64;
        self.bar.set_position(self.offset);
        Ok(())
    }
}

/// Overwrites the part of a chunk that belongs to the `ending`. The snapshot has `following` more bytes after the chunk.
fn replace_end(chunk: &mut [u8], following: u64, ending: &[u8]) {
    let replacements = ending
        .iter()
        .rev()
        .skip(usize::try_from(following).unwrap_or(usize::MAX));
    for (byte, replacement) in chunk.iter_mut().rev().zip(replacements) {
        *byte = *replacement;
    }
}

/// Decides whether another stream can continue the download.
fn classify(from: &Endpoint, status: &Status) -> SnapshotDownloadStreamError {
    let message = status.message().to_owned();
    if error::reason_of(status).as_deref() == Some(reason::SNAPSHOT_GONE) {
        return SnapshotDownloadStreamError::Fatal(SnapshotDownloadError::Replaced(message));
    }
    match status.code() {
        Code::Unimplemented | Code::InvalidArgument | Code::FailedPrecondition => {
            SnapshotDownloadStreamError::Fatal(SnapshotDownloadError::Failed(anyhow!(
                "cannot download a snapshot from {from}: {message}; check that it is a node of this version"
            )))
        }
        _ => SnapshotDownloadStreamError::Interrupted(message),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_ending_may_span_several_chunks() {
        for (following, expected) in [(6, b"..."), (3, b".ab"), (0, b"cde")] {
            let mut chunk = *b"...";
            replace_end(&mut chunk, following, b"abcde");
            assert_eq!(&chunk, expected);
        }
    }
}
