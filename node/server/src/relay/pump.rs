//! Copies the bytes of a response from the replicator to the client, without decoding them.
//!
//! Received frames are copied at once, as each would keep a whole read buffer in memory. The client's connection takes whatever it is
//! given, so it gets one piece at a time, and only a piece that it has written reopens the window towards the replicator. So a call holds
//! at most one window, however slowly its client reads.

use std::sync::Arc;

use bytes::Bytes;
use http_body::Frame;
use http_body_util::StreamBody;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::HeaderMap;

use super::places::Place;
use super::stopping;
use super::upstream::Answer;

type Frames = mpsc::Sender<Result<Frame<Bytes>, Status>>;

/// Bytes for the client. The call keeps its place for as long as they use memory.
struct Piece {
    bytes: Vec<u8>,
    place: Arc<Place>,
    /// Present while the client's connection has the piece.
    turn: Option<OwnedSemaphorePermit>,
}

impl Piece {
    fn new(place: &Arc<Place>) -> Self {
        Self {
            bytes: Vec::new(),
            place: Arc::clone(place),
            turn: None,
        }
    }

    fn push(&mut self, data: &[u8]) {
        self.bytes.extend_from_slice(data);
        self.place.buffered().inc_by(gauged(data));
    }
}

impl AsRef<[u8]> for Piece {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for Piece {
    fn drop(&mut self) {
        self.place.buffered().dec_by(gauged(&self.bytes));
    }
}

fn gauged(bytes: &[u8]) -> i64 {
    i64::try_from(bytes.len()).unwrap_or(i64::MAX)
}

/// Returns the body for the client. Dropping it cancels the call at the replicator. `drain` ends it with an error.
pub(super) fn start(answer: Answer, place: Arc<Place>, drain: CancellationToken) -> Body {
    let (frames, queue) = mpsc::channel(1);
    tokio::spawn(async move {
        tokio::select! {
            () = relay(answer, place, &frames, &drain) => {}
            () = frames.closed() => {}
        }
    });
    Body::new(StreamBody::new(ReceiverStream::new(queue)))
}

async fn relay(mut answer: Answer, place: Arc<Place>, frames: &Frames, drain: &CancellationToken) {
    let mut next = Piece::new(&place);
    let ended = tokio::select! {
        ended = copy(&mut answer, &mut next, frames) => ended,
        () = drain.cancelled() => Err(stopping()),
    };
    drop(answer);
    let trailers = ended.or_else(|status| {
        let mut trailers = HeaderMap::new();
        status.add_header(&mut trailers).map(|()| trailers)
    });
    // Sending fails if the client has gone.
    if !next.bytes.is_empty() {
        let _ = frames.send(Ok(Frame::data(Bytes::from_owner(next)))).await;
    }
    let _ = frames.send(trailers.map(Frame::trailers)).await;
}

/// Passes data on until the replicator ends the call, and returns its trailers. `next` keeps what was not passed on yet.
async fn copy(answer: &mut Answer, next: &mut Piece, frames: &Frames) -> Result<HeaderMap, Status> {
    let turns = Arc::new(Semaphore::new(1));
    // Size of the piece that the client's connection has.
    let mut unwritten = 0;
    loop {
        tokio::select! {
            biased;
            data = answer.data() => match data? {
                Some(data) => next.push(&data),
                None => return answer.trailers().await,
            },
            Ok(turn) = Arc::clone(&turns).acquire_owned(), if unwritten > 0 || !next.bytes.is_empty() => {
                answer.release(unwritten);
                unwritten = next.bytes.len();
                if unwritten > 0 {
                    let mut piece = std::mem::replace(next, Piece::new(&next.place));
                    piece.turn = Some(turn);
                    // The queue is empty, as this piece has the turn. If the client has gone, the caller notices that.
                    let _ = frames.try_send(Ok(Frame::data(Bytes::from_owner(piece))));
                }
            }
        }
    }
}
