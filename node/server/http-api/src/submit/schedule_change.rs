//! Turns the parameters or the JSON of a schedule into the operation that sets or cancels it.

use raftlog_proto::schedule::{InvalidScheduleSubject, ScheduleSubject, ScheduleTime};
use raftlog_proto::v1;

use crate::json::UserTimestamp;
use crate::model::consumer_values::DurationJson;
use crate::model::schedules::ScheduleChangeJson;
use crate::problem::HttpProblem;

const MICROS_PER_MILLI: u64 = 1_000;

#[derive(Debug, thiserror::Error)]
pub(crate) enum InvalidScheduleChange {
    #[error(transparent)]
    Subject(#[from] InvalidScheduleSubject),
    #[error("the schedule has no time: give either after or at")]
    NoTime,
    #[error("the schedule has both after and at: give only one of them")]
    TwoTimes,
    #[error("at has to be a time of RFC 3339 with Z or an offset, such as 2030-01-31T12:00:00+01:00")]
    Time,
    #[error("a cancellation has only a subject and a name: remove data, tags, headers, after and at")]
    CancellationWithContent,
}

impl From<InvalidScheduleChange> for HttpProblem {
    fn from(invalid: InvalidScheduleChange) -> Self {
        Self::invalid(invalid.to_string())
    }
}

pub(super) fn time(
    after: Option<DurationJson>,
    at: Option<UserTimestamp>,
) -> Result<ScheduleTime, InvalidScheduleChange> {
    match (after, at) {
        (Some(DurationJson(millis)), None) => {
            Ok(ScheduleTime::AfterMicros(millis.saturating_mul(MICROS_PER_MILLI)))
        }
        // In a response, 0 would mean no time.
        (None, Some(at)) => Ok(ScheduleTime::AtMicros(at.start_micros().max(1))),
        (None, None) => Err(InvalidScheduleChange::NoTime),
        (Some(_), Some(_)) => Err(InvalidScheduleChange::TwoTimes),
    }
}

impl ScheduleChangeJson {
    pub(super) fn cancels(&self) -> bool {
        self.cancel == Some(true)
    }

    /// The setting or the cancellation that takes the place of an operation with this field.
    pub(super) fn wrap(
        &self,
        operation: v1::NewOperation,
    ) -> Result<v1::NewOperation, InvalidScheduleChange> {
        let schedule = ScheduleSubject::new(&operation.subject, &self.name)?;
        if self.cancels() {
            let has_time = self.after.is_some() || self.at.is_some();
            if has_time || !operation.data.is_empty() || !operation.headers.is_empty() {
                return Err(InvalidScheduleChange::CancellationWithContent);
            }
            return Ok(schedule.cancellation());
        }
        let parse = |text: &str| UserTimestamp::parse(text).ok_or(InvalidScheduleChange::Time);
        let at = self.at.as_deref().map(parse).transpose()?;
        Ok(schedule.setting(time(self.after, at)?, &operation.data, operation.headers))
    }
}
