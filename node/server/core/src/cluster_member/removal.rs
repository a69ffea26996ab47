//! Records that a voter has reported this member's removal from the cluster.
//!
//! Only the version on disk counts, because the next start acts on it. It is cleared once a later configuration that lists the member is
//! committed and on disk: the member was added again.

use raftlog_model::ids::LogIndex;
use raftlog_time::MonotonicTime;

use crate::store::FULL_DISK_RETRY_INTERVAL;

/// The version that stands for no removal. It is that of the first configuration, which cannot have removed anyone.
pub(crate) const NOT_REMOVED: LogIndex = LogIndex(0);

/// Versions of committed configurations that do not list this member, or [`NOT_REMOVED`].
#[derive(Debug, Default)]
pub(crate) struct MemberRemovalState {
    /// The latest version that a voter has reported.
    reported: LogIndex,
    /// The version on disk.
    stored: LogIndex,
    /// The version that is being written to disk.
    storing: Option<LogIndex>,
    retry_at: MonotonicTime,
}

/// Versions of configurations in the member's own log.
#[derive(Debug, Clone, Copy)]
pub(super) struct MembershipVersionsInLog {
    /// The latest configuration.
    pub(super) latest: LogIndex,
    /// The latest configuration that lists the member, is committed and on disk; 0 for none.
    pub(super) member_since: LogIndex,
}

impl MemberRemovalState {
    /// `stored` is the version on disk.
    pub(crate) fn new(stored: Option<LogIndex>) -> Self {
        Self {
            stored: stored.unwrap_or_default(),
            ..Self::default()
        }
    }

    /// Whether there is nothing to store or to clear.
    pub(super) fn is_empty(&self) -> bool {
        self.reported == NOT_REMOVED && self.stored == NOT_REMOVED
    }

    /// A voter has reported a removal.
    pub(super) fn report(&mut self, version: LogIndex) {
        self.reported = self.reported.max(version);
    }

    /// The version on disk, unless the log has a later configuration.
    ///
    /// A member becomes a voter only after it has received the configuration that lists it. So a member that has no configuration later
    /// than the configuration that removed it does not count in any majority.
    pub(super) fn version(&self, latest: LogIndex) -> Option<LogIndex> {
        Some(self.stored).filter(|version| *version > latest)
    }

    /// The version to write to disk now, if it has to change.
    pub(super) fn next(&mut self, now: MonotonicTime, logged: MembershipVersionsInLog) -> Option<LogIndex> {
        let if_later = |version: LogIndex, than| if version > than { version } else { NOT_REMOVED };
        let wanted = if_later(self.reported, logged.latest).max(if_later(self.stored, logged.member_since));
        if wanted == self.stored || self.storing.is_some() || now < self.retry_at {
            return None;
        }
        self.storing = Some(wanted);
        self.storing
    }

    /// The write has completed.
    pub(super) fn written(&mut self) {
        if let Some(version) = self.storing.take() {
            self.stored = version;
        }
    }

    /// The write has failed, because the disk is full.
    pub(super) fn write_failed(&mut self, now: MonotonicTime) {
        self.storing = None;
        self.retry_at = now + FULL_DISK_RETRY_INTERVAL;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: MonotonicTime = MonotonicTime(5_000_000);

    fn logged(latest: LogIndex, member_since: LogIndex) -> MembershipVersionsInLog {
        MembershipVersionsInLog { latest, member_since }
    }

    #[test]
    fn reported_removal_counts_once_it_is_on_disk() {
        let mut removal = MemberRemovalState::new(None);
        assert_eq!(removal.next(NOW, logged(LogIndex(3), LogIndex(3))), None);
        removal.report(LogIndex(2));
        assert_eq!(
            removal.next(NOW, logged(LogIndex(3), LogIndex(3))),
            None,
            "the voter's configuration is older"
        );
        removal.report(LogIndex(7));
        assert_eq!(
            removal.next(NOW, logged(LogIndex(3), LogIndex(3))),
            Some(LogIndex(7))
        );
        assert_eq!(removal.version(LogIndex(3)), None);
        assert_eq!(
            removal.next(NOW, logged(LogIndex(3), LogIndex(3))),
            None,
            "the write has not completed"
        );
        removal.written();
        assert_eq!(removal.version(LogIndex(3)), Some(LogIndex(7)));
        assert_eq!(removal.next(NOW, logged(LogIndex(3), LogIndex(3))), None);
    }

    #[test]
    fn write_to_a_full_disk_is_retried_later() {
        let mut removal = MemberRemovalState::new(None);
        removal.report(LogIndex(7));
        assert!(removal.next(NOW, logged(LogIndex(3), LogIndex(3))).is_some());
        removal.write_failed(NOW);
        assert_eq!(removal.version(LogIndex(3)), None);
        assert_eq!(removal.next(NOW, logged(LogIndex(3), LogIndex(3))), None);
        assert_eq!(
            removal.next(NOW + FULL_DISK_RETRY_INTERVAL, logged(LogIndex(3), LogIndex(3))),
            Some(LogIndex(7))
        );
    }

    #[test]
    fn removal_is_cleared_once_the_member_was_added_again() {
        let mut removal = MemberRemovalState::new(Some(LogIndex(7)));
        assert_eq!(
            removal.version(LogIndex(9)),
            None,
            "the log has a later configuration"
        );
        assert_eq!(
            removal.next(NOW, logged(LogIndex(9), LogIndex(3))),
            None,
            "that configuration may still be truncated"
        );
        assert_eq!(
            removal.version(LogIndex(3)),
            Some(LogIndex(7)),
            "it was truncated"
        );
        assert_eq!(
            removal.next(NOW, logged(LogIndex(9), LogIndex(9))),
            Some(LogIndex(0))
        );
        removal.written();
        assert_eq!(removal.version(LogIndex(3)), None);
        removal.report(LogIndex(7));
        assert_eq!(
            removal.next(NOW, logged(LogIndex(9), LogIndex(9))),
            None,
            "the voter's configuration is older"
        );
    }
}
