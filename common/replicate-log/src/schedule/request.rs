//! Checks the operation by which a client sets or cancels a schedule, and gives it its stored form. It is always encoded anew, so that
//! a client can store neither the marker of a firing nor a cursor.

use bytes::Bytes;
use raftlog_model::attributes::{
    EncodedSubjectAndHeaders, InvalidSubjectOrHeaders, TAGS_HEADER, TRACE_HEADERS, TagSet,
};
use raftlog_model::ids::OperationIndex;
use raftlog_model::submission::InvalidSubmissionOperations;
use raftlog_proto::{OPERATION_BYTES_MAX, v1};
use raftlog_time::UnixMicros;
use thiserror::Error;

use super::firing::{FIRED_MARKER_BYTES_MAX, fired_envelope, target_subject};
use super::{
    InvalidScheduleSubject, SCHEDULE_AHEAD_MAX, SCHEDULED_BY_HEADER, ScheduleRecord, ScheduleSetting,
    ScheduleTime,
};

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
}

impl CheckedScheduleOperation {
    /// Accepts a setting only if its firing will fit all limits, whatever index it gets.
    pub fn new(operation: &v1::NewOperation, now: UnixMicros) -> Result<Self, InvalidSchedule> {
        let target = target_subject(&operation.subject)?;
        let tags = operation.headers.get(TAGS_HEADER).map(|text| TagSet::parse(text));
        let tags = tags
            .transpose()
            .map_err(InvalidSubjectOrHeaders::from)?
            .unwrap_or_default();
        let tags = tags.tags();
        let given = operation
            .headers
            .iter()
            .map(|(name, value)| (name.as_str(), value.as_str()))
            .filter(|(name, _)| *name != TAGS_HEADER);
        let trace_context = given.clone().filter(|(name, _)| TRACE_HEADERS.contains(name));
        let mut others = given.clone().filter(|(name, _)| !TRACE_HEADERS.contains(name));
        let envelope = EncodedSubjectAndHeaders::tagged(&operation.subject, tags, trace_context)?;
        let setting = match ScheduleRecord::parse(&operation.data)? {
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
        let fired = fired_envelope(target, tags, given, OperationIndex::MAX)?;
        let marker_bytes = operation.subject.len() + FIRED_MARKER_BYTES_MAX;
        let firing_bytes = marker_bytes + fired.text_bytes() + setting.data.len();
        let time = Some(setting.time);
        let headers = others
            .filter(|(name, _)| *name != SCHEDULED_BY_HEADER)
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .collect();
        let data = ScheduleRecord::Setting(ScheduleSetting { headers, ..setting }).encode();
        let setting_bytes = envelope.text_bytes() + data.len();
        match firing_bytes
            .max(setting_bytes)
            .saturating_sub(OPERATION_BYTES_MAX)
        {
            0 => Ok(Self { envelope, data, time }),
            excess => Err(InvalidSchedule::TooLong { excess }),
        }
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
