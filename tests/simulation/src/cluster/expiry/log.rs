//! Serves the core of consumers from the committed log, because the reader and the subject index are not simulated.

use std::sync::Arc;

use raftlog_consumers::{ConsumerReadPurpose, ConsumerReadRequest, ConsumerReadResult, SubjectSelection};
use raftlog_expiry_planner::{ExpiryQuery, ExpiryQueryResult, KeptOperationSpan, TimedOperationIndex};
use raftlog_model::ids::OperationIndex;
use raftlog_proto::v1::LoggedOperation;
use raftlog_replicate_log::expiry::ExpiryCutoffs;
use raftlog_replicate_log::history_requests::SubjectFilteredLogRange;
use raftlog_replicate_log::schedule::{SCHEDULE_PREFIX, ScheduleRecord};

use crate::invariants::InvariantChecker;

/// A read ends after this many operations.
const READ_OPERATIONS_MAX: usize = 50;

/// The log as one replicator shows it. A result is `None` until the replicator has committed enough.
pub(super) struct SimKeptLog<'a> {
    pub(super) committed: &'a InvariantChecker,
    pub(super) commit: OperationIndex,
    pub(super) cutoffs: Arc<ExpiryCutoffs>,
}

impl SimKeptLog<'_> {
    fn kept(&self, from: OperationIndex, to: OperationIndex) -> impl Iterator<Item = (OperationIndex, &str)> {
        let all = from
            .through(to)
            .map(|index| (index, self.committed.submissions.subject_of(index)));
        all.filter(|(index, subject)| !self.cutoffs.has_expired(*index, subject))
    }

    fn matches(
        &self,
        selection: &SubjectSelection,
        from: OperationIndex,
        to: OperationIndex,
    ) -> impl Iterator<Item = (OperationIndex, &str)> {
        let erased = self.committed.erasures.erased();
        self.kept(from, to).filter(move |(index, subject)| {
            selection.matches(subject) && erased.get(index).is_none_or(|by| *by > self.commit)
        })
    }

    pub(super) fn read(&self, read: &ConsumerReadRequest) -> Option<ConsumerReadResult> {
        let to = Some(read.to.unwrap_or(self.commit)).filter(|to| *to <= self.commit)?;
        let mut matches = self.matches(&read.selection.subjects, read.from, to);
        if let ConsumerReadPurpose::Count(_) = read.purpose {
            return Some(ConsumerReadResult::Count(matches.count() as u64));
        }
        let mut operations = Vec::new();
        for (index, subject) in matches.by_ref().take(READ_OPERATIONS_MAX) {
            operations.push(LoggedOperation {
                index: index.0,
                subject: subject.into(),
                data: self.committed.operation(index)?.data.clone(),
                ..Default::default()
            });
        }
        let through = matches.next().map_or(to, |(next, _)| next - 1);
        (read.to.is_some() || !operations.is_empty())
            .then_some(ConsumerReadResult::Operations { operations, through })
    }

    /// The kept operations of the schedules of a prefix.
    fn schedules(
        &self,
        prefix: &str,
        from: OperationIndex,
        to: OperationIndex,
    ) -> impl Iterator<Item = OperationIndex> {
        let prefix = format!("{SCHEDULE_PREFIX}{prefix}");
        from.through(to).filter(move |index| {
            let subject = self.committed.submissions.subject_of(*index);
            subject.starts_with(&prefix) && !self.cutoffs.has_expired(*index, subject)
        })
    }

    fn is_pending(&self, index: OperationIndex) -> bool {
        let subject = self.committed.submissions.subject_of(index);
        let record = self
            .committed
            .operation(index)
            .and_then(|it| ScheduleRecord::decode(&it.data));
        let erased_by = self.committed.erasures.erased().get(&index);
        matches!(record, Some(ScheduleRecord::Setting(_)))
            && erased_by.is_none_or(|by| *by > self.commit)
            && self
                .kept(index + 1, self.commit)
                .all(|(_, later)| later != subject)
    }

    pub(super) fn query(&self, query: &ExpiryQuery) -> Option<ExpiryQueryResult> {
        let log = &self.committed.submissions;
        Some(match query {
            ExpiryQuery::LatestRecord(through)
            | ExpiryQuery::Span { through, .. }
            | ExpiryQuery::FinishedSchedules { through, .. }
                if *through > self.commit =>
            {
                return None;
            }
            ExpiryQuery::LatestRecord(through) => {
                let latest = log.expiry_records.range(..=through).next_back();
                let (record, time) =
                    latest.map_or_default(|(index, record)| (record.clone(), log.time_of(*index)));
                ExpiryQueryResult::Record(record, time)
            }
            ExpiryQuery::Span {
                prefix,
                after,
                through,
                old_through,
            } => {
                let mut span = KeptOperationSpan {
                    has_schedules: self
                        .schedules(prefix, OperationIndex(1), *through)
                        .next()
                        .is_some(),
                    ..KeptOperationSpan::default()
                };
                for (index, _) in self
                    .kept(*after + 1, *through)
                    .filter(|(_, subject)| subject.starts_with(prefix))
                {
                    let operation = TimedOperationIndex {
                        index,
                        time: log.time_of(index),
                    };
                    span.first.get_or_insert(operation);
                    if operation.time > *old_through {
                        break;
                    }
                    span.last_old = Some(operation);
                    span.old_operations += 1;
                }
                ExpiryQueryResult::Span(span)
            }
            ExpiryQuery::FinishedSchedules {
                prefix,
                after,
                through,
                old_through,
            } => {
                let first = self
                    .schedules(prefix, *after + 1, *through)
                    .find(|index| log.time_of(*index) > *old_through || self.is_pending(*index));
                ExpiryQueryResult::FinishedThrough(first.map_or(*through, |index| index - 1), None)
            }
            ExpiryQuery::Counts(lists) => {
                let count = |range: &SubjectFilteredLogRange| {
                    self.matches(&range.selection.subjects, range.from, range.to)
                        .count() as u64
                };
                ExpiryQueryResult::Counts(
                    lists
                        .iter()
                        .map(|ranges| ranges.iter().map(count).sum())
                        .collect(),
                )
            }
        })
    }
}
