//! When a change of the parked set is durable: saved here, and committed if only the leader's replicator executes.

use raftlog_raft::ids::OperationIndex;

/// How far the changes of a turn have come.
#[derive(Debug, Clone, Copy)]
pub(super) struct Durability {
    /// This many changes are saved.
    pub(super) saved: u64,
    /// The report of this version has them.
    pub(super) version: u64,
    pub(super) durable: Durable,
}

/// How far the reports of a turn are durable in the cluster.
#[derive(Debug, Clone, Copy)]
pub(super) enum Durable {
    /// Every replicator executes for itself.
    Locally,
    /// The report of this version is committed.
    Version(u64),
    /// The set is not replicated, so a skip is durable only once the mark has passed it.
    Mark(OperationIndex),
}

/// Waits until some changes are durable.
#[derive(Debug)]
pub(super) struct Wait {
    changes: u64,
    /// The last operation that they skip; 0 if they skip none.
    skips: OperationIndex,
    /// The version of the report that has them, once they are saved.
    version: Option<u64>,
}

impl Wait {
    /// For the first `changes` of the set.
    pub(super) fn new(changes: u64, skips: OperationIndex) -> Self {
        Self {
            changes,
            skips,
            version: None,
        }
    }

    /// Call this after every save, so that it waits for no later report than necessary.
    pub(super) fn is_over(&mut self, now: Durability) -> bool {
        if self.changes > now.saved {
            return false;
        }
        let version = *self.version.get_or_insert(now.version);
        match now.durable {
            Durable::Locally => true,
            Durable::Version(confirmed) => version <= confirmed,
            Durable::Mark(mark) => self.skips <= mark,
        }
    }
}
