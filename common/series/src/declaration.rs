//! Gives the series in a client's submission their due times. The leader reads the pending series first, and appends only if their
//! schedules are unchanged since. Otherwise a firing in between would come twice, or a cancellation would go unnoticed.
//!
//! A client that may not read a schedule must not learn whether it has guessed its data, tags or headers. So its setting is always appended,
//! and keeps the pending due time whenever it has the same expression and zone.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use raftlog_model::attributes::EncodedSubjectAndHeaders;
use raftlog_model::ids::OperationIndex;
use raftlog_model::schedule::{given_data, sets_series};
use raftlog_model::submission::{InvalidSubmissionOperations, OPERATION_BYTES_MAX, SubmissionOperations};
use raftlog_planted::plant;
use raftlog_proto::v1::PendingSeries;
use raftlog_replicate_log::LogOperation;
use raftlog_replicate_log::history_requests::PendingSeriesResponse;
use raftlog_replicate_log::schedule::{
    ORIGINAL_SET_TIME, SCHEDULE_AHEAD_MAX, ScheduleRecord, ScheduleSetting, ScheduleTime,
};
use raftlog_time::UnixMicros;
use thiserror::Error;
use xxhash_rust::xxh3::{xxh3_64, xxh3_128_with_seed};

use crate::{InvalidCron, InvalidSeries, SeriesCalendar, SeriesCalendarCache};

/// The clocks of two leaders may differ by this much, before a due time counts as computed by a wrong clock.
const CLOCK_ERROR_MAX: Duration = Duration::from_hours(1);

/// Why a submission with series is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum InvalidSeriesSubmission {
    /// The series in the operation with this number, from 1, is invalid.
    #[error("operation {0} of the submission is invalid: {1}")]
    Series(usize, InvalidSeries),
    /// The due times make the submission too long.
    #[error(transparent)]
    Operations(#[from] InvalidSubmissionOperations),
}

/// A submission whose series have due times.
#[derive(Debug, Clone, PartialEq)]
pub struct DatedSubmission {
    /// The operations to append.
    pub operations: SubmissionOperations,
    /// The conditions that the leader has to add: each of these schedules is unchanged since that index.
    pub unchanged_since: BTreeMap<String, OperationIndex>,
    /// The pending series, if the only operation sets it again. Nothing is to be appended then.
    pub repeats: Option<PendingSeries>,
}

impl DatedSubmission {
    /// `read` has to cover the [`series_subjects`] of the operations. `may_read` tells whether their client may read a schedule.
    pub fn new(
        operations: &SubmissionOperations,
        read: &PendingSeriesResponse,
        now: UnixMicros,
        calendars: &mut SeriesCalendarCache,
        may_read: impl Fn(&str) -> bool,
    ) -> Result<Self, InvalidSeriesSubmission> {
        let mut dated: Vec<_> = operations.iter().collect();
        let mut unchanged_since = BTreeMap::new();
        // For each schedule so far, the pending series if its due time still holds.
        let mut kept: BTreeMap<String, Option<&PendingSeries>> = BTreeMap::new();
        // Equal data would have made the submission this much longer. That counts too, or the limit of its size would confirm a guess.
        let mut unlinked_bytes = 0;
        for ((envelope, data), number) in dated.iter_mut().zip(1..).filter(|((it, _), _)| it.is_schedule()) {
            let subject = envelope.subject();
            let pending = kept
                .entry(subject.to_owned())
                .or_insert_with(|| read.pending.get(subject));
            let Some(ScheduleRecord::Setting(
                setting @ ScheduleSetting {
                    series: Some(series), ..
                },
            )) = &ScheduleRecord::decode(data)
            else {
                *pending = None;
                continue;
            };
            let invalid = |why| InvalidSeriesSubmission::Series(number, why);
            let calendar = calendars.get(series).map_err(invalid)?;
            let first = first_due(setting, calendar, now).map_err(|why| invalid(why.into()))?;
            let is_equal = pending.is_some_and(|it| has_digest(it, &digest(envelope, data)));
            *pending = pending.filter(|it| {
                let has_same_times = it.cron == series.cron && it.time_zone == series.time_zone;
                has_same_times && (is_equal || !may_read(subject)) && is_plausible(it, calendar, now)
            });
            let due = pending.map_or(first, |it| UnixMicros(it.due_time_micros));
            plant!(EqualSeriesPostponed, let due = first);
            let replaced = pending.map(|it| OperationIndex(it.index));
            *data = setting.encode_occurrence(due, replaced);
            if replaced.is_some() && !is_equal {
                // An erasure of the earlier data must not reach this setting.
                let unlinked = setting.encode_occurrence(due, None);
                unlinked_bytes += data.len() - unlinked.len();
                *data = unlinked;
            }
            // A condition with the index of a setting also fails if that is erased.
            unchanged_since
                .entry(subject.to_owned())
                .or_insert(replaced.unwrap_or(read.through));
        }
        plant!(SeriesSetUnconditionally, unchanged_since.clear());
        let sizes = dated
            .iter()
            .map(|(envelope, data)| envelope.text_bytes() + data.len());
        if sizes.sum::<usize>() + unlinked_bytes > OPERATION_BYTES_MAX {
            return Err(InvalidSubmissionOperations::Size.into());
        }
        let repeats = kept.into_values().flatten().next();
        Ok(Self {
            operations: SubmissionOperations::new(&dated)?,
            unchanged_since,
            repeats: repeats
                .filter(|it| dated.len() == 1 && may_read(&it.subject))
                .cloned(),
        })
    }
}

/// The due time of a new series. An import gives that of the series which it copies.
fn first_due(
    setting: &ScheduleSetting,
    calendar: &SeriesCalendar,
    now: UnixMicros,
) -> Result<UnixMicros, InvalidCron> {
    let next = calendar
        .next_after(now)
        .filter(|next| *next <= now + SCHEDULE_AHEAD_MAX);
    let next = next.ok_or(InvalidCron::NeverFires)?;
    Ok(match setting.time {
        ScheduleTime::AtMicros(given @ 1..) => UnixMicros(given),
        ScheduleTime::AtMicros(_) | ScheduleTime::AfterMicros(_) => next,
    })
}

/// A series that has fired while the clocks were far ahead would rest until that date. So setting it again gives it a new due time.
fn is_plausible(pending: &PendingSeries, calendar: &SeriesCalendar, now: UnixMicros) -> bool {
    calendar.next_after(now + CLOCK_ERROR_MAX) >= Some(UnixMicros(pending.due_time_micros))
}

/// Covers the expression, the zone, the data, the tags, and the headers but for the trace context.
fn digest(envelope: &EncodedSubjectAndHeaders, data: &[u8]) -> Bytes {
    let seed = xxh3_64(envelope.untraced().as_bytes());
    let hash = xxh3_128_with_seed(given_data(envelope.as_bytes(), data), seed);
    Bytes::copy_from_slice(&hash.to_le_bytes())
}

/// An application declares an imported series without the header of the import.
fn has_digest(pending: &PendingSeries, digest: &Bytes) -> bool {
    pending.digest == digest || pending.original_digest == digest
}

/// The schedules that these checked operations set as series.
pub fn series_subjects(operations: &SubmissionOperations) -> impl Iterator<Item = String> {
    operations
        .iter()
        .filter(|(envelope, data)| sets_series(envelope.as_bytes(), data))
        .map(|(envelope, _)| envelope.subject().to_owned())
}

/// Describes the latest operation of a schedule, if that is the setting of a series.
pub fn pending_series(latest: &LogOperation) -> Option<PendingSeries> {
    let mut setting = ScheduleSetting::of(latest)?;
    let series = setting.series.clone()?;
    let attributes = latest.attributes.as_ref()?;
    let due_time = setting.due_time(attributes.time);
    let is_imported = setting.headers.remove(ORIGINAL_SET_TIME).is_some();
    let original = is_imported.then(|| ScheduleRecord::Setting(setting).encode());
    Some(PendingSeries {
        subject: latest.subject().to_owned(),
        index: latest.index.0,
        time_micros: attributes.time.0,
        due_time_micros: due_time.0,
        digest: digest(&attributes.envelope, &latest.data),
        original_digest: original.map_or_default(|data| digest(&attributes.envelope, &data)),
        cron: series.cron,
        time_zone: series.time_zone,
    })
}
