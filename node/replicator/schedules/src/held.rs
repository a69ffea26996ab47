//! Schedules that are due by the log time, but not yet once it is [corrected](raftlog_model::clock), and series whose next
//! time this version cannot compute. The walk passes over them, so that they delay no others, and comes back.

use std::time::Duration;

use raftlog_model::clock::ClockCorrections;
use raftlog_replicate_log::LogOperation;
use raftlog_replicate_log::schedule::{ScheduleKey, ScheduleSetting, ScheduleTime};
use raftlog_time::UnixMicros;

/// The walk comes back no sooner, because it then reads all held settings again.
const RETURN_INTERVAL_MIN: Duration = Duration::from_secs(1);
/// A series without a next time waits for another leader. The walk comes back only to see whether it is still pending.
const UNDATED_RETURN_INTERVAL: Duration = Duration::from_mins(1);
/// Each return visits all later keys again. So the interval grows to this share of the time for which the series has been due.
const UNDATED_AGE_DIVISOR: u64 = 8;

#[derive(Debug, Clone, Copy)]
pub(crate) struct HeldSchedules {
    /// No cursor may pass this key.
    pub(crate) first: ScheduleKey,
    /// The log time at which the first of them is due, unless the lead shrinks.
    release: UnixMicros,
    /// The lead of the log time when that was computed.
    lead: Duration,
}

impl HeldSchedules {
    /// `None` unless the setting has to wait beyond the log time `now`.
    pub(crate) fn of(
        setting: &LogOperation,
        now: UnixMicros,
        corrections: &ClockCorrections,
    ) -> Option<Self> {
        if *corrections == ClockCorrections::default() {
            return None;
        }
        let own_time = setting.attributes.as_ref()?.time;
        let due = match ScheduleSetting::of(setting)?.time {
            ScheduleTime::AfterMicros(delay) => {
                corrections.time_at_age(own_time, Duration::from_micros(delay))
            }
            ScheduleTime::AtMicros(date) => corrections.time_at_date(UnixMicros(date)),
        };
        (due > now).then_some(Self {
            first: ScheduleKey::of(setting)?,
            release: due.max(now + RETURN_INTERVAL_MIN),
            lead: corrections.lead.size,
        })
    }

    /// A series that is due at the log time `now`, and has no next time.
    pub(crate) fn undated(key: ScheduleKey, now: UnixMicros) -> Self {
        let by_age = Duration::from_micros(now.0.saturating_sub(key.time.0) / UNDATED_AGE_DIVISOR);
        Self {
            first: key,
            release: now + UNDATED_RETURN_INTERVAL.max(by_age),
            lead: Duration::ZERO,
        }
    }

    pub(crate) fn merged(self, other: Self) -> Self {
        Self {
            first: self.first.min(other.first),
            release: self.release.min(other.release),
            lead: self.lead.max(other.lead),
        }
    }

    pub(crate) fn may_be_due(self, now: UnixMicros, corrections: &ClockCorrections) -> bool {
        self.release <= now + self.lead.saturating_sub(corrections.lead.size)
    }
}

#[cfg(test)]
mod tests {
    use raftlog_model::ids::OperationIndex;

    use super::*;

    #[test]
    fn the_walk_returns_less_often_to_a_series_that_has_long_had_no_next_time() {
        let key = ScheduleKey {
            time: UnixMicros(1),
            index: OperationIndex(1),
        };
        for (age, interval) in [(0, 1), (8, 1), (480, 60)] {
            let now = key.time + Duration::from_mins(age);
            let held = HeldSchedules::undated(key, now);
            let is_due = |wait| held.may_be_due(now + wait, &ClockCorrections::default());
            let interval = Duration::from_mins(interval);
            assert!(!is_due(interval / 2) && is_due(interval), "{age}");
        }
    }
}
