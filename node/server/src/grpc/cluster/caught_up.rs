//! Finds the consumers that are *caught up* with a snapshot: their position is before the snapshot's end, but no operation in between
//! matches their filter.
//!
//! A checkpoint of positions is appended after the operations that they have passed. So while clients append, the positions in a snapshot
//! are always before its end.

use std::time::Duration;

use raftlog_consumer_model::stored::{self, StoredConsumer};
use raftlog_core::CompletedSnapshot;
use raftlog_model::ids::OperationIndex;
use raftlog_replicate_log::history_requests::{FilteredLogReadRequest, SubjectFilteredLogRange};
use tokio::time::{Instant, timeout_at};

use crate::replicator::member_history::HistoryRequestRouter;

/// The search for all consumers ends after this time, so that the caller still gets its snapshot.
const SEARCH_MAX: Duration = Duration::from_secs(5);

/// The value of `TakeSnapshotResponse.caught_up_consumers`.
pub(super) async fn consumers(snapshot: &CompletedSnapshot, history: &HistoryRequestRouter) -> Vec<String> {
    let until = Instant::now() + SEARCH_MAX;
    let last = snapshot.position.index;
    let all = snapshot
        .table
        .as_ref()
        .and_then(|table| stored::decode_without_dormant_rows(table).ok());
    let mut before_end: Vec<_> = all
        .into_iter()
        .flatten()
        .filter(|(_, consumer)| consumer.position < last)
        .collect();
    // The shortest searches come first.
    before_end.sort_by_key(|(_, consumer)| last.since(consumer.position));
    let mut names = Vec::new();
    for (name, consumer) in before_end {
        match timeout_at(until, has_no_match(&consumer, last, history)).await {
            Ok(true) => names.push(name.to_string()),
            Ok(false) => {}
            Err(_) => break,
        }
    }
    names
}

/// Whether it is certain that no operation after the position up to `last` matches.
async fn has_no_match(
    consumer: &StoredConsumer,
    last: OperationIndex,
    history: &HistoryRequestRouter,
) -> bool {
    let range = SubjectFilteredLogRange {
        selection: consumer.settings.selection(),
        from: consumer.position + 1,
        to: last,
    };
    // The response ends with the first match.
    let mut request = FilteredLogReadRequest { range, bytes_max: 1 };
    while request.range.from <= last {
        match history.call_any_member(&request).await {
            Some(response) if response.operations.is_empty() => {
                request.range.from = response.through + 1;
            }
            _ => return false,
        }
    }
    true
}
