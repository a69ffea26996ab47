//! Reads the gRPC messages of clients within a limit on memory.
//!
//! Before a message is read, it needs *credit*: a share of a memory budget for its whole length. Until then, flow control keeps most of its
//! bytes at the client. A message that arrives slowly loses its credit if other messages wait for the memory.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf as _, BufMut as _, Bytes};
use futures::stream;
use http_body::Frame;
use http_body_util::{BodyExt as _, Full, StreamBody};
use prost::Message;
use raftlog_net::budget::{MemoryBudget, MemoryBudgetReservation};
use raftlog_proto::MESSAGE_BYTES_MAX;
use tokio::time::Instant;
use tokio_stream::StreamExt as _;
use tonic::body::Body;
use tonic::codec::{BufferSettings, CompressionEncoding, DecodeBuf, Decoder};
use tonic::codegen::http::Request;
use tonic::{Code, Status, Streaming};
use tonic_prost::ProstDecoder;

use crate::grpc::limits::StreamMemoryBudgets;
use crate::grpc::operation::COPIED_BYTES_MAX;
use crate::grpc::rejection;
use crate::http2::Http2WindowDemand;

/// A message begins with a byte that is 0 unless it is compressed, and with its length.
const PREFIX_BYTES: usize = 5;
/// gzip expands a message by this factor at most.
const EXPANSION_MAX: usize = 1_032;
/// Maximum number of messages that wait for credit. Each of them may already have filled the narrow flow control window of its stream.
const WAITING_MAX: usize = 8_192;
/// While other messages wait for credit, a message must receive [`STEP_BYTES`] within this time, or it is rejected.
const SLOW_CLIENT_TIMEOUT: Duration = Duration::from_secs(5);
/// With a narrow flow control window, this many bytes take four round trips.
const STEP_BYTES: usize = 64 << 10;

/// The messages of a request.
pub(crate) struct GrpcMessageReader {
    body: Body,
    /// The bytes of the last frame that are not read yet.
    rest: Bytes,
    encoding: Option<CompressionEncoding>,
    demand: Option<Arc<Http2WindowDemand>>,
}

/// The result of an earlier call of [`GrpcMessageReader::peek_short`].
#[derive(Clone, Copy)]
pub(crate) enum GrpcMessageSizePeek {
    NotMade,
    Short,
    NotShort,
}

/// Memory for a message, until this is dropped.
pub(crate) struct GrpcMessageMemoryPermit(MemoryBudgetReservation);

impl GrpcMessageMemoryPermit {
    /// Waits for something that depends on the client. Fails if that takes long, and others need the memory.
    pub(crate) async fn wait_for_client<T>(&self, waiting: impl Future<Output = T>) -> Result<T, Status> {
        let done = self.wait_unless_evicted(SLOW_CLIENT_TIMEOUT, waiting).await;
        done.ok_or_else(rejection::backpressure)
    }

    /// Returns the output of `waiting` as soon as it is ready. Returns `None` instead once `patience` has passed and another message waits
    /// for the memory. The caller then has to drop the credit.
    pub(crate) async fn wait_unless_evicted<T>(
        &self,
        patience: Duration,
        waiting: impl Future<Output = T>,
    ) -> Option<T> {
        tokio::select! {
            biased;
            done = waiting => Some(done),
            () = self.0.evicted(Instant::now() + patience) => None,
        }
    }
}

impl GrpcMessageReader {
    /// Takes the body out of a request.
    pub(crate) fn of(request: &mut Request<Body>) -> Self {
        let encoding = request.headers().get("grpc-encoding");
        Self {
            encoding: encoding
                .filter(|name| *name == "gzip")
                .map(|_| CompressionEncoding::Gzip),
            body: std::mem::take(request.body_mut()),
            rest: Bytes::new(),
            demand: request.extensions_mut().remove(),
        }
    }

    /// Returns the message without its prefix if it is *short*: it is the only message of the request, has at most [`COPIED_BYTES_MAX`], is
    /// not compressed, and has arrived in one frame. Such a message needs no credit. It can still be read again afterwards.
    pub(crate) async fn peek_short(&mut self) -> Result<Option<Bytes>, Status> {
        self.fill().await?;
        let is_short = match self.rest.first_chunk().map(|prefix| (prefix[0], length(*prefix))) {
            Some((0, length)) => length <= COPIED_BYTES_MAX && PREFIX_BYTES + length == self.rest.len(),
            _ => false,
        };
        if !is_short {
            return Ok(None);
        }
        let message = std::mem::take(&mut self.rest);
        let is_only = !self.fill().await?;
        self.put_back(&message);
        Ok(is_only.then(|| message.slice(PREFIX_BYTES..)))
    }

    /// Waits for the single message of a request, and returns it as a body that keeps the credit until it is read.
    pub(crate) async fn into_body(
        mut self,
        budget: &Arc<MemoryBudget>,
        check: GrpcMessageSizePeek,
    ) -> Result<Body, Status> {
        let is_short = match check {
            GrpcMessageSizePeek::Short => true,
            GrpcMessageSizePeek::NotShort => false,
            GrpcMessageSizePeek::NotMade => self.peek_short().await?.is_some(),
        };
        if is_short {
            return Ok(Body::new(Full::new(self.rest)));
        }
        let Some((message, credit)) = self.next_encoded(budget, budget).await? else {
            return Ok(Body::empty());
        };
        // The decoder keeps a decoded message until it sees what follows, and by then the credit would be gone. So this waits for the
        // following bytes, or for the end of the request, first. That is not needed if the message is too long, which the decoder reports
        // at once.
        let is_too_long = message
            .first_chunk()
            .is_some_and(|&prefix| length(prefix) > MESSAGE_BYTES_MAX);
        let more = if is_too_long {
            Bytes::new()
        } else {
            self.take(COPIED_BYTES_MAX, &credit).await?
        };
        let frames = tokio_stream::iter([message, more]).map(move |data| {
            let _kept = &credit;
            Ok::<_, Status>(Frame::data(data))
        });
        Ok(Body::new(StreamBody::new(frames)))
    }

    /// The only message without its prefix and compression, for a caller that checks it before it decodes it.
    pub(crate) async fn read_unary(mut self, budget: &Arc<MemoryBudget>) -> Result<Bytes, Status> {
        if let Some(short) = self.peek_short().await? {
            return Ok(short);
        }
        let encoding = self.encoding;
        // Boxed, so that the future of a short message stays small.
        let long = Box::pin(async move {
            let body = self.into_body(budget, GrpcMessageSizePeek::NotShort).await?;
            let mut messages =
                Streaming::new_request(PassthroughDecoder, body, encoding, Some(MESSAGE_BYTES_MAX));
            messages.message().await
        });
        long.await?
            .ok_or_else(|| Status::internal("the request has no message"))
    }

    /// The handle by which the request tells its connection that it waits.
    pub(crate) fn demand(&self) -> Option<Arc<Http2WindowDemand>> {
        self.demand.clone()
    }

    /// The messages of a stream. It ends after an error, or when the client cancels it.
    pub(crate) fn decoded<M: Message + Default + 'static>(
        self,
        budgets: StreamMemoryBudgets,
    ) -> impl stream::Stream<Item = Result<(M, GrpcMessageMemoryPermit), Status>> + Send + 'static {
        stream::try_unfold((self, budgets), async |(mut messages, budgets)| {
            let (encoded, mut credit) = match messages.next_encoded(&budgets.short, &budgets.long).await {
                Ok(Some(next)) => next,
                Err(status) if status.code() != Code::Cancelled => return Err(status),
                _ => return Ok(None),
            };
            // Each message gets its own decoder with a buffer of its exact length: a decoder keeps the buffer of its last message for as
            // long as it lives, and the log keeps that buffer too.
            let length = encoded.len();
            let decoder = ProstDecoder::<M>::new(BufferSettings::new(length, length));
            let limit = Some(MESSAGE_BYTES_MAX);
            let mut one = Streaming::new_request(decoder, Full::new(encoded), messages.encoding, limit);
            let Some(message) = one.message().await? else {
                return Ok(None);
            };
            if messages.encoding.is_some() {
                credit.0.shrink_to(length.max(message.encoded_len()));
            }
            Ok(Some(((message, credit), (messages, budgets))))
        })
    }

    /// The next message with its prefix. It is incomplete if it is too long or the request ends early, which its decoder reports.
    async fn next_encoded(
        &mut self,
        short: &Arc<MemoryBudget>,
        long: &Arc<MemoryBudget>,
    ) -> Result<Option<(Bytes, GrpcMessageMemoryPermit)>, Status> {
        while self.rest.len() < PREFIX_BYTES {
            let begun = std::mem::take(&mut self.rest);
            let continues = self.fill().await?;
            self.put_back(&begun);
            if !continues {
                break;
            }
        }
        if self.rest.is_empty() {
            return Ok(None);
        }
        let prefix = self.rest.first_chunk().copied().unwrap_or_default();
        let length = Some(length(prefix)).filter(|&length| length <= MESSAGE_BYTES_MAX);
        let length = length.unwrap_or(0);
        let factor = if prefix[0] == 0 { 1 } else { EXPANSION_MAX };
        let bytes = length.saturating_mul(factor).min(MESSAGE_BYTES_MAX);
        let credit = self
            .credit(if bytes <= COPIED_BYTES_MAX { short } else { long }, bytes)
            .await?;
        let message = self.take(PREFIX_BYTES + length, &credit).await?;
        Ok(Some((message, credit)))
    }

    async fn credit(
        &mut self,
        budget: &Arc<MemoryBudget>,
        bytes: usize,
    ) -> Result<GrpcMessageMemoryPermit, Status> {
        let mut share = budget.share();
        if !share.try_grow(bytes) {
            if budget.waiting() >= WAITING_MAX {
                return Err(rejection::backpressure());
            }
            let _waiting = self.demand.as_deref().map(Http2WindowDemand::wait);
            share.grow(bytes).await;
        }
        Ok(GrpcMessageMemoryPermit(share))
    }

    /// The next bytes; fewer if the request ends.
    async fn take(&mut self, count: usize, credit: &GrpcMessageMemoryPermit) -> Result<Bytes, Status> {
        if !credit.wait_for_client(self.fill()).await?? || self.rest.len() >= count {
            return Ok(self.split(count));
        }
        let mut taken = Vec::with_capacity(count);
        let mut continues = true;
        while continues && taken.len() < count {
            let step_end = count.min(taken.len() + STEP_BYTES);
            let step = async {
                while taken.len() < step_end {
                    if !self.fill().await? {
                        return Ok(false);
                    }
                    taken.extend_from_slice(&self.split(count - taken.len()));
                }
                Ok::<_, Status>(true)
            };
            continues = credit.wait_for_client(step).await??;
        }
        Ok(taken.into())
    }

    /// Removes up to `count` bytes from `rest`. An empty `rest` must not refer to its frame any more, because that would keep the whole
    /// buffer of the connection in memory.
    fn split(&mut self, count: usize) -> Bytes {
        if count < self.rest.len() {
            self.rest.split_to(count)
        } else {
            std::mem::take(&mut self.rest)
        }
    }

    fn put_back(&mut self, bytes: &Bytes) {
        if self.rest.is_empty() {
            self.rest = bytes.clone();
        } else if !bytes.is_empty() {
            self.rest = [&bytes[..], &self.rest].concat().into();
        }
    }

    /// Reads a frame if none is left. Returns false at the end of the request.
    async fn fill(&mut self) -> Result<bool, Status> {
        while self.rest.is_empty() {
            let Some(frame) = self.body.frame().await else {
                return Ok(false);
            };
            self.rest = frame?.into_data().unwrap_or_default();
        }
        Ok(true)
    }
}

/// Leaves a message as it is.
struct PassthroughDecoder;

impl Decoder for PassthroughDecoder {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, message: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(message.copy_to_bytes(message.remaining())))
    }
}

fn length([_, length @ ..]: [u8; PREFIX_BYTES]) -> usize {
    u32::from_be_bytes(length) as usize
}

/// Appends a message with its prefix.
pub(crate) fn put_message(message: &impl Message, out: &mut Vec<u8>) {
    let length = message.encoded_len();
    out.reserve(PREFIX_BYTES + length);
    out.put_u8(0);
    out.put_u32(length.try_into().expect("messages are bounded"));
    message.encode(out).expect("a vector grows");
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use raftlog_proto::v1::SubmitClientRequestRequest as Submit;
    use tokio::time::timeout;

    use super::*;
    use crate::telemetry::metrics::NodeMetrics;

    const WHOLE: &[u8] = b"\0\0\0\0\x05\x0a\x03xxx";

    fn budget(bytes: usize) -> Arc<MemoryBudget> {
        let metrics = NodeMetrics::default();
        MemoryBudget::new(bytes, &metrics.arriving_bytes, &metrics.arriving_evictions)
    }

    fn budgets() -> StreamMemoryBudgets {
        let short = budget(8);
        let long = budget(8);
        StreamMemoryBudgets { short, long }
    }

    fn of(frames: impl stream::Stream<Item = Result<Bytes, Status>> + Send + 'static) -> GrpcMessageReader {
        let body = StreamBody::new(frames.map(|frame| frame.map(Frame::data)));
        GrpcMessageReader::of(&mut Request::new(Body::new(body)))
    }

    fn frames(frames: &[&[u8]]) -> impl stream::Stream<Item = Result<Bytes, Status>> + Send + use<> {
        let frames: Vec<_> = frames
            .iter()
            .map(|data| Ok(Bytes::copy_from_slice(data)))
            .collect();
        tokio_stream::iter(frames)
    }

    #[tokio::test]
    async fn short_message_in_a_single_frame_is_taken_as_it_is() {
        for case in [&[WHOLE][..], &[WHOLE, b""]] {
            assert_eq!(of(frames(case)).peek_short().await.unwrap().unwrap(), WHOLE[5..]);
        }
    }

    #[tokio::test]
    async fn other_requests_stay_unchanged() {
        let long = [&b"\0\0\0\x80\x01"[..], &vec![7; COPIED_BYTES_MAX + 1]].concat();
        for (case, parts) in [
            ("no message", &[][..]),
            ("a short prefix", &[&WHOLE[..4]]),
            ("two parts", &[&WHOLE[..7], &WHOLE[7..]]),
            ("compressed", &[b"\x01\0\0\0\x05\x0a\x03xxx"]),
            ("a wrong length", &[b"\0\0\0\0\x04\x0a\x03xxx"]),
            ("two messages", &[WHOLE, b"", WHOLE]),
            ("a long message", &[&long]),
        ] {
            let mut messages = of(frames(parts));
            assert_eq!(messages.peek_short().await.unwrap(), None, "{case}");
            let body = messages
                .into_body(&budget(8), GrpcMessageSizePeek::NotMade)
                .await
                .unwrap();
            assert_eq!(body.collect().await.unwrap().to_bytes(), parts.concat(), "{case}");
        }
    }

    #[tokio::test]
    async fn request_that_breaks_after_its_message_fails() {
        let broken = || of(frames(&[WHOLE]).chain(tokio_stream::once(Err(Status::cancelled("reset")))));
        assert_eq!(broken().peek_short().await.unwrap_err().code(), Code::Cancelled);
        assert_eq!(
            broken()
                .into_body(&budget(8), GrpcMessageSizePeek::NotMade)
                .await
                .unwrap_err()
                .code(),
            Code::Cancelled
        );
    }

    #[tokio::test]
    async fn stream_has_the_same_messages_however_its_frames_are_split() {
        let bytes = [WHOLE, WHOLE, &WHOLE[..7]].concat();
        for size in 1..=bytes.len() {
            let parts: Vec<_> = bytes.chunks(size).collect();
            let decoded = of(frames(&parts)).decoded::<Submit>(budgets());
            let decoded =
                decoded.map(|next| next.map(|(message, _)| message.operation).map_err(|it| it.code()));
            let expected = [Ok("xxx".into()), Ok("xxx".into()), Err(Code::Internal)];
            assert_eq!(decoded.collect::<Vec<_>>().await, expected, "{size}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn long_message_that_stalls_does_not_delay_the_short_messages_of_other_streams() {
        let budgets = budgets();
        let began = Instant::now();
        let stalled = of(frames(&[b"\0\0\x04\0\0"]).chain(tokio_stream::pending()));
        let mut stalled = pin!(stalled.decoded::<Submit>(budgets.clone()));
        let mut other = pin!(of(frames(&[WHOLE])).decoded::<Submit>(budgets));
        tokio::select! {
            biased;
            _ = stalled.next() => panic!("the stalled message was evicted"),
            message = other.next() => assert!(message.unwrap().is_ok()),
        }
        assert_eq!(began.elapsed(), Duration::ZERO);
    }

    #[tokio::test]
    async fn message_above_the_limit_is_not_awaited() {
        let prefix = b"\0\xff\0\0\0";
        let messages = of(frames(&[prefix]).chain(tokio_stream::pending()));
        let body = messages
            .into_body(&budget(8), GrpcMessageSizePeek::NotMade)
            .await
            .unwrap();
        assert_eq!(body.collect().await.unwrap().to_bytes(), prefix[..]);
    }

    #[tokio::test(start_paused = true)]
    async fn slow_message_keeps_its_credit_while_it_makes_progress() {
        let budget = budget(8);
        let steps = frames(&[&vec![7; STEP_BYTES][..]; 4]).throttle(SLOW_CLIENT_TIMEOUT * 3 / 4);
        let slow =
            of(frames(&[b"\0\0\x04\0\0"]).chain(steps)).into_body(&budget, GrpcMessageSizePeek::NotMade);
        let other = of(frames(&[&WHOLE[..7], &WHOLE[7..]])).into_body(&budget, GrpcMessageSizePeek::NotMade);
        let (slow, other) = tokio::join!(biased; async { slow.await.map(drop) }, other);
        assert!(slow.is_ok() && other.is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn message_waits_for_credit_until_a_stalled_request_loses_it() {
        for sent in [&WHOLE[..7], &[WHOLE, b"x"].concat()] {
            evict(sent).await;
        }
    }

    async fn evict(sent: &[u8]) {
        let budget = budget(8);
        let stalled = of(frames(&[sent]).chain(tokio_stream::pending()));
        let mut stalled = pin!(stalled.into_body(&budget, GrpcMessageSizePeek::NotMade));
        assert!(timeout(SLOW_CLIENT_TIMEOUT / 2, &mut stalled).await.is_err());
        let began = Instant::now();
        let (stalled, other) = tokio::join!(
            stalled,
            of(frames(&[&WHOLE[..7], &WHOLE[7..]])).into_body(&budget, GrpcMessageSizePeek::NotMade)
        );
        assert_eq!(stalled.unwrap_err().code(), Code::ResourceExhausted);
        assert_eq!(began.elapsed(), SLOW_CLIENT_TIMEOUT / 2);
        assert!(!budget.share().try_grow(4), "the body has its credit");
        drop(other);
        assert!(budget.share().try_grow(8));
    }
}
