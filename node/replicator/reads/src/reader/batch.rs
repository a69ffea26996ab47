//! Operations as clients get them: encoded as the field `operations` of a `WatchResponse` or `ReadResponse`.
//!
//! They are encoded once. Each cursor selects those that it wants, without a copy. The resume token is the last field of an operation, so
//! that each watch can add its filter to it.

use std::ops::Range;
use std::sync::Arc;

use prometheus_client::metrics::counter::Counter;
use prost::Message as _;
use prost::encoding::{WireType, decode_varint, encode_key, encode_varint, string};
use raftlog_model::attributes::{ENVELOPE_BYTES_MAX, SUBMITTER_BYTES_MAX, Tags};
use raftlog_model::ids::{ClusterId, OperationIndex};
use raftlog_net::budget::MemoryBudgetReservation;
use raftlog_net::streams::EncodedLogTailBatch;
use raftlog_proto::{OPERATION_BYTES_MAX, v1};
use raftlog_replicate_log::LogOperation;
use raftlog_time::UnixMicros;
use tokio::time::Instant;

use super::token::{LogHashVisibility, ParsedResumeToken, ResumeTokenSource, TOKEN_BYTES};
use crate::subjects::{OperationFilter, OperationFilterFingerprint};

/// Maximum size of the operations in a batch, in bytes. A single larger operation is a batch of its own, and a watch adds the rest of its
/// last submission.
pub(super) const BATCH_BYTES: usize = 256 << 10;
/// The share of the budget for a batch with the rest of a submission, and the limit of its size. Beside a full batch and 1 MiB of content,
/// it has room for 750 bytes of submitter, numbers and token for each of 1,024 operations. It stays below the 4 MiB that gRPC clients accept
/// by default.
pub(super) const COMPLETED_BYTES_MAX: usize = 2 << 20;
/// The share of the budget that is reserved before operations are read, as their size is not known yet. The envelope counts twice, because
/// filters need a copy of subject and tags. The last bytes are for numbers and the resume token.
pub(super) const ENCODED_BYTES_MAX: usize =
    OPERATION_BYTES_MAX + 2 * ENVELOPE_BYTES_MAX + SUBMITTER_BYTES_MAX + 256;
/// A buffer is shrunk only if that frees more than one of this many parts. Cutting a few bytes off a large block would leave a hole in the
/// heap that is too short for the next such block.
const SHRINK_PARTS: usize = 8;
/// No further read begins once a batch is half full, because much of that read might not fit.
const FULL_ENOUGH_DIVISOR: usize = 2;
/// The number of the field `operations`, in both responses.
pub(super) const OPERATIONS_FIELD: u32 = 1;
/// The number of the field `resume_token` of an operation.
const TOKEN_FIELD: u32 = 11;
/// The key and the length of an operation take at most this many bytes.
const HEAD_BYTES_MAX: usize = 11;

/// The optional fields that are encoded with each operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ReadBatchEncodingOptions {
    /// The cluster in their resume tokens, if they have any.
    pub(super) tokens: Option<ClusterId>,
    pub(super) hashes: LogHashVisibility,
}

/// Encoded operations, in ascending order.
#[derive(Debug)]
pub(super) struct EncodedOperations {
    bytes: Vec<u8>,
    /// The subjects and tags, for filters.
    texts: Vec<u8>,
    entries: Vec<EncodedOperationOffsets>,
    pub(super) last: ResumeTokenSource,
    last_erasure: u64,
    encoding: ReadBatchEncodingOptions,
    share: MemoryBudgetReservation,
}

/// Where an operation is in [`EncodedOperations::bytes`] and [`EncodedOperations::texts`].
#[derive(Debug)]
struct EncodedOperationOffsets {
    index: OperationIndex,
    bytes: Range<usize>,
    subject: Range<usize>,
    tags: Range<usize>,
    is_erased: bool,
    is_hole: bool,
}

/// Takes the operations that a cursor reads.
pub trait ReadCursorSink: Send {
    /// About how many more bytes of operations are worth a read. At 0, the cursor reads no more.
    fn bytes_wanted(&self) -> usize;

    /// Whether it takes this operation. Otherwise the cursor stops before it.
    fn fits(&self, operation: &LogOperation) -> bool;

    /// Takes the next operation.
    fn push(&mut self, operation: LogOperation);
}

/// Builds [`EncodedOperations`], and holds their share of the budget.
pub(super) struct ReadBatchBuilder {
    encoded: EncodedOperations,
    pub(super) bytes_max: usize,
    /// The time of the last operation that is no hole, if its submission continues.
    open_submission: Option<UnixMicros>,
    finished: Counter,
}

/// Where the batches of a cursor may end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ReadBatchEnd {
    AnyOperation,
    /// A batch that has a match of a submission also has its later matches, so that a client can apply them in one transaction.
    Submission,
}

impl ReadBatchEnd {
    /// The share of the budget that the largest batch takes.
    pub(super) fn bytes_max(self) -> usize {
        match self {
            Self::AnyOperation => ENCODED_BYTES_MAX,
            Self::Submission => COMPLETED_BYTES_MAX,
        }
    }
}

/// The operations that a cursor yields at a time, at least one.
#[derive(Debug)]
pub struct ReadBatch {
    encoded: Arc<EncodedOperations>,
    /// The selected [`EncodedOperations::entries`].
    ranges: Vec<Range<usize>>,
    /// Identifies the batch, so that it can be read again.
    pub span: ReadBatchIndexRange,
}

/// Identifies a batch, so that it can be read again: it has the matches from `first` to `last`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReadBatchIndexRange {
    /// The first operation.
    pub first: OperationIndex,
    pub(super) last: OperationIndex,
    /// The size of the encoded operations.
    pub bytes: usize,
    /// The number of tombstones. An erasure changes the bytes of a batch, but not always their number.
    tombstones: usize,
    /// Some of the operations are holes.
    pub has_holes: bool,
    pub(super) encoding: ReadBatchEncodingOptions,
    /// The filter that the resume tokens name.
    pub(super) token_filter: Option<OperationFilterFingerprint>,
}

impl EncodedLogTailBatch for EncodedOperations {
    fn generation(&self) -> u64 {
        self.last_erasure
    }

    fn through(&self) -> u64 {
        self.last.index.0
    }

    fn bytes(&self) -> usize {
        self.share.bytes()
    }
}

impl ReadBatchBuilder {
    pub(super) fn new(
        share: MemoryBudgetReservation,
        encoding: ReadBatchEncodingOptions,
        finished: Counter,
    ) -> Self {
        let encoded = EncodedOperations {
            bytes: Vec::new(),
            texts: Vec::new(),
            entries: Vec::new(),
            last: ResumeTokenSource::default(),
            last_erasure: 0,
            encoding,
            share,
        };
        Self {
            encoded,
            bytes_max: BATCH_BYTES,
            open_submission: None,
            finished,
        }
    }

    /// Records the last committed erasure. The operations of the batch will be read after it.
    pub(super) fn set_last_erasure(&mut self, erasure: u64) {
        self.encoded.last_erasure = erasure;
    }

    pub(super) fn extend(&mut self, operations: Vec<LogOperation>) {
        self.encoded
            .bytes
            .reserve(operations.iter().map(LogOperation::weight).sum());
        for operation in operations {
            self.push(operation);
        }
    }

    /// The last index of the batch and the time of its last submission, if that continues.
    pub(super) fn open_submission(&self) -> Option<(OperationIndex, UnixMicros)> {
        Some((self.encoded.last.index, self.open_submission?))
    }

    /// Whether this operation of the open submission stays within [`COMPLETED_BYTES_MAX`].
    pub(super) fn fits_beyond_limit(&self, operation: &LogOperation) -> bool {
        self.encoded.bytes.len() + self.encoded.texts.len() + operation.weight() <= COMPLETED_BYTES_MAX
    }

    /// Keeps as much of the share as the operations need. `None` if there are none.
    pub(super) fn finish(self) -> Option<Arc<EncodedOperations>> {
        let mut encoded = Some(self.encoded).filter(|it| !it.entries.is_empty())?;
        if encoded.bytes.len() < encoded.bytes.capacity() / SHRINK_PARTS * (SHRINK_PARTS - 1) {
            encoded.bytes.shrink_to_fit();
        }
        let lookup =
            encoded.texts.capacity() + encoded.entries.capacity() * size_of::<EncodedOperationOffsets>();
        encoded
            .share
            .shrink_to(size_of::<EncodedOperations>() + encoded.bytes.capacity() + lookup);
        self.finished.inc();
        Some(Arc::new(encoded))
    }
}

impl ReadCursorSink for ReadBatchBuilder {
    fn bytes_wanted(&self) -> usize {
        (self.bytes_max / FULL_ENOUGH_DIVISOR).saturating_sub(self.encoded.bytes.len())
    }

    fn fits(&self, operation: &LogOperation) -> bool {
        self.encoded.bytes.is_empty() || self.encoded.bytes.len() + operation.weight() <= self.bytes_max
    }

    fn push(&mut self, operation: LogOperation) {
        if !operation.is_hole() {
            let attributes = operation.attributes.as_ref();
            self.open_submission = attributes.filter(|it| it.continues).map(|it| it.time);
        }
        let encoded = &mut self.encoded;
        encoded.last = ResumeTokenSource::of(&operation);
        let ReadBatchEncodingOptions { tokens, hashes } = encoded.encoding;
        let tags_start = encoded.texts.len();
        encoded.texts.extend_from_slice(operation.tags().as_bytes());
        let mut logged = to_logged_operation(operation);
        hashes.apply(&mut logged);
        let token = tokens.map(|cluster| ParsedResumeToken::after(encoded.last, cluster, hashes).to_string());
        let token_bytes = token
            .as_ref()
            .map_or(0, |it| string::encoded_len(TOKEN_FIELD, it));
        let start = encoded.bytes.len();
        let subject_start = encoded.texts.len();
        encode_head((logged.encoded_len() + token_bytes) as u64, &mut encoded.bytes);
        logged.encode_raw(&mut encoded.bytes);
        if let Some(token) = &token {
            string::encode(TOKEN_FIELD, token, &mut encoded.bytes);
        }
        encoded.texts.extend_from_slice(logged.subject.as_bytes());
        encoded.entries.push(EncodedOperationOffsets {
            index: encoded.last.index,
            bytes: start..encoded.bytes.len(),
            subject: subject_start..encoded.texts.len(),
            tags: tags_start..subject_start,
            is_erased: logged.erased,
            is_hole: logged.expired_operations > 0,
        });
    }
}

impl ReadBatch {
    /// The matches from `from` on, if any.
    pub(super) fn select(
        encoded: Arc<EncodedOperations>,
        from: OperationIndex,
        filter: Option<&OperationFilter>,
    ) -> Option<Self> {
        let is_match = |(_, entry): &(usize, &EncodedOperationOffsets)| {
            let tags = Tags::from_stored(&encoded.texts[entry.tags.clone()]);
            entry.index >= from
                && filter.is_none_or(|it| it.matches(&encoded.texts[entry.subject.clone()], tags))
        };
        let mut matches = encoded.entries.iter().enumerate().filter(is_match).peekable();
        let first = matches.peek()?.1.index;
        let mut ranges = Vec::<Range<usize>>::new();
        let mut last = first;
        let mut tombstones = 0;
        let mut has_holes = false;
        let mut bytes = 0;
        for (at, entry) in matches {
            last = entry.index;
            bytes += entry.bytes.len();
            tombstones += usize::from(entry.is_erased);
            has_holes |= entry.is_hole;
            match ranges.last_mut() {
                Some(range) if range.end == at => range.end += 1,
                _ => ranges.push(at..at + 1),
            }
        }
        let span = ReadBatchIndexRange {
            first,
            last,
            bytes,
            tombstones,
            has_holes,
            encoding: encoded.encoding,
            token_filter: None,
        };
        Some(Self {
            encoded,
            ranges,
            span,
        })
    }

    /// Lets the resume tokens of the operations name this filter.
    #[must_use]
    pub fn with_token_filter(mut self, filter: Option<OperationFilterFingerprint>) -> Self {
        self.span.token_filter = filter.filter(|_| self.span.encoding.tokens.is_some());
        let mut bytes = 0;
        self.for_each_slice(|slice| bytes += slice.len());
        self.span.bytes = bytes;
        self
    }

    /// Passes on the encoded operations, in pieces.
    pub fn for_each_slice(&self, mut take: impl FnMut(&[u8])) {
        let EncodedOperations { bytes, entries, .. } = &*self.encoded;
        for range in &self.ranges {
            match &self.span.token_filter {
                None => take(&bytes[entries[range.start].bytes.start..entries[range.end - 1].bytes.end]),
                Some(filter) => {
                    for entry in &entries[range.clone()] {
                        extend_token(&bytes[entry.bytes.clone()], filter.as_bytes(), &mut take);
                    }
                }
            }
        }
    }

    /// Returns when this has to be dropped: `kept_until` has passed, and a cursor waits for its part of the budget.
    pub async fn eviction_requested(&self, kept_until: Instant) {
        self.encoded.share.evicted(kept_until).await;
    }
}

/// Writes what precedes an operation of this length.
fn encode_head(length: u64, into: &mut impl bytes::BufMut) {
    encode_key(OPERATIONS_FIELD, WireType::LengthDelimited, into);
    encode_varint(length, into);
}

/// Passes on an encoded operation, with `suffix` at the end of its token. That changes the lengths of both, of which the token's is one byte.
fn extend_token(operation: &[u8], suffix: &[u8], take: &mut impl FnMut(&[u8])) {
    let mut content = operation;
    let [_key, length] = [(); 2].map(|()| decode_varint(&mut content).expect("the builder has encoded it"));
    let mut head = [0; HEAD_BYTES_MAX];
    let mut unused = &mut head[..];
    encode_head(length + suffix.len() as u64, &mut unused);
    let head_bytes = HEAD_BYTES_MAX - unused.len();
    let token_at = content.len() - TOKEN_BYTES;
    take(&head[..head_bytes]);
    take(&content[..token_at - 1]);
    take(&[u8::try_from(TOKEN_BYTES + suffix.len()).expect("a token is short")]);
    take(&content[token_at..]);
    take(suffix);
}

/// An operation for clients, without a resume token.
pub fn to_logged_operation(operation: LogOperation) -> v1::LoggedOperation {
    let mut logged = v1::LoggedOperation {
        index: operation.index.0,
        term: operation.term.0,
        data: operation.data,
        running_hash: operation.running_hash,
        erased: operation.is_erased,
        expired_operations: operation.expired_operations,
        ..Default::default()
    };
    if let Some(attributes) = &operation.attributes {
        if !attributes.envelope.is_empty() {
            logged.subject = attributes.envelope.subject().into();
            let headers = attributes.envelope.headers();
            logged.headers = headers.map(|(name, value)| (name.into(), value.into())).collect();
            logged.tags = attributes.envelope.tags().to_vec();
            logged.derived_id = attributes.envelope.derived_id().unwrap_or_default().into();
        }
        logged.time_micros = attributes.time.0;
        logged.submitter = attributes.submitter.as_str().into();
        logged.submission_continues = attributes.continues;
        logged.attributes_hash = attributes.hash;
    }
    logged
}
