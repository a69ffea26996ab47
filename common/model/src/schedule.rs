//! The leader's view of schedules. Their operations are ordinary submissions, so followers need no rule. The crate
//! `raftlog-replicate-log` has their format.

use raftlog_time::UnixMicros;

use crate::attributes::SubmitterIdentity;
use crate::submission::SubmissionOperations;

/// The subject of an operation that only stores a [`ScheduleCursor`].
pub const CURSOR_SUBJECT: &str = "$schedule-cursor";

/// The use that a proposal makes of schedules. A later variant needs all that an earlier variant needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum ScheduleUse {
    /// It has no operation of a schedule.
    #[default]
    None,
    /// It only cancels.
    Cancels,
    /// It sets a schedule, which a cap on a voter rules out.
    Sets,
}

/// The submission that ends a due schedule.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScheduleFiring {
    /// The submission must not get an earlier time.
    pub due_time: UnixMicros,
    /// The client that has set the schedule.
    pub submitter: SubmitterIdentity,
    /// A marker with the subject of the schedule, and then the future operation, unless that cannot be appended.
    pub operations: SubmissionOperations,
}
