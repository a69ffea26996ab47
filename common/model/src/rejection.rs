//! The reasons that a leader gives its replicator.

/// Why a leader has not appended an entry on behalf of its replicator.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AppendRejection {
    /// The member does not lead, has paused, or lacks space. The same entry may be appended later.
    Blocked,
    /// The log has not reached the due time, or not committed the operations that the entry names.
    Early,
    /// A later operation has made the entry needless.
    Superseded,
    /// The precondition of the entry no longer holds, or the leader cannot tell. The proposer has to look at the log again.
    Outdated,
}
