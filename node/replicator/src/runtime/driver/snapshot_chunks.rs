//! Sends a snapshot to the node in chunks, as fast as the node takes them.

use std::fs::File;
use std::io::Read as _;
use std::path::Path;

use bytes::Bytes;
use raftlog_executors::{ExecutorSnapshotState, SnapshotSpoolFile};
use raftlog_proto::v1::ReplicateLogResponse;
use raftlog_replicate_log::{ExecutorSnapshotDescriptor, FromReplicator, OperationPosition, SnapshotChunk};
use tokio::sync::mpsc;
use tokio::task::{AbortHandle, spawn_blocking};
use tracing::warn;

use crate::core::OutgoingExecutorSnapshot;

const CHUNK_BYTES: u64 = 512 << 10;

type SnapshotChunkSender = mpsc::Sender<Result<ReplicateLogResponse, tonic::Status>>;

/// Starts to send a snapshot. The returned handle aborts it. `None` if the snapshot refers to a copy that no
/// longer exists.
pub(in crate::runtime) fn send(
    snapshot: OutgoingExecutorSnapshot,
    spool: Option<SnapshotSpoolFile>,
    directory: &Path,
    chunks: SnapshotChunkSender,
) -> Option<AbortHandle> {
    let OutgoingExecutorSnapshot { id, position, state } = snapshot;
    let (head, spool) = match (state, spool) {
        (ExecutorSnapshotState::Whole(state), _) => (state, None),
        (ExecutorSnapshotState::Copied { header, .. }, Some(spool)) => {
            (Bytes::copy_from_slice(&header), Some(spool))
        }
        (ExecutorSnapshotState::Parked { head, file, bytes }, _) => {
            let opened = File::open(directory.join(file.to_string()));
            let file = opened
                .inspect_err(
                    |error| warn!(%error, "cannot read the parked operations for a snapshot: {error}"),
                )
                .ok()?;
            (head, Some(SnapshotSpoolFile { file, bytes }))
        }
        (ExecutorSnapshotState::Copied { .. }, None) => return None,
    };
    let sending = tokio::spawn(async move {
        // This fails only if the stream has ended.
        let _ = send_all(id, position, head, spool, &chunks).await;
    });
    Some(sending.abort_handle())
}

/// Sends the first bytes of a state, and then the file with the others.
async fn send_all(
    id: u64,
    position: OperationPosition,
    head: Bytes,
    spool: Option<SnapshotSpoolFile>,
    chunks: &SnapshotChunkSender,
) -> Result<(), ()> {
    let mut offset = head.len() as u64;
    let size = spool
        .as_ref()
        .map_or(0, |spool| spool.bytes)
        .saturating_add(offset);
    let first = SnapshotChunk {
        id,
        snapshot: Some(ExecutorSnapshotDescriptor { position, size }),
        offset: 0,
        data: head,
    };
    send_chunk(chunks, first).await?;
    let Some(mut spool) = spool else { return Ok(()) };
    while offset < size {
        let (data, back) = read(spool, CHUNK_BYTES.min(size - offset)).await?;
        spool = back;
        let bytes = data.len() as u64;
        let chunk = SnapshotChunk {
            id,
            snapshot: None,
            offset,
            data,
        };
        send_chunk(chunks, chunk).await?;
        offset = offset.saturating_add(bytes);
    }
    Ok(())
}

/// Reads the next chunk of a copy.
async fn read(mut spool: SnapshotSpoolFile, bytes: u64) -> Result<(Bytes, SnapshotSpoolFile), ()> {
    let reading = spawn_blocking(move || {
        let mut chunk = Vec::new();
        let read = (&mut spool.file).take(bytes).read_to_end(&mut chunk);
        (read.map(|_| Bytes::from(chunk)), spool)
    });
    match reading.await {
        Ok((Ok(data), spool)) if !data.is_empty() => return Ok((data, spool)),
        Ok((Ok(_), _)) => warn!("a copy of the state machine is shorter than it was"),
        Ok((Err(error), _)) => warn!(%error, "cannot read a copy of the state machine: {error}"),
        Err(error) => warn!(%error, "cannot read a copy of the state machine: {error}"),
    }
    Err(())
}

async fn send_chunk(chunks: &SnapshotChunkSender, chunk: SnapshotChunk) -> Result<(), ()> {
    let message = FromReplicator::Snapshot(chunk).encode();
    chunks.send(Ok(message)).await.map_err(drop)
}
