//! Warns of conditions that seem to be meant for a prefix. They are valid, but never notice the subjects with that prefix.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use raftlog_core::AppendCondition;
use raftlog_model::attributes::resembles_prefix;
use raftlog_process::clock;
use raftlog_time::MonotonicTime;

/// A subject gets one warning within this time.
const INTERVAL: Duration = Duration::from_mins(10);
/// At most this many subjects get a warning within that time.
const SUBJECTS_MAX: usize = 10;

/// The recent warnings, with their times. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct PrefixConditionWarningLimiter(Arc<Mutex<Vec<(String, MonotonicTime)>>>);

impl PrefixConditionWarningLimiter {
    /// Logs a warning for those of these valid conditions that need one.
    pub(crate) fn check(&self, conditions: &[AppendCondition]) {
        for AppendCondition { subject, .. } in conditions {
            if resembles_prefix(subject) && self.admit(clock::now(), subject) {
                tracing::warn!(
                    "A condition on {subject:?} guards only that exact subject, and no prefix or pattern: to guard all subjects that \
                     begin with a text, give it in the condition's prefixes"
                );
            }
        }
    }

    /// Whether a warning about the subject may be logged now. If so, it counts as logged.
    fn admit(&self, now: MonotonicTime, subject: &str) -> bool {
        let mut recent = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        recent.retain(|(_, at)| now < *at + INTERVAL);
        let is_due = recent.len() < SUBJECTS_MAX && recent.iter().all(|(named, _)| named != subject);
        if is_due {
            recent.push((subject.to_owned(), now));
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn separators_at_the_end_and_wildcards_resemble_a_prefix() {
        for subject in [
            "courses.7.",
            "courses/7/*",
            "courses/7*",
            "a.*.b",
            "a.>",
            "a/#",
            "a:",
        ] {
            assert!(resembles_prefix(subject), "{subject}");
        }
        for subject in ["courses/7", "courses/7/", "a->b", "2*3", "languages/c#", "$erase"] {
            assert!(!resembles_prefix(subject), "{subject}");
        }
    }

    #[test]
    fn warnings_are_limited_and_return_later() {
        let warnings = PrefixConditionWarningLimiter::default();
        assert!(warnings.admit(MonotonicTime(0), "a/"));
        assert!(!warnings.admit(MonotonicTime(1), "a/"));
        let named = (0..100).filter(|number| warnings.admit(MonotonicTime(1), &format!("{number}/")));
        assert_eq!(named.count(), SUBJECTS_MAX - 1);
        assert!(warnings.admit(MonotonicTime(0) + INTERVAL, "a/"));
    }
}
