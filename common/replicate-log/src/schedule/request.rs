//! Checks the operation by which a client sets or cancels a schedule, and gives it its stored form. It is always encoded anew, so that
//! a client can store neither the marker of a firing nor a cursor.

use bytes::Bytes;
use raftlog_model::attributes::{
    EncodedSubjectAndHeaders, InvalidSubjectOrHeaders, TRACE_HEADERS, tags_and_headers,
};
use raftlog_model::ids::OperationIndex;
use raftlog_model::submission::InvalidSubmissionOperations;
use raftlog_proto::{OPERATION_BYTES_MAX, v1};
use raftlog_time::UnixMicros;
use thiserror::Error;

use super::firing::{FIRED_MARKER_BYTES_MAX, fired_envelope, target_subject};
use super::{
    InvalidScheduleSubject, SCHEDULE_AHEAD_MAX, SCHEDULED_BY_HEADER, SCHEDULED_FOR_HEADER, ScheduleRecord,
    ScheduleSeries, ScheduleTime, ScheduleUse,
};

/// The longest cron expression.
pub const CRON_BYTES_MAX: usize = 512;
/// No zone has a longer name.
pub const TIME_ZONE_BYTES_MAX: usize = 64;
/// No due time has a longer text than this one, which has a fraction of a second.
const LONGEST_TIME: UnixMicros = UnixMicros(1);

/// Why a schedule cannot be set, cancelled or fired. The texts do not quote it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[expect(missing_docs, reason = "the texts describe the variants")]
pub enum InvalidSchedule {
    #[error(transparent)]
    Subject(#[from] InvalidScheduleSubject),
    #[error(transparent)]
    Text(#[from] InvalidSubjectOrHeaders),
    #[error(transparent)]
    Operations(#[from] InvalidSubmissionOperations),
    #[error(
        "subjects that begin with '$schedule/' are reserved for setting and cancelling schedules: use the calls for schedules"
    )]
    Malformed,
    #[error("the schedule has both at and after: give one of them")]
    TwoTimes,
    #[error("the schedule has both cron and after: give one of them")]
    CronWithDelay,
    #[error("time_zone needs cron: give both, or put the offset into the time")]
    TimeZoneWithoutCron,
    #[error(
        "cron has at most {CRON_BYTES_MAX} printable characters of ASCII: give an expression such as '30 2 * * *'"
    )]
    CronText,
    #[error("time_zone is unknown: give a name from the tz database, such as Europe/Berlin or UTC")]
    TimeZone,
    #[error("the schedule is due more than ten years ahead: check its time, and the unit")]
    TooDistant,
    #[error("the cancellation of a schedule has no headers: leave them out")]
    CancellationWithHeaders,
    #[error("the cancellation of a schedule has no tags: leave them out")]
    CancellationWithTags,
    #[error(
        "a scheduled operation has at most 32 headers and 4 KiB of names and values, including 32 bytes for scheduled-by: give \
         fewer or shorter headers"
    )]
    HeadersSize,
    #[error("the scheduled operation would not fit into a submission of 1 MiB: shorten it by {excess} bytes")]
    TooLong { excess: usize },
    #[error(
        "the event of a series has at most 32 headers and 4 KiB of names and values, including 72 bytes for scheduled-by and \
         scheduled-for: give fewer or shorter headers"
    )]
    SeriesHeadersSize,
    #[error(
        "the event of a series and its next setting would not fit into a submission of 1 MiB: shorten the data by {excess} bytes"
    )]
    SeriesTooLong { excess: usize },
}

/// A client's setting or cancellation in its stored form.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CheckedScheduleOperation {
    /// The subject of the schedule, the future tags, and the trace context.
    pub envelope: EncodedSubjectAndHeaders,
    /// An encoded [`ScheduleRecord`].
    pub data: Bytes,
    /// The time of a setting; `None` for a cancellation.
    pub time: Option<ScheduleTime>,
    /// The expression and the zone of a series. They are not parsed yet, and the leader has yet to compute its time.
    pub series: Option<ScheduleSeries>,
}

impl CheckedScheduleOperation {
    /// The use that it makes of schedules.
    pub fn schedule_use(&self) -> ScheduleUse {
        match (self.time, &self.series) {
            (None, _) => ScheduleUse::Cancels,
            (Some(_), None) => ScheduleUse::Sets,
            (Some(_), Some(_)) => ScheduleUse::SetsSeries,
        }
    }

    /// Accepts a setting only if its firing will fit all limits, whatever index it gets.
    pub fn new(operation: &v1::NewOperation, now: UnixMicros) -> Result<Self, InvalidSchedule> {
        let target = target_subject(&operation.subject)?;
        let (tags, given) = tags_and_headers(&operation.headers)?;
        let tags = tags.tags();
        let trace_context = given.clone().filter(|(name, _)| TRACE_HEADERS.contains(name));
        let mut others = given.clone().filter(|(name, _)| !TRACE_HEADERS.contains(name));
        let envelope = EncodedSubjectAndHeaders::tagged(&operation.subject, tags, trace_context)?;
        let mut setting = match ScheduleRecord::parse(&operation.data)? {
            ScheduleRecord::Setting(setting) if setting.headers.is_empty() => setting,
            ScheduleRecord::Cancelled => {
                if others.next().is_some() {
                    return Err(InvalidSchedule::CancellationWithHeaders);
                }
                if !tags.is_empty() {
                    return Err(InvalidSchedule::CancellationWithTags);
                }
                let data = ScheduleRecord::Cancelled.encode();
                return Ok(Self {
                    envelope,
                    data,
                    time: None,
                    series: None,
                });
            }
            ScheduleRecord::Setting(_) | ScheduleRecord::Fired { .. } | ScheduleRecord::Failed { .. } => {
                return Err(InvalidSchedule::Malformed);
            }
        };
        if setting.data.is_empty() {
            return Err(InvalidSubmissionOperations::Empty.into());
        }
        if setting.due_time(now) > now + SCHEDULE_AHEAD_MAX {
            return Err(InvalidSchedule::TooDistant);
        }
        setting.series.as_ref().map(check_series).transpose()?;
        let is_series = setting.series.is_some();
        let occurrence = is_series.then_some(LONGEST_TIME);
        let fired = fired_envelope(target, tags, given, OperationIndex::MAX, occurrence)?;
        let marker_bytes = operation.subject.len() + FIRED_MARKER_BYTES_MAX;
        let firing_bytes = marker_bytes + fired.text_bytes() + setting.data.len();
        let is_replaced = |name| name == SCHEDULED_BY_HEADER || is_series && name == SCHEDULED_FOR_HEADER;
        setting.headers = others
            .filter(|(name, _)| !is_replaced(*name))
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .collect();
        if is_series {
            let next = setting.encode_occurrence(UnixMicros(u64::MAX), Some(OperationIndex::MAX));
            let excess =
                (firing_bytes + envelope.text_bytes() + next.len()).saturating_sub(OPERATION_BYTES_MAX);
            if excess > 0 {
                // The submission has the data twice.
                let excess = excess.div_ceil(2);
                return Err(InvalidSchedule::SeriesTooLong { excess });
            }
        }
        let time = Some(setting.time);
        let series = setting.series.clone();
        let data = ScheduleRecord::Setting(setting).encode();
        let setting_bytes = envelope.text_bytes() + data.len();
        match firing_bytes
            .max(setting_bytes)
            .saturating_sub(OPERATION_BYTES_MAX)
        {
            0 => Ok(Self {
                envelope,
                data,
                time,
                series,
            }),
            excess => Err(InvalidSchedule::TooLong { excess }),
        }
    }
}

/// Keeps the first line of a setting short. Only the leader links a setting to another.
fn check_series(series: &ScheduleSeries) -> Result<(), InvalidSchedule> {
    let is_short = |text: &str, bytes_max| {
        text.len() <= bytes_max && text.bytes().all(|byte| matches!(byte, b' '..=b'~' | b'\t'))
    };
    if series.follows.is_some() {
        Err(InvalidSchedule::Malformed)
    } else if !is_short(&series.cron, CRON_BYTES_MAX) {
        Err(InvalidSchedule::CronText)
    } else if !is_short(&series.time_zone, TIME_ZONE_BYTES_MAX) {
        Err(InvalidSchedule::TimeZone)
    } else {
        Ok(())
    }
}

/// The envelope and the data of a [`CheckedScheduleOperation`].
pub fn stored_operation(
    operation: &v1::NewOperation,
    now: UnixMicros,
) -> Result<(EncodedSubjectAndHeaders, Bytes), InvalidSchedule> {
    let checked = CheckedScheduleOperation::new(operation, now)?;
    Ok((checked.envelope, checked.data))
}
