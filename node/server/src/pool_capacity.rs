//! Every member stores the open queues of consumers, so the default size of their pool has to suit the smallest process. A replicator
//! reports the size that it can afford to its node, and a follower to its leader. The leader passes the lowest on with each call about consumers.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use raftlog_model::ids::MemberId;

/// Clones share the reports.
#[derive(Clone)]
pub(crate) struct QueuePoolCapacity {
    of_node: u32,
    reports: Arc<Mutex<PoolCapacityReports>>,
}

#[derive(Default)]
struct PoolCapacityReports {
    replicator: Option<u32>,
    followers: BTreeMap<MemberId, u32>,
}

impl QueuePoolCapacity {
    pub(crate) fn new(of_node: u32) -> Self {
        Self {
            of_node,
            reports: Arc::default(),
        }
    }

    pub(crate) fn replicator_reported(&self, size: Option<u32>) {
        self.reports().replicator = size;
    }

    /// Also forgets the members that have left.
    pub(crate) fn follower_reported(
        &self,
        follower: MemberId,
        size: u32,
        is_member: impl Fn(MemberId) -> bool,
    ) {
        let mut reports = self.reports();
        if reports.followers.insert(follower, size).is_none() {
            reports.followers.retain(|id, _| is_member(*id));
        }
    }

    /// The size that this node and its replicator can afford.
    pub(crate) fn of_member(&self) -> u32 {
        self.of_node.min(self.reports().replicator.unwrap_or(u32::MAX))
    }

    /// The size that all members can afford. A member that is down counts with its last report.
    pub(crate) fn of_cluster(&self, is_member: impl Fn(MemberId) -> bool) -> u32 {
        let own = self.of_member();
        let reports = self.reports();
        let followers = reports.followers.iter().filter(|(id, _)| is_member(**id));
        followers.map(|(_, size)| *size).fold(own, u32::min)
    }

    fn reports(&self) -> MutexGuard<'_, PoolCapacityReports> {
        self.reports.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn smallest_process_of_the_present_members_limits_the_pool() {
        let follower = MemberId::new(2).unwrap();
        let capacity = QueuePoolCapacity::new(300);
        capacity.replicator_reported(Some(400));
        assert_eq!(capacity.of_cluster(|_| true), 300);
        capacity.replicator_reported(Some(200));
        capacity.follower_reported(follower, 100, |_| true);
        assert_eq!((capacity.of_member(), capacity.of_cluster(|_| true)), (200, 100));
        assert_eq!(capacity.of_cluster(|id| id != follower), 200);
        capacity.follower_reported(follower, 150, |_| true);
        assert_eq!(capacity.of_cluster(|_| true), 150);
    }
}
