//! A raise of the feature level that a leader has yet to append.

use raftlog_time::MonotonicTime;

/// A leader's plan to raise the level to the highest that all members support.
#[derive(Debug, Clone, Copy)]
pub(super) struct PlannedRaise {
    pub(super) cause: RaiseCause,
    /// The round in which all members have to confirm their support; `None` while one of them blocks the raise.
    pub(super) round: Option<u64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RaiseCause {
    /// The cluster is new, so there is no upgrade that anyone could want to undo. Until this time, the leader waits for all members and
    /// their replicators, so that its first clients find them.
    Founding { waits_until: MonotonicTime },
    /// A command has asked for the raise.
    Command,
}

impl PlannedRaise {
    /// Whether the cluster is new, and no longer waits for the members and replicators that are late.
    pub(super) fn is_overdue(self, now: MonotonicTime) -> bool {
        matches!(self.cause, RaiseCause::Founding { waits_until } if now >= waits_until)
    }
}
