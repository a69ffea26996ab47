//! The network between pods: partitions and broken connections.
//!
//! Two nodes share a connection, which breaks when either process ends. Messages in transit are then lost, and no message is
//! delivered until both nodes have noticed. Within a connection messages may be lost, duplicated and reordered, which is worse
//! than TCP.

use std::collections::BTreeMap;

use raftlog_model::ids::NodeNumber;
use raftlog_time::MonotonicTime;

/// The connection between two nodes.
#[derive(Debug, Clone, Copy, Default)]
struct SimConnection {
    /// Number of earlier connections.
    epoch: u64,
    /// No message is sent before this time.
    down_until: MonotonicTime,
}

#[derive(Debug, Default)]
pub(crate) struct SimNetwork {
    /// Number of partitions that block messages from the first to the second node.
    cut: BTreeMap<(NodeNumber, NodeNumber), u32>,
    links: BTreeMap<(NodeNumber, NodeNumber), SimConnection>,
}

fn pair(one: NodeNumber, other: NodeNumber) -> (NodeNumber, NodeNumber) {
    (one.min(other), one.max(other))
}

impl SimNetwork {
    pub(crate) fn cut(&mut self, directions: &[(NodeNumber, NodeNumber)]) {
        for &direction in directions {
            *self.cut.entry(direction).or_default() += 1;
        }
    }

    pub(crate) fn heal(&mut self, directions: &[(NodeNumber, NodeNumber)]) {
        for direction in directions {
            if let Some(cuts) = self.cut.get_mut(direction) {
                *cuts = cuts.saturating_sub(1);
            }
        }
    }

    pub(crate) fn is_cut(&self, from: NodeNumber, to: NodeNumber) -> bool {
        self.cut.get(&(from, to)).is_some_and(|cuts| *cuts > 0)
    }

    /// Removes all partitions and keeps the connections.
    pub(crate) fn healed(self) -> Self {
        Self {
            cut: BTreeMap::new(),
            ..self
        }
    }

    /// Breaks a connection. Both nodes notice by `known_at`.
    pub(crate) fn break_link(&mut self, one: NodeNumber, other: NodeNumber, known_at: MonotonicTime) {
        let link = self.links.entry(pair(one, other)).or_default();
        link.epoch += 1;
        link.down_until = link.down_until.max(known_at);
    }

    /// The current connection; `None` while it is broken.
    pub(crate) fn epoch(&self, from: NodeNumber, to: NodeNumber, now: MonotonicTime) -> Option<u64> {
        let link = self.links.get(&pair(from, to)).copied().unwrap_or_default();
        (now >= link.down_until).then_some(link.epoch)
    }

    /// Whether messages on that connection are still delivered.
    pub(crate) fn is_current(&self, from: NodeNumber, to: NodeNumber, epoch: u64) -> bool {
        self.links.get(&pair(from, to)).map_or(0, |link| link.epoch) == epoch
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partitions_are_counted_per_direction() {
        let mut network = SimNetwork::default();
        network.cut(&[(1, 2), (1, 3)]);
        network.cut(&[(1, 2)]);
        network.heal(&[(1, 2), (1, 3)]);
        assert!(network.is_cut(1, 2) && !network.is_cut(2, 1) && !network.is_cut(1, 3));
    }

    #[test]
    fn messages_in_transit_are_lost_with_the_connection() {
        let mut network = SimNetwork::default();
        let epoch = network.epoch(1, 2, MonotonicTime(5)).unwrap();
        network.break_link(2, 1, MonotonicTime(9));
        assert_eq!(network.epoch(1, 2, MonotonicTime(8)), None);
        assert!(!network.is_current(1, 2, epoch));
        let next = network.epoch(2, 1, MonotonicTime(9)).unwrap();
        assert!(network.is_current(2, 1, next));
    }
}
