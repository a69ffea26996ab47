//! Builds the submission for a due setting.

use std::collections::BTreeMap;

use bytes::Bytes;
use raftlog_model::attributes::{
    EncodedSubjectAndHeaders, InvalidSubjectOrHeaders, OperationAttributes, Tags,
};
use raftlog_model::ids::OperationIndex;
use raftlog_model::submission::SubmissionOperations;

use super::{
    InvalidSchedule, SCHEDULED_BY_HEADER, ScheduleCursor, ScheduleFiring, ScheduleRecord, ScheduleSetting,
    ScheduleSubject,
};
use crate::LogOperation;

/// The size of [`ScheduleRecord::Fired`] with the longest numbers.
pub(super) const FIRED_MARKER_BYTES_MAX: usize = 104;

/// The marker and the future operation of a setting, or only a marker with the reason why they cannot be a submission. It is `None` if
/// the operation is no setting.
pub fn firing_of(operation: &LogOperation, cursor: Option<ScheduleCursor>) -> Option<ScheduleFiring> {
    let setting = ScheduleSetting::of(operation)?;
    let attributes = operation.attributes.as_ref()?;
    let fired = fired_operations(&setting, attributes, operation.index, cursor);
    let operations = fired.unwrap_or_else(|why| {
        let record = ScheduleRecord::Failed {
            setting: operation.index,
            cursor,
            reason: why.to_string(),
        };
        SubmissionOperations::new(&[marker(&attributes.envelope, &record)]).expect("a marker is short")
    });
    Some(ScheduleFiring {
        due_time: setting.due_time(attributes.time),
        submitter: attributes.submitter.clone(),
        operations,
    })
}

fn fired_operations(
    setting: &ScheduleSetting,
    attributes: &OperationAttributes,
    index: OperationIndex,
    cursor: Option<ScheduleCursor>,
) -> Result<SubmissionOperations, InvalidSchedule> {
    let envelope = &attributes.envelope;
    let target = target_subject(envelope.subject())?;
    let wrapped = setting
        .headers
        .iter()
        .map(|(name, value)| (name.as_str(), value.as_str()));
    let fired = fired_envelope(target, envelope.tags(), wrapped.chain(envelope.headers()), index)?;
    // The index alone would not do, because a restored cluster uses it again for another setting.
    let fired = fired.with_derived_id(&format!("{index}-{}-fired", attributes.time.0))?;
    let record = ScheduleRecord::Fired {
        setting: index,
        cursor,
    };
    let operations = [marker(envelope, &record), (fired, setting.data.clone())];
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

/// The envelope of the operation that the setting at this index fires.
pub(super) fn fired_envelope<'a>(
    subject: &str,
    tags: Tags<'_>,
    headers: impl Iterator<Item = (&'a str, &'a str)>,
    setting: OperationIndex,
) -> Result<EncodedSubjectAndHeaders, InvalidSchedule> {
    let index = setting.0.to_string();
    let mut sorted: BTreeMap<&str, &str> = BTreeMap::new();
    for (name, value) in headers {
        sorted.insert(name, value);
    }
    sorted.insert(SCHEDULED_BY_HEADER, &index);
    let headers = sorted.iter().map(|(name, value)| (*name, *value));
    EncodedSubjectAndHeaders::tagged(subject, tags, headers).map_err(|why| match why {
        InvalidSubjectOrHeaders::HeadersSize => InvalidSchedule::HeadersSize,
        other => other.into(),
    })
}
