//! Counts the pending schedules in a copy of a log, which has no index of subjects.

use std::collections::HashSet;
use std::fmt;
use std::hash::BuildHasher as _;

use bytes::Bytes;
use raftlog_replicate_log::schedule::{SCHEDULE_PREFIX, due_time_of};
use raftlog_time::UnixMicros;
use serde::Serialize;

/// This many hashes of subjects take about 40 MB.
const TRACKED_MAX: usize = 3_000_000;

/// A number of pending schedules.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct PendingScheduleCount {
    /// The number of those that were counted.
    pub count: u64,
    /// Too many were pending at one time, so there may be more.
    pub is_lower_bound: bool,
}

impl fmt::Display for PendingScheduleCount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let bound = if self.is_lower_bound { "at least " } else { "" };
        write!(f, "{bound}{}", self.count)
    }
}

/// Follows the operations of a log in their order.
#[derive(Debug)]
pub struct PendingScheduleCounter {
    due_through: UnixMicros,
    subject_hashes: HashSet<u64>,
    has_overflowed: bool,
}

impl PendingScheduleCounter {
    /// Counts only the schedules that are due up to this time.
    pub fn due_through(time: UnixMicros) -> Self {
        Self {
            due_through: time,
            subject_hashes: HashSet::new(),
            has_overflowed: false,
        }
    }

    /// Takes the next operation, which may have any subject.
    pub fn add(&mut self, subject: &str, time: UnixMicros, data: &Bytes) {
        if !subject.starts_with(SCHEDULE_PREFIX) {
            return;
        }
        let hash = self.subject_hashes.hasher().hash_one(subject);
        if due_time_of(subject, time, data).is_none_or(|due| due > self.due_through) {
            self.subject_hashes.remove(&hash);
        } else if self.subject_hashes.len() < TRACKED_MAX {
            self.subject_hashes.insert(hash);
        } else {
            self.has_overflowed = true;
        }
    }

    /// The schedules that are pending after the operations so far.
    pub fn count(&self) -> PendingScheduleCount {
        PendingScheduleCount {
            count: self.subject_hashes.len() as u64,
            is_lower_bound: self.has_overflowed,
        }
    }
}
