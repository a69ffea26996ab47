//! Sends a snapshot to the node in chunks, as fast as the node takes them.

use std::fs::File;
use std::io::Read as _;
use std::path::Path;

use bytes::Bytes;
use raftlog_proto::v1::ReplicateLogResponse;
use raftlog_replicator_executors::{SnapshotState, Spool};
use replicate_log::{FromReplicator, OperationPosition, SnapshotChunk, StateSnapshot};
use tokio::sync::mpsc;
use tokio::task::{AbortHandle, spawn_blocking};
use tracing::warn;

use crate::core::Snapshot;

const CHUNK_BYTES: u64 = 512 << 10;

/// The state to send.
enum State {
    Whole(Bytes),
    /// The first bytes, and a file with the others.
    Copied(Bytes, Spool),
}

type Chunks = mpsc::Sender<Result<ReplicateLogResponse, tonic::Status>>;

/// Starts to send a snapshot. The returned handle aborts it. `None` if the snapshot refers to a copy that no
/// longer exists.
pub(in crate::runtime) fn send(
    snapshot: Snapshot,
    spool: Option<Spool>,
    directory: &Path,
    chunks: Chunks,
) -> Option<AbortHandle> {
    let Snapshot { id, place, state } = snapshot;
    let state = match (state, spool) {
        (SnapshotState::Whole(state), _) => State::Whole(state),
        (SnapshotState::Copied { header, .. }, Some(spool)) => {
            State::Copied(Bytes::copy_from_slice(&header), spool)
        }
        (SnapshotState::Parked { head, file, bytes }, _) => {
            let opened = File::open(directory.join(file.to_string()));
            let file = opened
                .inspect_err(
                    |error| warn!(%error, "cannot read the parked operations for a snapshot: {error}"),
                )
                .ok()?;
            State::Copied(head, Spool { file, bytes })
        }
        (SnapshotState::Copied { .. }, None) => return None,
    };
    let sending = tokio::spawn(async move {
        // This fails only if the stream has ended.
        let _ = send_all(id, place, state, &chunks).await;
    });
    Some(sending.abort_handle())
}

async fn send_all(id: u64, place: OperationPosition, state: State, chunks: &Chunks) -> Result<(), ()> {
    let (header, mut spool) = match state {
        State::Whole(state) => {
            let size = state.len() as u64;
            let chunk = SnapshotChunk {
                id,
                snapshot: Some(StateSnapshot { place, size }),
                offset: 0,
                data: state,
            };
            return send_chunk(chunks, chunk).await;
        }
        State::Copied(header, spool) => (header, spool),
    };
    let mut offset = header.len() as u64;
    let size = spool.bytes.saturating_add(offset);
    let first = SnapshotChunk {
        id,
        snapshot: Some(StateSnapshot { place, size }),
        offset: 0,
        data: header,
    };
    send_chunk(chunks, first).await?;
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
async fn read(mut spool: Spool, bytes: u64) -> Result<(Bytes, Spool), ()> {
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

async fn send_chunk(chunks: &Chunks, chunk: SnapshotChunk) -> Result<(), ()> {
    let message = FromReplicator::Snapshot(chunk).encode();
    chunks.send(Ok(message)).await.map_err(drop)
}
