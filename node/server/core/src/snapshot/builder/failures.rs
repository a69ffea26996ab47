//! Counts the attempts at a snapshot that have failed since the last success.

use crate::api::SnapshotFailure;

#[derive(Debug, Default)]
pub(super) struct SnapshotFailureTracker {
    current: Option<SnapshotFailure>,
    was_interrupted: bool,
}

impl SnapshotFailureTracker {
    pub(super) fn current(&self) -> Option<&SnapshotFailure> {
        self.current.as_ref()
    }

    pub(super) fn failed(&mut self, why: &str) {
        let attempts = self.current.as_ref().map_or(0, |failure| failure.attempts);
        self.current = Some(SnapshotFailure {
            message: why.to_owned(),
            attempts: attempts.saturating_add(1),
        });
    }

    /// The attempt ended for a reason that does not show that another would fail, such as a restart of the replicator. It counts only if
    /// that happens again before a snapshot succeeds.
    pub(super) fn interrupted(&mut self, why: &str) {
        if self.was_interrupted {
            self.failed(why);
        }
        self.was_interrupted = true;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn single_interruption_is_no_failure() {
        let mut failures = SnapshotFailureTracker::default();
        let attempts = |failures: &SnapshotFailureTracker| failures.current().map(|failure| failure.attempts);
        failures.interrupted("the replicator disconnected");
        assert_eq!(attempts(&failures), None);
        failures.interrupted("the replicator disconnected");
        assert_eq!(attempts(&failures), Some(1));
        failures.failed("the disk is full");
        assert_eq!(attempts(&failures), Some(2));
    }
}
