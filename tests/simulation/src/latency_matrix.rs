//! Network latency between nodes.

use std::time::Duration;

use raftlog_model::ids::NodeNumber;

/// Round-trip times between all nodes, and the latency of their disks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LatencyMatrix {
    /// Indexed by the numbers of the sender and the receiver, minus 1.
    round_trips: Vec<Vec<Duration>>,
    sync: Duration,
}

impl LatencyMatrix {
    /// `round_trips` is a square matrix with a row for each node.
    ///
    /// # Panics
    /// If the matrix is not square.
    pub fn new(round_trips: Vec<Vec<Duration>>, sync: Duration) -> Self {
        assert!(
            round_trips.iter().all(|row| row.len() == round_trips.len()),
            "the matrix of round-trip times must be square"
        );
        Self { round_trips, sync }
    }

    /// Latency of a message.
    pub fn one_way(&self, from: NodeNumber, to: NodeNumber) -> Duration {
        self.round_trip(from, to) / 2
    }

    /// Latency of a disk operation.
    pub fn sync(&self) -> Duration {
        self.sync
    }

    /// The lowest possible commit latency of a leader: a round trip to the nearest majority, including an fsync. The leader's own
    /// fsync runs concurrently.
    pub fn best(&self, leader: NodeNumber) -> Duration {
        self.majority(leader) + self.sync
    }

    /// The round-trip time to the nearest majority: the median of the times to all nodes, including 0 for the leader itself.
    pub fn majority(&self, leader: NodeNumber) -> Duration {
        let nodes = 1..=NodeNumber::try_from(self.round_trips.len()).unwrap_or(0);
        let mut all: Vec<Duration> = nodes.map(|node| self.round_trip(leader, node)).collect();
        all.sort_unstable();
        all.get(all.len() / 2).copied().unwrap_or_default()
    }

    fn round_trip(&self, from: NodeNumber, to: NodeNumber) -> Duration {
        let position = |node: NodeNumber| usize::try_from(node.saturating_sub(1)).unwrap_or(usize::MAX);
        let row = self.round_trips.get(position(from));
        row.and_then(|row| row.get(position(to)))
            .copied()
            .unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lowest_latency_is_the_median_round_trip_and_a_sync() {
        let milliseconds = |row: &[u64]| row.iter().map(|&each| Duration::from_millis(each)).collect();
        let rows = [
            [0, 10, 20, 30, 40],
            [10, 0, 5, 7, 9],
            [20, 5, 0, 1, 1],
            [30, 7, 1, 0, 1],
            [40, 9, 1, 1, 0],
        ];
        let round_trips = rows.iter().map(|row| milliseconds(row)).collect();
        let distances = LatencyMatrix::new(round_trips, Duration::from_millis(2));
        let best: Vec<u128> = (1..=5).map(|node| distances.best(node).as_millis()).collect();
        assert_eq!(best, [22, 9, 3, 3, 3]);
        assert_eq!(distances.one_way(1, 4), Duration::from_millis(15));
    }
}
