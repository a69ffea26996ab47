//! Responses to *loads*, the short reads of exact subjects that `ReadMany` carries. Nodes and replicators never decode their operations.
//!
//! Such a response is passed to its connection as a whole, and needs no task. Beyond [`PIECE_BYTES`], it needs a share of a budget, for
//! which it never waits: a load without memory continues as a stream. So clients that do not read hold bounded memory, and block nobody.

use std::sync::Arc;

use bytes::Bytes;
use prost::Message;
use raftlog_proto::v1::ReadRequest;
use raftlog_proto::{error, reason};
use tonic::body::Body;
use tonic::{Code, Status};

use super::grpc::{PREFIX_BYTES, prefix};
use super::{BackpressuredHttpBodyWriter, PIECE_BYTES, StreamSlot};
use crate::budget::{MemoryBudget, MemoryBudgetReservation};

/// Maximum number of reads in a `ReadManyRequest`.
pub const LOADS_MAX: usize = 256;
/// Maximum size of a `ReadManyResponse`.
pub const RESPONSE_BYTES_MAX: usize = 4 << 20;
/// The size of `needs_stream` in a response. It also covers the tag and length of any outcome within [`PIECE_BYTES`].
const OUTCOME_BYTES_MIN: usize = 4;

/// Whether `ReadMany` serves this read, provided that its result is short.
pub fn is_load(read: &ReadRequest) -> bool {
    let has_only_subjects = !read.subjects.is_empty() && read.subject_prefixes.is_empty();
    (has_only_subjects || !read.tags.is_empty()) && read.since_micros == 0 && read.until_micros.is_none()
}

/// A `ReadOutcome` whose response stays encoded.
#[derive(Clone, PartialEq, Message)]
pub struct EncodedReadOutcome {
    #[prost(bytes = "bytes", optional, tag = "1")]
    response: Option<Bytes>,
    #[prost(bool, tag = "2")]
    needs_stream: bool,
    #[prost(int32, tag = "3")]
    code: i32,
    #[prost(string, tag = "4")]
    message: String,
    #[prost(bytes = "bytes", tag = "5")]
    details: Bytes,
}

/// A `ReadManyResponse` whose responses stay encoded.
#[derive(Clone, PartialEq, Message)]
pub struct EncodedReadOutcomes {
    /// In the order of the reads.
    #[prost(message, repeated, tag = "1")]
    pub outcomes: Vec<EncodedReadOutcome>,
}

impl EncodedReadOutcome {
    /// The outcome with this encoded `ReadResponse`.
    pub fn loaded(response: Bytes) -> Self {
        Self {
            response: Some(response),
            ..Self::default()
        }
    }

    /// The outcome of a read that has to be repeated with `Read`.
    pub fn needs_stream() -> Self {
        Self {
            needs_stream: true,
            ..Self::default()
        }
    }

    /// The outcome of a read that has failed.
    pub fn failed(status: &Status) -> Self {
        Self {
            code: status.code().into(),
            message: status.message().to_owned(),
            details: Bytes::copy_from_slice(status.details()),
            ..Self::default()
        }
    }

    /// The body of the response to `Read`, or its error; `None` if the read needs a stream.
    pub async fn into_body(
        self,
        slot: Arc<StreamSlot>,
        budget: &Arc<MemoryBudget>,
    ) -> Result<Option<Body>, Status> {
        let code = Code::from(self.code);
        if code != Code::Ok {
            return Err(Status::with_details(code, self.message, self.details));
        }
        let mut share = budget.share();
        let Some(response) = self
            .response
            .filter(|response| try_reserve(&mut share, response.len()))
        else {
            return Ok(None);
        };
        let message = [&prefix(response.len())[..], &response[..]].concat();
        Ok(Some(whole_body(message, slot, share).await))
    }
}

/// The outcomes of a call of `ReadMany`. Those that are `None` belong to the reads that are still to be served.
#[derive(Debug)]
pub struct PartialReadManyOutcomes(Vec<Option<EncodedReadOutcome>>);

impl PartialReadManyOutcomes {
    /// Returns the loads that pass `check`. The other reads get their outcome.
    pub fn select_loads(
        reads: Vec<ReadRequest>,
        mut check: impl FnMut(&ReadRequest) -> Result<(), Status>,
    ) -> Result<(Self, Vec<ReadRequest>), Status> {
        let count = reads.len();
        if !(1..=LOADS_MAX).contains(&count) {
            let message = format!("the request has {count} reads: give 1 to {LOADS_MAX}");
            return Err(error::status(
                Code::InvalidArgument,
                reason::INVALID_REQUEST,
                message,
            ));
        }
        let mut outcomes = Self(vec![None; count]);
        let loads = outcomes.narrow(reads, |read| {
            if !is_load(&read) {
                return Ok(None);
            }
            check(&read).map(|()| Some(read))
        });
        Ok((outcomes, loads))
    }

    /// Takes each remaining read through a step, and returns those that still remain. For `None`, a read needs a stream.
    pub fn narrow<T, U>(
        &mut self,
        remaining: Vec<T>,
        mut step: impl FnMut(T) -> Result<Option<U>, Status>,
    ) -> Vec<U> {
        let mut passed = Vec::with_capacity(remaining.len());
        let open = self.0.iter_mut().filter(|outcome| outcome.is_none());
        for (outcome, read) in open.zip(remaining) {
            match step(read) {
                Ok(Some(read)) => passed.push(read),
                Ok(None) => *outcome = Some(EncodedReadOutcome::needs_stream()),
                Err(status) => *outcome = Some(EncodedReadOutcome::failed(&status)),
            }
        }
        passed
    }

    /// The body of the response to `ReadMany`, given the outcomes of the remaining reads.
    pub async fn into_body(
        self,
        remaining: Vec<EncodedReadOutcome>,
        slot: Arc<StreamSlot>,
        budget: &Arc<MemoryBudget>,
    ) -> Body {
        let mut remaining = remaining.into_iter();
        let outcomes = self.0.into_iter().map(|known| {
            let outcome = known.or_else(|| remaining.next());
            outcome.unwrap_or_else(EncodedReadOutcome::needs_stream)
        });
        let mut response = EncodedReadOutcomes {
            outcomes: outcomes.collect(),
        };
        let mut share = budget.share();
        if !try_reserve(&mut share, response.encoded_len()) {
            response.shrink_to_piece();
        }
        let length = response.encoded_len();
        let mut message = Vec::with_capacity(PREFIX_BYTES + length);
        message.extend(prefix(length));
        response.encode(&mut message).expect("a vector grows");
        whole_body(message, slot, share).await
    }
}

impl EncodedReadOutcomes {
    /// Replaces the outcomes that do not fit into [`PIECE_BYTES`] with `needs_stream`.
    fn shrink_to_piece(&mut self) {
        let mut free = PIECE_BYTES - OUTCOME_BYTES_MIN * self.outcomes.len();
        for outcome in &mut self.outcomes {
            match free.checked_sub(outcome.encoded_len()) {
                Some(left) => free = left,
                None => *outcome = EncodedReadOutcome::needs_stream(),
            }
        }
    }
}

/// Whether a message of this length may be sent as a whole.
fn try_reserve(share: &mut MemoryBudgetReservation, length: usize) -> bool {
    length <= PIECE_BYTES || length <= RESPONSE_BYTES_MAX && share.try_grow(length)
}

/// A successful response with this message, which keeps its slot and share until the connection has written it.
async fn whole_body(message: Vec<u8>, slot: Arc<StreamSlot>, share: MemoryBudgetReservation) -> Body {
    let (mut writer, body) = BackpressuredHttpBodyWriter::open(Some(slot));
    writer.ready().await;
    writer.send(message, Some(share));
    writer.complete_with(&Status::ok(""));
    Body::new(body)
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt as _;
    use prometheus_client::metrics::counter::Counter;
    use prometheus_client::metrics::gauge::Gauge;
    use raftlog_proto::v1::{LoggedOperation, ReadManyResponse, ReadResponse};

    use super::*;
    use crate::streams::{StreamLimiter, StreamSlotKind};

    fn loaded(bytes: usize) -> EncodedReadOutcome {
        let operation = LoggedOperation {
            data: vec![0; bytes].into(),
            ..LoggedOperation::default()
        };
        let response = ReadResponse {
            operations: vec![operation],
            ..ReadResponse::default()
        };
        EncodedReadOutcome::loaded(response.encode_to_vec().into())
    }

    /// Whether each outcome needs a stream.
    async fn needs_streams(body: Body) -> Vec<bool> {
        let bytes = body.collect().await.unwrap().to_bytes();
        let outcomes = ReadManyResponse::decode(&bytes[PREFIX_BYTES..]).unwrap().outcomes;
        assert!(outcomes.iter().all(|it| it.needs_stream == it.response.is_none()));
        outcomes.iter().map(|it| it.needs_stream).collect()
    }

    #[tokio::test]
    async fn unread_responses_keep_their_memory_and_send_long_loads_to_streams() {
        let used = Gauge::default();
        let connected = Gauge::default();
        let budget = MemoryBudget::new(100_000, &used, &Counter::default());
        let slots = StreamLimiter::new(0, 2, &connected, &Counter::default());
        let slot = || slots.take(StreamSlotKind::Finite, None).unwrap();
        let respond = || {
            let outcomes = [50_000, 9_000, 9_000, 10].map(loaded);
            PartialReadManyOutcomes(vec![None; 4]).into_body(outcomes.into(), slot(), &budget)
        };
        let unread = respond().await;
        assert_eq!(needs_streams(respond().await).await, [true, false, true, false]);
        assert!(loaded(50_000).into_body(slot(), &budget).await.unwrap().is_none());
        assert!(loaded(9_000).into_body(slot(), &budget).await.unwrap().is_some());
        assert_eq!((used.get() / 1_000, connected.get()), (68, 1));
        assert_eq!(needs_streams(unread).await, [false; 4]);
        assert_eq!((used.get(), connected.get()), (0, 0));
    }
}
