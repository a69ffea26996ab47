//! A *schedule* is the subject `$schedule/SUBJECT#NAME`. It is *pending* while its latest operation is a *setting*, which wraps the future
//! operation. Its other operations are *markers*: it was cancelled, has fired, or could not fire.
//!
//! A *series* is a schedule with a cron expression. Each of its settings has an explicit due time, so only the leader needs a calendar,
//! which is in the crate `raftlog-series`. Its firing ends with the next setting.
//!
//! `record` has the stored format, `request` checks the operations of clients, and `firing` builds the submission for a due setting.

mod firing;
mod record;
mod request;
#[cfg(test)]
mod tests;

pub use firing::firing_of;
pub use raftlog_model::schedule::{CURSOR_SUBJECT, ScheduleFiring, ScheduleUse};
pub use raftlog_proto::schedule::{
    InvalidScheduleSubject, SCHEDULE_AHEAD_MAX, SCHEDULE_PREFIX, SCHEDULED_BY_HEADER, SCHEDULED_FOR_HEADER,
    SCHEDULES_SUPPORTED, ScheduleSubject, ScheduleTime, owning_subject,
};
pub use record::{ScheduleCursor, ScheduleKey, ScheduleRecord, ScheduleSeries, ScheduleSetting, due_time_of};
pub use request::{
    CRON_BYTES_MAX, CheckedScheduleOperation, InvalidSchedule, TIME_ZONE_BYTES_MAX, stored_operation,
};

/// The header that an import adds to a schedule. It is not `original-time`, which would make a new event look old to an erasure.
pub const ORIGINAL_SET_TIME: &str = "original-set-time";
