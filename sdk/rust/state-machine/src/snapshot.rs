//! Sends a snapshot: turns the bytes that the state machine writes into pieces.

use std::io::{self, Write};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::thread;

use bytes::{Bytes, BytesMut};
use raftlog_proto::v1::StateMachineSnapshotResponse;
use tokio::sync::mpsc;
use tonic::Status;

use crate::{Failed, Position, Snapshot};

const PIECE_BYTES: usize = 512 << 10;
/// Pieces that wait for the replicator.
const PIECES_MAX: usize = 2;

type SnapshotPieceSender = mpsc::Sender<Result<StateMachineSnapshotResponse, Status>>;

/// Collects written bytes into pieces.
struct SnapshotPieceWriter {
    pieces: SnapshotPieceSender,
    piece: BytesMut,
}

impl SnapshotPieceWriter {
    fn send(&mut self) -> io::Result<()> {
        let data = self.piece.split().freeze();
        let disconnected = |_| {
            io::Error::new(
                io::ErrorKind::BrokenPipe,
                "the replicator no longer reads the snapshot",
            )
        };
        self.pieces
            .blocking_send(Ok(response(0, data)))
            .map_err(disconnected)
    }
}

impl Write for SnapshotPieceWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let space = PIECE_BYTES.saturating_sub(self.piece.len());
        let taken = bytes.get(..space).unwrap_or(bytes);
        self.piece.extend_from_slice(taken);
        if self.piece.len() >= PIECE_BYTES {
            self.send()?;
        }
        Ok(taken.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        if self.piece.is_empty() {
            Ok(())
        } else {
            self.send()
        }
    }
}

fn response(applied_index: u64, data: Bytes) -> StateMachineSnapshotResponse {
    StateMachineSnapshotResponse { applied_index, data }
}

/// Writes the copy on a separate thread, as fast as the replicator reads it.
pub(crate) fn write(
    position: Position,
    snapshot: Snapshot,
) -> io::Result<mpsc::Receiver<Result<StateMachineSnapshotResponse, Status>>> {
    let (pieces, queue) = mpsc::channel(PIECES_MAX);
    let thread = thread::Builder::new().name("snapshot".into());
    thread.spawn(move || {
        // This fails if the replicator has disconnected, and then every write fails too.
        let _ = pieces.blocking_send(Ok(response(position.applied_index, Bytes::new())));
        let mut writer = SnapshotPieceWriter {
            pieces: pieces.clone(),
            piece: BytesMut::new(),
        };
        // The replicator takes a stream that ends without an error for a complete snapshot, so a panic has to
        // become an error. The values that the closure captures are not used after a panic.
        let written = catch_unwind(AssertUnwindSafe(|| {
            snapshot(&mut writer).and_then(|()| writer.flush().map_err(Failed::new))
        }));
        let written = written.unwrap_or_else(|_| {
            Err(Failed::new(
                "the state machine panicked while it wrote the snapshot",
            ))
        });
        if let Err(failed) = written {
            let _ = pieces.blocking_send(Err(failed.status()));
        }
    })?;
    Ok(queue)
}
