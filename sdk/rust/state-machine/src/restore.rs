//! Receives a snapshot: lets the state machine read the data that the replicator sends.

use std::io::{self, Read};

use bytes::{Buf as _, Bytes};
use raftlog_proto::v1::{RestoreHeader, RestoreRequest, restore_request};
use tokio::sync::mpsc;
use tonic::{Status, Streaming};

use crate::Position;
use crate::failure::invalid;

/// Pieces that wait for the state machine.
const PIECES_MAX: usize = 2;

/// Reads the pieces in order. The end is reached only if all of them have arrived; otherwise reading fails.
pub(crate) struct SnapshotPieceReader {
    queue: mpsc::Receiver<Bytes>,
    piece: Bytes,
    missing: u64,
}

impl SnapshotPieceReader {
    /// A reader for a snapshot of `size` bytes, and the sender of its pieces.
    pub(crate) fn new(size: u64) -> (Self, mpsc::Sender<Bytes>) {
        let (sender, queue) = mpsc::channel(PIECES_MAX);
        let pieces = Self {
            queue,
            piece: Bytes::new(),
            missing: size,
        };
        (pieces, sender)
    }

    /// Reads the rest, and fails if the snapshot is incomplete: the state machine may have stopped reading
    /// before its end.
    pub(crate) fn read_to_end_of_snapshot(&mut self) -> io::Result<()> {
        io::copy(self, &mut io::sink()).map(drop)
    }
}

impl Read for SnapshotPieceReader {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        while self.piece.is_empty() && self.missing > 0 {
            let broken = || {
                io::Error::new(
                    io::ErrorKind::UnexpectedEof,
                    "the snapshot ended before its announced size",
                )
            };
            self.piece = self.queue.blocking_recv().ok_or_else(broken)?;
            let too_long = || io::Error::other("the snapshot is longer than its announced size");
            self.missing = self
                .missing
                .checked_sub(self.piece.len() as u64)
                .ok_or_else(too_long)?;
        }
        let bytes = self.piece.len().min(out.len());
        if let (Some(from), Some(to)) = (self.piece.get(..bytes), out.get_mut(..bytes)) {
            to.copy_from_slice(from);
        }
        self.piece.advance(bytes);
        Ok(bytes)
    }
}

/// Receives the header, and returns position and size of the snapshot.
pub(crate) async fn header(requests: &mut Streaming<RestoreRequest>) -> Result<(Position, u64), Status> {
    match requests.message().await?.and_then(|request| request.message) {
        Some(restore_request::Message::Header(header))
            if header.applied_index > 0 && header.cluster_id > 0 =>
        {
            let RestoreHeader {
                applied_index,
                cluster_id,
                size,
            } = header;
            let position = Position {
                applied_index,
                cluster_id,
            };
            Ok((position, size))
        }
        _ => Err(invalid(
            "the first message of Restore must be a header with an applied_index and a cluster_id",
        )),
    }
}

/// Passes pieces on until the stream ends or the reader is dropped. If the stream breaks, the reader notices
/// the missing bytes.
pub(crate) async fn forward_pieces(mut requests: Streaming<RestoreRequest>, pieces: mpsc::Sender<Bytes>) {
    while let Ok(Some(RestoreRequest {
        message: Some(restore_request::Message::Data(data)),
    })) = requests.message().await
    {
        if !data.is_empty() && pieces.send(data).await.is_err() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(size: u64, sent: &'static [&[u8]]) -> io::Result<Vec<u8>> {
        let (mut pieces, sender) = SnapshotPieceReader::new(size);
        let sending = std::thread::spawn(move || {
            for piece in sent {
                // Fails where the reader has failed.
                let _ = sender.blocking_send(Bytes::from_static(piece));
            }
        });
        let mut out = Vec::new();
        let result = pieces.read_to_end(&mut out).map(|_| out);
        drop(pieces);
        sending.join().unwrap();
        result
    }

    #[test]
    fn an_incomplete_snapshot_fails_before_its_end() {
        assert_eq!(read(0, &[]).unwrap(), b"");
        assert_eq!(read(5, &[b"ab", b"cde"]).unwrap(), b"abcde");
        assert_eq!(
            read(5, &[b"ab"]).unwrap_err().kind(),
            io::ErrorKind::UnexpectedEof
        );
        assert!(read(5, &[b"ab", b"cdef"]).is_err());
    }

    #[test]
    fn an_incomplete_snapshot_is_found_if_reading_stops_early() {
        let (mut pieces, sender) = SnapshotPieceReader::new(4);
        sender.blocking_send(Bytes::from_static(b"ab")).unwrap();
        drop(sender);
        assert_eq!(pieces.read(&mut [0; 2]).unwrap(), 2);
        assert!(pieces.read_to_end_of_snapshot().is_err());
    }
}
