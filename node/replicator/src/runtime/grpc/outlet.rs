//! Hands the messages of a watch or read to its connection.
//!
//! A connection takes whatever it is given, however little its client reads. So it gets a copy of one piece of a message at a time, and
//! the next only when it has written that piece. A client that does not read then costs a piece, and no message.

use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http_body::Frame;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::{Instant, sleep_until};
use tonic::body::Body;
use tonic::codegen::http::{self, HeaderMap};
use tonic::{Response, Status};

use crate::runtime::grpc::encoded::{Buffers, Lane, Room, Selection, Span};
use crate::runtime::grpc::matches::Search;
use crate::runtime::grpc::watchers::Reader;
use crate::runtime::grpc::wire;
use crate::runtime::handle::Handle;

/// Every call may have a piece of this size.
const SMALL_PIECE_BYTES: usize = 8 << 10;
/// The size of pieces while the budget has room for them.
const LARGE_PIECE_BYTES: usize = 128 << 10;
/// A call keeps its operations for this long, even if others wait for their room.
const HOLD_MIN: Duration = Duration::from_millis(20);

/// The stream that a service returns for a call with an [`Outlet`]. [`connect`] replaces it.
pub(super) type Placeholder<M> = tokio_stream::Empty<Result<M, Status>>;

/// A piece, or the status that ends the call.
type Part = Result<Bytes, Box<Status>>;

/// The sending end of a response. All its methods may be cancelled.
pub(super) struct Outlet {
    parts: mpsc::Sender<Part>,
    /// Has a permit unless the connection has a piece.
    turn: Arc<Semaphore>,
    message: Option<Message>,
    reader: Arc<Reader>,
    buffers: Buffers,
    handle: Handle,
    /// Present if the call has a filter.
    search: Option<Search>,
}

/// A gRPC message that is not completely handed over: its prefix, its operations, and its other fields.
struct Message {
    prefix: [u8; 5],
    span: Option<Span>,
    held: Option<Held>,
    fields: Vec<u8>,
    /// Number of bytes that are handed over.
    sent: usize,
}

/// The operations of a message, while they are in memory.
struct Held {
    selection: Selection,
    lane: Lane,
    since: Instant,
}

/// Bytes that a connection has. It drops them when they are written, or when the call is cancelled.
struct Piece {
    bytes: Vec<u8>,
    _room: Option<Room>,
    /// A call keeps its place for as long as it uses memory.
    _reader: Arc<Reader>,
    _turn: OwnedSemaphorePermit,
}

impl AsRef<[u8]> for Piece {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Outlet {
    /// Returns the outlet, and the response for the service to return.
    pub(super) fn open<M>(
        reader: Reader,
        buffers: Buffers,
        handle: Handle,
        search: Option<Search>,
    ) -> (Self, Response<Placeholder<M>>) {
        let (parts, queue) = mpsc::channel(1);
        let body = Body::new(Parts(Some(queue)));
        let mut response = Response::new(tokio_stream::empty());
        response
            .extensions_mut()
            .insert(Replacement(Arc::new(Mutex::new(body))));
        let outlet = Self {
            parts,
            turn: Arc::new(Semaphore::new(1)),
            message: None,
            reader: Arc::new(reader),
            buffers,
            handle,
            search,
        };
        (outlet, response)
    }

    /// Resolves when the client has cancelled the call.
    pub(super) fn closed(&self) -> impl Future<Output = ()> + use<> {
        let parts = self.parts.clone();
        async move { parts.closed().await }
    }

    /// The lane of this call, unless it is at the end of the log.
    pub(super) fn lane(&self) -> Lane {
        Lane::of(&self.reader)
    }

    /// Begins a message of these operations and further encoded fields. [`Outlet::flush`] must have returned before, and sends it.
    pub(super) fn begin(&mut self, operations: Option<(Selection, Lane)>, fields: Vec<u8>) {
        assert!(self.message.is_none(), "messages are sent one after the other");
        let span = operations.as_ref().map(|(selection, _)| selection.span);
        let length = span.map_or(0, |span| span.bytes) + fields.len();
        let mut prefix = [0; 5];
        prefix[1..].copy_from_slice(
            &u32::try_from(length)
                .expect("a message is far smaller than 4 GiB")
                .to_be_bytes(),
        );
        self.message = Some(Message {
            prefix,
            span,
            held: operations.map(|(selection, lane)| Held {
                selection,
                lane,
                since: Instant::now(),
            }),
            fields,
            sent: 0,
        });
    }

    /// Hands the rest of the message over, and waits until the connection has written it.
    pub(super) async fn flush(&mut self) -> Result<(), Status> {
        loop {
            let turn = self.turn().await?;
            let lane = self.lane();
            let Some(message) = &mut self.message else {
                return Ok(());
            };
            if let (Some(span), None) = (message.span, &message.held) {
                // Boxed, so that the task of every call does not have room for this rare case.
                let selection = match &self.search {
                    Some(search) => Box::pin(search.read_again(lane, span)).await?,
                    None => self.buffers.read_again(&self.handle, lane, span).await?,
                };
                message.held = Some(Held {
                    selection,
                    lane,
                    since: Instant::now(),
                });
            }
            let wanted = message.unsent().min(LARGE_PIECE_BYTES);
            let room = (wanted > SMALL_PIECE_BYTES)
                .then(|| self.buffers.room_for_piece(wanted))
                .flatten();
            let piece = Piece {
                bytes: message.take(if room.is_some() {
                    wanted
                } else {
                    wanted.min(SMALL_PIECE_BYTES)
                }),
                _room: room,
                _reader: Arc::clone(&self.reader),
                _turn: turn,
            };
            self.message.take_if(|message| message.unsent() == 0);
            // The queue is empty, as this piece has the turn.
            let sent = self.parts.try_send(Ok(Bytes::from_owner(piece)));
            sent.map_err(|_| Status::cancelled("the client has disconnected"))?;
        }
    }

    /// Ends the call after the message that was begun. If its operations were given up and then compacted, the status follows a part of it.
    pub(super) async fn end(mut self, status: Status) {
        let flushed = self.flush().await;
        let status = flushed.err().unwrap_or(status);
        let _ = self.parts.send(Err(Box::new(status))).await;
    }

    /// Waits until the connection has no piece. Meanwhile the operations make room for those of other calls, if necessary.
    async fn turn(&mut self) -> Result<OwnedSemaphorePermit, Status> {
        let make_room = async {
            if let Some(message) = &mut self.message
                && let Some(held) = &message.held
            {
                sleep_until(held.since + HOLD_MIN).await;
                self.buffers.wanted(held.lane).await;
                message.held = None;
            }
            std::future::pending().await
        };
        tokio::select! {
            biased;
            turn = Arc::clone(&self.turn).acquire_owned() => turn.map_err(|_| wire::stopping()),
            never = make_room => never,
        }
    }
}

impl Message {
    fn unsent(&self) -> usize {
        self.prefix.len() + self.span.map_or(0, |span| span.bytes) + self.fields.len() - self.sent
    }

    /// Copies the next bytes. The operations must be in memory.
    fn take(&mut self, length: usize) -> Vec<u8> {
        let operations = self.held.iter().flat_map(|held| held.selection.slices());
        let (mut piece, mut skipped) = (Vec::with_capacity(length), self.sent);
        for part in [&self.prefix[..]]
            .into_iter()
            .chain(operations)
            .chain([&self.fields[..]])
        {
            let rest = part.get(skipped..).unwrap_or_default();
            piece.extend_from_slice(&rest[..rest.len().min(length - piece.len())]);
            skipped = skipped.saturating_sub(part.len());
        }
        self.sent += length;
        piece
    }
}

/// The body for [`connect`], in the extensions of a response.
#[derive(Clone)]
struct Replacement(Arc<Mutex<Body>>);

/// Gives the response of an [`Outlet`] its body. The generated server would encode each message itself, for each client.
pub(in crate::runtime) fn connect(mut response: http::Response<Body>) -> http::Response<Body> {
    if let Some(Replacement(body)) = response.extensions_mut().remove()
        && let Ok(mut body) = body.lock()
    {
        std::mem::swap(response.body_mut(), &mut body);
    }
    response
}

/// The receiving end of a response; `None` after the status.
struct Parts(Option<mpsc::Receiver<Part>>);

impl http_body::Body for Parts {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let Some(queue) = &mut self.0 else {
            return Poll::Ready(None);
        };
        let status = match ready!(queue.poll_recv(context)) {
            Some(Ok(piece)) => return Poll::Ready(Some(Ok(Frame::data(piece)))),
            Some(Err(status)) => *status,
            // A stream must not end as if it were complete.
            None => wire::stopping(),
        };
        self.0 = None;
        let mut trailers = HeaderMap::new();
        Poll::Ready(Some(
            status
                .add_header(&mut trailers)
                .map(|()| Frame::trailers(trailers)),
        ))
    }
}
