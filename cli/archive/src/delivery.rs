//! The records of how far the executor `http` or `exec` had delivered the operations. Restored operations count as executed, so a restore
//! has to say which of them may never have reached their destination.
//!
//! A record is only a name. A delivered operation stays delivered, so the newest record counts for every target, and an outdated record
//! only causes repeats.

use raftlog_proto::ReportedExecutorKind;
use raftlog_proto::v1::NodeStatus;

/// The content of each record.
pub(crate) const TEXT: &str = "The name of this object is the executor's last executed operation, its first parked operation, and its kind.\n";

/// An executor that delivers operations to something outside the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum DeliveryExecutorKind {
    /// It calls a URL.
    Http,
    /// It runs a command.
    Exec,
}

impl DeliveryExecutorKind {
    /// The executor with this name in `--executor`; `None` for the other executors.
    pub fn of(kind: &str) -> Option<Self> {
        [Self::Http, Self::Exec]
            .into_iter()
            .find(|executor| executor.kind() == kind)
    }

    /// Its name in `--executor`.
    pub fn kind(self) -> &'static str {
        match self {
            Self::Http => ReportedExecutorKind::Http.name(),
            Self::Exec => ReportedExecutorKind::Exec.name(),
        }
    }
}

/// The progress of such an executor at one moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ExecutorProgressRecord {
    /// Each operation up to this index is delivered or parked, or was discarded on purpose.
    pub executed: u64,
    /// The first parked operation; 0 if there is none.
    pub first_parked: u64,
    /// The executor.
    pub executor: DeliveryExecutorKind,
}

impl ExecutorProgressRecord {
    /// The progress of a cluster by the statuses of its nodes; `None` if none has a connected replicator with such an executor.
    ///
    /// If only the leader executes, the others merely learn of its progress later, so the furthest counts. Otherwise each replicator may
    /// have a destination of its own, so the slowest counts.
    pub(crate) fn of(statuses: &[NodeStatus]) -> Option<Self> {
        let all = statuses.iter().filter_map(|status| {
            let replicator = status.replicator.as_ref().filter(|it| it.connected)?;
            let executor = replicator.executor.as_ref()?;
            // A node gets the status of the executor before the executed index, so that index passes no operation that is not listed.
            let progress = Self {
                executed: replicator.executed_index,
                first_parked: executor.parking.as_ref().map_or(0, |parking| parking.first_index),
                executor: DeliveryExecutorKind::of(&executor.kind)?,
            };
            Some((progress, executor.on_leader))
        });
        let progresses = all.clone().map(|(progress, _)| progress);
        if all.clone().all(|(_, is_on_leader)| is_on_leader) {
            progresses.max_by_key(Self::sort_key)
        } else {
            progresses.min_by_key(Self::first_undelivered)
        }
    }

    /// The first operation that may still have to be delivered.
    pub fn first_undelivered(&self) -> u64 {
        match self.first_parked {
            0 => self.executed.saturating_add(1),
            parked => parked.min(self.executed.saturating_add(1)),
        }
    }

    /// A key for sorting, which is higher for a later progress.
    pub(crate) fn sort_key(&self) -> (u64, u64) {
        (self.executed, self.first_undelivered())
    }
}

/// The delivery state of the operations up to a target, as an archive shows it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ArchivedDeliveryState {
    /// None of them still had to be delivered.
    Complete,
    /// The operations from this index on may not have been delivered.
    Before(u64),
    /// The archive has no record, as after an archiver of an earlier version.
    Unknown,
}

/// The delivery up to `target`, by the `newest` record; `None` if the cluster has no such executor. `snapshot_index` and
/// `snapshot_executor` describe the snapshot nearest to the target. The executor may have changed since that snapshot.
pub(crate) fn at(
    newest: Option<ExecutorProgressRecord>,
    target: u64,
    snapshot_index: u64,
    snapshot_executor: &str,
) -> Option<(DeliveryExecutorKind, ArchivedDeliveryState)> {
    let in_snapshot = DeliveryExecutorKind::of(snapshot_executor);
    let record = newest.filter(|record| in_snapshot.is_some() || record.executed >= snapshot_index);
    match record {
        None => Some((in_snapshot?, ArchivedDeliveryState::Unknown)),
        Some(record) if record.first_undelivered() > target => {
            Some((record.executor, ArchivedDeliveryState::Complete))
        }
        Some(record) => Some((
            record.executor,
            ArchivedDeliveryState::Before(record.first_undelivered()),
        )),
    }
}

#[cfg(test)]
mod tests {
    use raftlog_proto::v1::{ExecutorStatus, ParkingStatus, ReplicatorStatus};

    use super::*;

    #[test]
    fn the_slowest_replicator_counts_unless_only_the_leader_executes() {
        for (kind, on_leader, expected) in [
            ("http", true, Some(7)),
            ("exec", false, Some(4)),
            ("log", false, None),
        ] {
            let status = |(connected, executed_index, first_index)| NodeStatus {
                replicator: Some(ReplicatorStatus {
                    connected,
                    executed_index,
                    executor: Some(ExecutorStatus {
                        kind: kind.to_owned(),
                        on_leader,
                        parking: Some(ParkingStatus {
                            first_index,
                            ..ParkingStatus::default()
                        }),
                        ..ExecutorStatus::default()
                    }),
                    ..ReplicatorStatus::default()
                }),
                ..NodeStatus::default()
            };
            let statuses = [
                (true, 5, 0),
                (true, 9, 7),
                (true, 8, 4),
                (false, 20, 0),
                (false, 0, 0),
            ]
            .map(status);
            let first = ExecutorProgressRecord::of(&statuses).map(|progress| progress.first_undelivered());
            assert_eq!(first, expected, "{kind}");
        }
    }
}
