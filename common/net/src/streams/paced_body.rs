//! Hands the body of a response to its connection, at the pace of its client.
//!
//! A connection takes whatever it is given, however little its client reads. So it gets one piece at a time, and the next only when it has
//! written that. A client that does not read thus holds one piece, and everything else stays with a task that can drop it.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http::HeaderMap;
use http_body::Frame;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::Instant;
use tonic::Status;

use super::slots::StreamSlot;
use crate::budget::MemoryBudgetReservation;

/// The maximum size of a piece that [`BackpressuredHttpBodyWriter::write`] makes. It needs no share of a budget.
pub const PIECE_BYTES: usize = 16 << 10;
/// While others wait for the memory of a response, its client has this time for each step of the response.
pub const EVICT_AFTER: Duration = Duration::from_secs(2);
/// The length of such a step. It bounds the time for which a slow client keeps others waiting: 16 s for 4 MiB.
const STEP_BYTES: usize = 512 << 10;

/// The reason why a response cannot be completed.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum BudgetedWriteError {
    /// The response has to give up its share.
    #[error("the client reads too slowly, and others wait for the memory of its response")]
    Evicted,
}

/// The sending end of a response. Dropping it before the response is complete aborts the response.
#[derive(Debug)]
pub struct BackpressuredHttpBodyWriter {
    /// `None` completes the response. Before that, the queue has at most one piece and the trailers.
    frames: mpsc::UnboundedSender<Option<Frame<Bytes>>>,
    /// Has one permit, which a piece holds until it is written.
    pace: Arc<Semaphore>,
    /// The permit, while the connection is known to have no piece.
    permit: Option<OwnedSemaphorePermit>,
    /// The piece that is being filled. It is empty without the permit.
    filling: Vec<u8>,
    is_torn: bool,
    slot: Option<Arc<StreamSlot>>,
}

/// The body that a [`BackpressuredHttpBodyWriter`] writes.
#[derive(Debug)]
pub struct BackpressuredHttpBody {
    frames: mpsc::UnboundedReceiver<Option<Frame<Bytes>>>,
    is_complete: bool,
}

/// Bytes that were passed to a connection. It drops them when they are written, or when the client has gone.
struct ResponseBodyPiece {
    bytes: Vec<u8>,
    _share: Option<MemoryBudgetReservation>,
    _slot: Option<Arc<StreamSlot>>,
    _permit: OwnedSemaphorePermit,
}

impl AsRef<[u8]> for ResponseBodyPiece {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl BackpressuredHttpBodyWriter {
    /// Both ends of a response. It keeps its slot for as long as it uses memory.
    pub fn open(slot: Option<Arc<StreamSlot>>) -> (Self, BackpressuredHttpBody) {
        let (frames, queue) = mpsc::unbounded_channel();
        let writer = Self {
            frames,
            pace: Arc::new(Semaphore::new(1)),
            permit: None,
            filling: Vec::new(),
            is_torn: false,
            slot,
        };
        let body = BackpressuredHttpBody {
            frames: queue,
            is_complete: false,
        };
        (writer, body)
    }

    /// Resolves when the client has gone. From then on, pieces are discarded without waiting.
    pub fn closed(&self) -> impl Future<Output = ()> + use<> {
        let frames = self.frames.clone();
        async move { frames.closed().await }
    }

    /// Waits until the connection has written everything. This may be cancelled.
    pub async fn ready(&mut self) {
        self.flush();
        if self.permit.is_none() {
            let permit = Arc::clone(&self.pace).acquire_owned().await;
            self.permit = Some(permit.expect("nothing closes the semaphore"));
        }
    }

    /// Sends a piece of any size, which keeps its share until it is written. [`Self::ready`] must have returned just before.
    pub fn send(&mut self, bytes: Vec<u8>, share: Option<MemoryBudgetReservation>) {
        let piece = ResponseBodyPiece {
            bytes,
            _share: share,
            _slot: self.slot.clone(),
            _permit: self.permit.take().expect("the connection has no other piece"),
        };
        self.queue(Some(Frame::data(Bytes::from_owner(piece))));
    }

    /// Copies bytes into pieces. The last piece waits for more bytes, or for [`Self::flush`].
    pub async fn write(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            if self.filling.is_empty() || self.filling.len() == PIECE_BYTES {
                self.ready().await;
            }
            let (now, later) = bytes.split_at(bytes.len().min(PIECE_BYTES - self.filling.len()));
            self.filling.extend_from_slice(now);
            bytes = later;
            self.is_torn = !later.is_empty();
        }
    }

    /// Like [`Self::write`], for bytes that have a share of a budget.
    ///
    /// # Errors
    /// If the client takes longer than [`EVICT_AFTER`] for a step, and others wait for that budget.
    pub async fn write_budgeted(
        &mut self,
        bytes: &[u8],
        share: &MemoryBudgetReservation,
    ) -> Result<(), BudgetedWriteError> {
        for (number, step) in bytes.chunks(STEP_BYTES).enumerate() {
            self.is_torn |= number > 0;
            tokio::select! {
                biased;
                () = self.write(step) => {}
                () = async { share.evicted(Instant::now() + EVICT_AFTER).await } => return Err(BudgetedWriteError::Evicted),
            }
        }
        Ok(())
    }

    /// Whether a [`Self::write`] was cancelled after a part of its bytes.
    pub fn is_torn(&self) -> bool {
        self.is_torn
    }

    /// Sends the buffered bytes to the connection.
    pub fn flush(&mut self) {
        if !self.filling.is_empty() {
            let bytes = std::mem::take(&mut self.filling);
            self.send(bytes, None);
        }
    }

    /// Completes the response after what was written.
    pub fn complete(&mut self, trailers: Option<HeaderMap>) {
        self.flush();
        if let Some(trailers) = trailers {
            self.queue(Some(Frame::trailers(trailers)));
        }
        self.queue(None);
    }

    /// Completes a response of gRPC, unless its status cannot be encoded.
    pub fn complete_with(&mut self, status: &Status) {
        let mut trailers = HeaderMap::new();
        if status.add_header(&mut trailers).is_ok() {
            self.complete(Some(trailers));
        }
    }

    fn queue(&self, frame: Option<Frame<Bytes>>) {
        // `closed` reports a client that has gone.
        let _ = self.frames.send(frame);
    }
}

impl http_body::Body for BackpressuredHttpBody {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        if self.is_complete {
            return Poll::Ready(None);
        }
        self.frames.poll_recv(context).map(|received| {
            let Some(frame) = received else {
                return Some(Err(io::ErrorKind::ConnectionAborted.into()));
            };
            self.is_complete = frame.is_none();
            frame.map(Ok)
        })
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt as _;
    use prometheus_client::metrics::counter::Counter;
    use prometheus_client::metrics::gauge::Gauge;
    use tokio::time::{sleep, timeout};

    use super::*;
    use crate::budget::MemoryBudget;
    use crate::streams::{StreamLimiter, StreamSlotKind};

    #[tokio::test]
    async fn a_response_keeps_its_slot_until_its_last_piece_is_written() {
        let slots = StreamLimiter::new(1, 2, &Gauge::default(), &Counter::default());
        let take = || slots.take(StreamSlotKind::Following, None);
        let (mut writer, mut body) = BackpressuredHttpBodyWriter::open(take().ok());
        let text = "0123456789".repeat(5_000);
        let sent = text.clone();
        tokio::spawn(async move {
            writer.write(sent.as_bytes()).await;
            writer.complete(None);
        });
        let mut taken = Vec::new();
        while let Some(frame) = body.frame().await {
            let data = frame.unwrap().into_data().unwrap();
            assert!(data.len() <= PIECE_BYTES, "{} bytes", data.len());
            taken.extend_from_slice(&data);
            assert!(take().is_err());
        }
        assert_eq!(taken, text.as_bytes());
        assert!(take().is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_client_that_stops_or_trickles_loses_its_response_to_others() {
        let text = vec![7; 8 * STEP_BYTES];
        let step = STEP_BYTES / PIECE_BYTES;
        // The client takes this many pieces, each after a pause.
        for (pieces, pause_milliseconds, expected, seconds) in [
            (8 * step, 50, Ok(()), 12),
            (8 * step, 100, Err(BudgetedWriteError::Evicted), 2),
            (step - 1, 50, Err(BudgetedWriteError::Evicted), 3),
            (0, 0, Err(BudgetedWriteError::Evicted), 2),
        ] {
            let budget = MemoryBudget::new(1, &Gauge::default(), &Counter::default());
            let mut share = budget.share();
            share.grow(1).await;
            let mut other = budget.share();
            let (mut writer, mut body) = BackpressuredHttpBodyWriter::open(None);
            let reading = async {
                for _ in 0..pieces {
                    sleep(Duration::from_millis(pause_milliseconds)).await;
                    drop(body.frame().await);
                }
            };
            let began = Instant::now();
            let written = tokio::select! {
                written = writer.write_budgeted(&text, &share) => written,
                ((), ()) = async { tokio::join!(reading, other.grow(1)) } => panic!("the budget is used up"),
            };
            assert_eq!(writer.is_torn(), expected.is_err());
            assert_eq!((written, began.elapsed().as_secs()), (expected, seconds));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_connection_has_one_piece_at_a_time_and_a_dropped_outlet_aborts() {
        let (mut writer, mut body) = BackpressuredHttpBodyWriter::open(None);
        let text = vec![7; 3 * PIECE_BYTES];
        let writing = writer.write(&text);
        assert!(timeout(Duration::from_secs(1), writing).await.is_err());
        assert!(writer.is_torn());
        drop(writer);
        assert!(body.frame().await.unwrap().is_ok());
        assert!(body.frame().await.unwrap().is_err());
    }
}
