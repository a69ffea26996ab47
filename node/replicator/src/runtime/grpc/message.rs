//! Hands a message of a watch or read to its connection, in pieces.
//!
//! A client that does not read holds the memory of one piece, and not that of a batch: the batch is evicted when others need its memory,
//! and is read again later.

use std::sync::Arc;
use std::time::Duration;

use raftlog_net::budget::MemoryBudget;
use raftlog_net::streams::BackpressuredHttpBodyWriter;
use raftlog_net::streams::grpc::{PREFIX_BYTES, prefix};
use raftlog_reads::committed::LogReadError;
use raftlog_reads::reader::{ReadBatch, ReadBatchIndexRange, ReadCursor};
use tokio::time::Instant;

/// Every call may have a piece of this size.
const SMALL_PIECE_BYTES: usize = 8 << 10;
/// The size of pieces while the budget allows them.
const LARGE_PIECE_BYTES: usize = 128 << 10;
/// A message keeps its batch for this long, even if others wait for its memory.
const EVICTION_GRACE_PERIOD: Duration = Duration::from_millis(20);

/// A gRPC message: its prefix, its operations, and its other fields.
pub(super) struct OutgoingReadMessage {
    prefix: [u8; PREFIX_BYTES],
    span: Option<ReadBatchIndexRange>,
    /// The operations while they are in memory, and until when they stay there in any case.
    batch: Option<(ReadBatch, Instant)>,
    fields: Vec<u8>,
    /// Number of bytes that were passed to the connection.
    sent: usize,
}

impl OutgoingReadMessage {
    pub(super) fn new(batch: Option<ReadBatch>, fields: Vec<u8>) -> Self {
        let span = batch.as_ref().map(|batch| batch.span);
        Self {
            prefix: prefix(span.map_or(0, |span| span.bytes) + fields.len()),
            span,
            batch: batch.map(|batch| (batch, Instant::now() + EVICTION_GRACE_PERIOD)),
            fields,
            sent: 0,
        }
    }

    /// Passes the rest to the connection. After a cancellation, another call continues.
    pub(super) async fn send(
        &mut self,
        writer: &mut BackpressuredHttpBodyWriter,
        cursor: &ReadCursor,
        copies: &Arc<MemoryBudget>,
    ) -> Result<(), LogReadError> {
        while self.unsent() > 0 {
            if let Some((batch, kept_until)) = &self.batch {
                tokio::select! {
                    biased;
                    () = writer.ready() => {}
                    () = batch.eviction_requested(*kept_until) => self.batch = None,
                }
            }
            writer.ready().await;
            if let (Some(span), None) = (self.span, &self.batch) {
                // Boxed, so that the task of every call is not as large as this rare step.
                self.batch = Some((
                    Box::pin(cursor.read_again(span)).await?,
                    Instant::now() + EVICTION_GRACE_PERIOD,
                ));
            }
            let mut length = self.unsent().min(LARGE_PIECE_BYTES);
            let mut share = copies.share();
            if length > SMALL_PIECE_BYTES && !share.try_grow(length) {
                length = SMALL_PIECE_BYTES;
            }
            writer.send(self.take(length), Some(share));
        }
        self.batch = None;
        Ok(())
    }

    fn unsent(&self) -> usize {
        PREFIX_BYTES + self.span.map_or(0, |span| span.bytes) + self.fields.len() - self.sent
    }

    /// Copies the next bytes. The operations must be in memory.
    fn take(&mut self, length: usize) -> Vec<u8> {
        let mut piece = Vec::with_capacity(length);
        let mut skipped = self.sent;
        let mut copy = |part: &[u8]| {
            let rest = part.get(skipped..).unwrap_or_default();
            piece.extend_from_slice(&rest[..rest.len().min(length - piece.len())]);
            skipped = skipped.saturating_sub(part.len());
        };
        copy(&self.prefix);
        if let Some((batch, _)) = &self.batch {
            batch.for_each_slice(&mut copy);
        }
        copy(&self.fields);
        self.sent += length;
        piece
    }
}
