//! Builds the submission for a due setting.

use std::collections::BTreeMap;

use bytes::Bytes;
use raftlog_model::attributes::{
    EncodedSubjectAndHeaders, InvalidSubjectOrHeaders, OperationAttributes, Tags,
};
use raftlog_model::ids::OperationIndex;
use raftlog_model::submission::SubmissionOperations;
use raftlog_time::UnixMicros;

use super::{
    InvalidSchedule, SCHEDULED_BY_HEADER, SCHEDULED_FOR_HEADER, ScheduleCursor, ScheduleFiring,
    ScheduleRecord, ScheduleSeries, ScheduleSetting, ScheduleSubject,
};
use crate::LogOperation;

/// The size of [`ScheduleRecord::Fired`] with the longest numbers.
pub(super) const FIRED_MARKER_BYTES_MAX: usize = 104;

/// The marker, the future operation and the next setting of a series, or only a marker with the reason why they cannot be a submission. It
/// is `None` if the operation is no setting. `next_due` gets a series and its due time. If it finds no next time, the result is `None` too,
/// because any marker would end the series.
pub fn firing_of(
    operation: &LogOperation,
    cursor: Option<ScheduleCursor>,
    next_due: impl FnOnce(&ScheduleSeries, UnixMicros) -> Option<UnixMicros>,
) -> Option<ScheduleFiring> {
    let setting = ScheduleSetting::of(operation)?;
    let attributes = operation.attributes.as_ref()?;
    let due_time = setting.due_time(attributes.time);
    let next = match &setting.series {
        Some(series) => Some(next_due(series, due_time)?),
        None => None,
    };
    let fired = fired_operations(&setting, attributes, operation.index, cursor, next);
    let operations = fired.unwrap_or_else(|why| {
        let record = ScheduleRecord::Failed {
            setting: operation.index,
            cursor,
            reason: why.to_string(),
        };
        SubmissionOperations::new(&[marker(&attributes.envelope, &record)]).expect("a marker is short")
    });
    Some(ScheduleFiring {
        due_time,
        submitter: attributes.submitter.clone(),
        operations,
    })
}

fn fired_operations(
    setting: &ScheduleSetting,
    attributes: &OperationAttributes,
    index: OperationIndex,
    cursor: Option<ScheduleCursor>,
    next_due: Option<UnixMicros>,
) -> Result<SubmissionOperations, InvalidSchedule> {
    let envelope = &attributes.envelope;
    let target = target_subject(envelope.subject())?;
    let wrapped = setting
        .headers
        .iter()
        .map(|(name, value)| (name.as_str(), value.as_str()));
    let due = setting.due_time(attributes.time);
    let occurrence = setting.series.as_ref().map(|_| due);
    let headers = wrapped.chain(envelope.headers());
    let fired = fired_envelope(target, envelope.tags(), headers, index, occurrence)?;
    // The index alone would not do, because a restored cluster uses it again for another setting.
    let fired = fired.with_derived_id(&format!("{index}-{}-fired", attributes.time.0))?;
    let record = ScheduleRecord::Fired {
        setting: index,
        cursor,
    };
    let mut operations = vec![marker(envelope, &record), (fired, setting.data.clone())];
    if let Some(next) = next_due {
        // With the trace context, all events of a series would be one endless trace.
        operations.push((envelope.untraced(), setting.encode_occurrence(next, Some(index))));
    }
    Ok(SubmissionOperations::new(&operations)?)
}

/// A marker has no tags.
fn marker(setting: &EncodedSubjectAndHeaders, record: &ScheduleRecord) -> (EncodedSubjectAndHeaders, Bytes) {
    let envelope = EncodedSubjectAndHeaders::new(setting.subject(), []);
    (
        envelope.expect("the subject is that of an envelope"),
        record.encode(),
    )
}

/// Checks the subject of a schedule, and returns that of its future operation.
pub(super) fn target_subject(schedule: &str) -> Result<&str, InvalidSchedule> {
    let parts = ScheduleSubject::parse(schedule).ok_or(InvalidSchedule::Malformed)?;
    Ok(ScheduleSubject::new(parts.subject, parts.name)?.subject)
}

/// The envelope of the operation that the setting at this index fires. `occurrence` is its due time if it is a series.
pub(super) fn fired_envelope<'a>(
    subject: &str,
    tags: Tags<'_>,
    headers: impl Iterator<Item = (&'a str, &'a str)>,
    setting: OperationIndex,
    occurrence: Option<UnixMicros>,
) -> Result<EncodedSubjectAndHeaders, InvalidSchedule> {
    let index = setting.0.to_string();
    let occurrence = occurrence.map(rfc_3339).transpose()?;
    let mut sorted: BTreeMap<&str, &str> = BTreeMap::new();
    for (name, value) in headers {
        sorted.insert(name, value);
    }
    sorted.insert(SCHEDULED_BY_HEADER, &index);
    if let Some(time) = &occurrence {
        sorted.insert(SCHEDULED_FOR_HEADER, time);
    }
    let headers = sorted.iter().map(|(name, value)| (*name, *value));
    EncodedSubjectAndHeaders::tagged(subject, tags, headers).map_err(|why| match why {
        InvalidSubjectOrHeaders::HeadersSize if occurrence.is_some() => InvalidSchedule::SeriesHeadersSize,
        InvalidSubjectOrHeaders::HeadersSize => InvalidSchedule::HeadersSize,
        other => other.into(),
    })
}

fn rfc_3339(time: UnixMicros) -> Result<String, InvalidSchedule> {
    let micros = i64::try_from(time.0).ok();
    let time = micros.and_then(|micros| jiff::Timestamp::from_microsecond(micros).ok());
    Ok(time.ok_or(InvalidSchedule::TooDistant)?.to_string())
}
