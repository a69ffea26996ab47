//! Carries out the queries of expiry. They cover the operations that this replicator has, and one runs at a time.

use std::sync::Arc;

use raftlog_consumers::SubjectSelection;
use raftlog_expiry_planner::{ExpiryQuery, ExpiryQueryResult, KeptOperationSpan, TimedOperationIndex};
use raftlog_model::ids::OperationIndex;
use raftlog_proto::v1::ConsumerFilter;
use raftlog_reads::reader::{ReadCursorSink, ReadLane};
use raftlog_replicate_log::LogOperation;
use raftlog_replicate_log::expiry::EXPIRE_SUBJECT;
use raftlog_replicate_log::history_requests::SubjectFilteredLogRange;
use raftlog_time::UnixMicros;

use super::history::{ConsumerHistoryReader, LogQueryError, filter_of};

/// A busy prefix has an operation this near to its cutoff. The search of a longer range would go through all of its recent subjects.
const NEAR_CUTOFF_OPERATIONS: u64 = 64;

/// Takes a single operation, which may be a tombstone.
struct FirstOperationSink(Option<LogOperation>);

impl ReadCursorSink for FirstOperationSink {
    fn bytes_wanted(&self) -> usize {
        usize::MAX
    }

    fn fits(&self, _: &LogOperation) -> bool {
        self.0.is_none()
    }

    fn push(&mut self, operation: LogOperation) {
        self.0 = Some(operation);
    }
}

fn timed(operation: &LogOperation) -> Option<TimedOperationIndex> {
    Some(TimedOperationIndex {
        index: operation.index,
        time: operation.attributes.as_ref()?.time,
    })
}

impl ConsumerHistoryReader {
    pub(super) async fn run_expiry_query(
        &self,
        query: ExpiryQuery,
    ) -> Result<ExpiryQueryResult, LogQueryError> {
        match query {
            ExpiryQuery::LatestRecord(to) => {
                let selection = SubjectSelection::Subject(EXPIRE_SUBJECT.into()).into();
                let range = self
                    .own_part(SubjectFilteredLogRange {
                        selection,
                        from: OperationIndex(1),
                        to,
                    })
                    .await?;
                let last = self.last_in(&range).await?;
                let found = last.and_then(|last| Some((last.expiry_record()?, timed(&last)?.time)));
                let (record, time) = found.unwrap_or_default();
                Ok(ExpiryQueryResult::Record(record, time))
            }
            ExpiryQuery::Span {
                prefix,
                after,
                through,
                old_through,
            } => {
                let filter = ConsumerFilter {
                    subjects: Vec::new(),
                    prefixes: vec![prefix.clone()],
                };
                let range = SubjectFilteredLogRange {
                    selection: SubjectSelection::Filter(Arc::new(filter)).into(),
                    from: after.saturating_add(1),
                    to: through,
                };
                let range = self.own_part(range).await?;
                let mut span = self.span(range, old_through).await?;
                span.has_schedules = Box::pin(self.reader.has_schedules(&prefix, through)).await?;
                Ok(ExpiryQueryResult::Span(span))
            }
            ExpiryQuery::FinishedSchedules {
                prefix,
                after,
                through,
                old_through,
            } => {
                self.wait_until_committed(through).await?;
                if through <= after {
                    return Ok(ExpiryQueryResult::FinishedThrough(through, None));
                }
                let young_from = UnixMicros(old_through.0.saturating_add(1));
                let young = self.reader.first_since(young_from, through).await?;
                let kept =
                    Box::pin(self.reader.first_schedule_to_keep(&prefix, after + 1..=young - 1)).await?;
                let Some(kept) = kept else {
                    return Ok(ExpiryQueryResult::FinishedThrough(young - 1, None));
                };
                let behind =
                    Box::pin(self.reader.first_finished_schedule(&prefix, kept + 1..=young - 1)).await?;
                Ok(ExpiryQueryResult::FinishedThrough(
                    kept - 1,
                    behind.as_ref().and_then(timed),
                ))
            }
            ExpiryQuery::Counts(lists) => {
                let mut counts = Vec::new();
                for ranges in lists {
                    let mut count = 0;
                    for range in ranges {
                        let range = self.own_part(range).await?;
                        count += self.count_without_tombstones(range).await?;
                    }
                    counts.push(count);
                }
                Ok(ExpiryQueryResult::Counts(counts))
            }
        }
    }

    /// Waits until the range is committed here, and leaves out the operations before the history of this replicator.
    async fn own_part(
        &self,
        mut range: SubjectFilteredLogRange,
    ) -> Result<SubjectFilteredLogRange, LogQueryError> {
        self.wait_until_committed(range.to).await?;
        range.from = range.from.max(self.reader.log().dropped().borrow().index + 1);
        Ok(range)
    }

    async fn wait_until_committed(&self, index: OperationIndex) -> Result<(), LogQueryError> {
        let is_committed = self.commits().wait_for(|commit| *commit >= index).await.is_ok();
        is_committed.then_some(()).ok_or(LogQueryError::Failed)
    }

    async fn span(
        &self,
        mut range: SubjectFilteredLogRange,
        old_through: UnixMicros,
    ) -> Result<KeptOperationSpan, LogQueryError> {
        let near = SubjectFilteredLogRange {
            to: range.to.min(range.from.saturating_add(NEAR_CUTOFF_OPERATIONS)),
            ..range.clone()
        };
        let first = match self.first_in(&near).await? {
            None => self.first_in(&range).await?,
            found => found,
        };
        let first = first.as_ref().and_then(timed);
        let Some(first_old) = first.filter(|first| first.time <= old_through) else {
            return Ok(KeptOperationSpan {
                first,
                ..KeptOperationSpan::default()
            });
        };
        let young_from = UnixMicros(old_through.0.saturating_add(1));
        range.from = first_old.index;
        range.to = self.reader.first_since(young_from, range.to).await? - 1;
        let last_old = self.last_in(&range).await?.as_ref().and_then(timed);
        Ok(KeptOperationSpan {
            first,
            last_old,
            old_operations: self.count_all(range).await?,
            ..KeptOperationSpan::default()
        })
    }

    async fn first_in(&self, range: &SubjectFilteredLogRange) -> Result<Option<LogOperation>, LogQueryError> {
        if range.from > range.to {
            return Ok(None);
        }
        let mut cursor = self
            .reader
            .read(range.from, filter_of(&range.selection)?)
            .until(range.to, Some(1));
        let mut first = FirstOperationSink(None);
        while first.0.is_none() && !cursor.is_done() {
            cursor.collect(&mut first).await?;
        }
        Ok(first.0)
    }

    async fn last_in(&self, range: &SubjectFilteredLogRange) -> Result<Option<LogOperation>, LogQueryError> {
        let filter = filter_of(&range.selection)?;
        let last = self
            .reader
            .start_of_last(range.from, range.to, filter.as_ref(), 1, ReadLane::CatchUp)
            .await?;
        self.first_in(&SubjectFilteredLogRange {
            from: last,
            ..range.clone()
        })
        .await
    }
}
