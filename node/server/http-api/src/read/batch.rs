//! The operations of one message from the replicator, encoded for clients.

use axum::http::HeaderValue;
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use raftlog_net::budget::MemoryBudgetReservation;
use raftlog_net::streams::EncodedLogTailBatch;
use raftlog_proto::v1::WatchResponse;

use super::expiry::HttpReportedExpiry;
use super::id;
use crate::attachments::{self, DataPlacement};
use crate::model::operations::LoggedOperationJson;
use crate::{events, json};

/// The characters that a header has in percent-encoding, besides all that are not ASCII.
const ENCODED: &AsciiSet = &CONTROLS.add(b' ').add(b'"').add(b'%');

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum ReadResponseFormat {
    /// A line of JSON for each operation.
    Lines,
    /// Server-sent events.
    Events,
    /// The elements of a JSON array, each after a comma.
    Page(DataPlacement),
    /// Only the bytes of the operation.
    Data,
}

impl ReadResponseFormat {
    pub(super) fn is_page(self) -> bool {
        matches!(self, Self::Page(_))
    }

    pub(super) fn content_type(self) -> &'static str {
        match self {
            Self::Lines => "application/x-ndjson; charset=utf-8",
            Self::Events => events::CONTENT_TYPE,
            Self::Page(placement) => placement.content_type(),
            Self::Data => "application/octet-stream",
        }
    }
}

#[derive(Debug)]
pub(super) struct HttpEncodedBatch {
    text: Vec<u8>,
    /// The index of each operation, and where it begins in the text.
    starts: Vec<(u64, usize)>,
    /// The last operation is not the last of its submission.
    pub(super) submission_continues: bool,
    /// The last operation is a tombstone.
    pub(super) is_erased: bool,
    /// Only in the format `Data`: the tags of the last operation, if it has any.
    pub(super) tags_header: Option<HeaderValue>,
    /// The call has sent all its matching operations up to and including this index. With a filter, it may be above the last operation.
    pub(super) searched_through: u64,
    pub(super) commit_index: u64,
    /// For a call with `since_micros`, the index at which the replicator has begun. Otherwise it is 0.
    pub(super) since_index: u64,
    /// See [`EncodedLogTailBatch::generation`].
    pub(super) generation: u64,
    pub(super) expiry: HttpReportedExpiry,
    /// The replicator may lack an erasure from before the call.
    pub(super) awaits_leader: bool,
    /// The resume token of a message of a watch. A message of a read has the token from `ReplicatorResponseReader::with_token`, or an empty one.
    pub(super) token: String,
    pub(super) share: MemoryBudgetReservation,
}

impl EncodedLogTailBatch for HttpEncodedBatch {
    fn generation(&self) -> u64 {
        self.generation
    }

    fn through(&self) -> u64 {
        self.searched_through
    }

    fn bytes(&self) -> usize {
        self.share.bytes()
    }
}

impl HttpEncodedBatch {
    /// Encodes a message. `share` must cover the result, and shrinks to its size.
    pub(super) fn encode(
        message: WatchResponse,
        format: ReadResponseFormat,
        mut share: MemoryBudgetReservation,
    ) -> Self {
        let mut text = Vec::new();
        let expiry = HttpReportedExpiry {
            through: message.expired_through,
            checksum: message.expiry_checksum,
        };
        let mut starts = Vec::with_capacity(message.operations.len());
        for operation in &message.operations {
            starts.push((operation.index, text.len()));
            match format {
                ReadResponseFormat::Lines => json::write_line(&mut text, &LoggedOperationJson::of(operation)),
                ReadResponseFormat::Events => {
                    let id = id::of_operation(&message.resume_token, operation);
                    let id = id::with_expiry(id, operation.index, expiry);
                    for part in ["id: ", &id, "\ndata: "] {
                        text.extend_from_slice(part.as_bytes());
                    }
                    json::write_line(&mut text, &LoggedOperationJson::of(operation));
                    text.push(b'\n');
                }
                ReadResponseFormat::Page(placement) => {
                    text.push(b',');
                    json::write(&mut text, &LoggedOperationJson::placed(operation, placement));
                    if placement == DataPlacement::Attached {
                        attachments::write(&mut text, &operation.data);
                    }
                }
                ReadResponseFormat::Data => text.extend_from_slice(&operation.data),
            }
        }
        text.shrink_to_fit();
        share.shrink_to(size_of::<Self>() + text.len() + size_of_val(&starts[..]));
        Self {
            text,
            starts,
            submission_continues: message
                .operations
                .last()
                .is_some_and(|it| it.submission_continues),
            is_erased: message.operations.last().is_some_and(|it| it.erased),
            tags_header: message
                .operations
                .last()
                .filter(|it| format == ReadResponseFormat::Data && !it.tags.is_empty())
                .map(|it| tags_header(&it.tags)),
            searched_through: message.searched_through.unwrap_or_default(),
            commit_index: message.commit_index,
            since_index: message.since_index,
            generation: message.last_erasure.saturating_add(message.expiry_generation),
            expiry,
            awaits_leader: message.awaits_leader,
            token: message.resume_token,
            share,
        }
    }

    pub(super) fn text(&self) -> &[u8] {
        &self.text
    }

    /// `None` without operations.
    pub(super) fn first_index(&self) -> Option<u64> {
        self.starts.first().map(|(index, _)| *index)
    }

    /// `None` without operations.
    pub(super) fn last_index(&self) -> Option<u64> {
        self.starts.last().map(|(index, _)| *index)
    }

    /// The index of each operation, and the length of its text.
    pub(super) fn lengths(&self) -> impl Iterator<Item = (u64, usize)> {
        let ends = self
            .starts
            .iter()
            .skip(1)
            .map(|(_, at)| *at)
            .chain([self.text.len()]);
        self.starts
            .iter()
            .zip(ends)
            .map(|((index, start), end)| (*index, end - start))
    }

    /// The text of at most `limit` operations above the index `after` and up to and including `to`, and their number.
    pub(super) fn part(&self, after: u64, to: u64, limit: u64) -> (&[u8], u64) {
        let [first, end] = [after, to].map(|bound| self.starts.partition_point(|(index, _)| *index <= bound));
        let count = end
            .saturating_sub(first)
            .min(usize::try_from(limit).unwrap_or(usize::MAX));
        let at = |position: usize| self.starts.get(position).map_or(self.text.len(), |(_, at)| *at);
        (&self.text[at(first)..at(first + count)], count as u64)
    }
}

fn tags_header(tags: &[String]) -> HeaderValue {
    let text = utf8_percent_encode(&tags.join(","), ENCODED).to_string();
    text.try_into().expect("it has only printable ASCII")
}

#[cfg(test)]
mod tests {
    use raftlog_proto::v1::LoggedOperation;

    use super::*;
    use crate::metrics::HttpApiMetrics;

    #[test]
    fn part_has_whole_operations_within_its_bounds() {
        let operation = |index: u64| LoggedOperation {
            index,
            data: index.to_string().into(),
            ..Default::default()
        };
        let message = WatchResponse {
            operations: [2, 4, 6].map(operation).into(),
            ..Default::default()
        };
        let batch = HttpEncodedBatch::encode(
            message,
            ReadResponseFormat::Data,
            HttpApiMetrics::default().budget(0).share(),
        );
        for (after, to, limit, expected) in [
            (0, u64::MAX, u64::MAX, "246"),
            (2, 9, 9, "46"),
            (3, 5, 9, "4"),
            (1, 9, 2, "24"),
            (6, 9, 9, ""),
            (5, 1, 9, ""),
        ] {
            assert_eq!(
                batch.part(after, to, limit),
                (expected.as_bytes(), expected.len() as u64)
            );
        }
    }
}
