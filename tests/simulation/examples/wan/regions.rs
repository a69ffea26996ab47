//! Round-trip times between the regions of a public cloud, as published by its operator.
//!
//! The values are averages from 10 January to 8 February 2026 between regions of IBM Cloud VPC, in milliseconds, from
//! <https://github.com/ibm-cloud-docs/vpc>, `_include-segments/network-latency.md`, table "8 Feb 2026, Inter-region latency".
//! The values for the two directions differ by a few hundredths; the first value in the table is used for both.

use std::time::Duration;

use raftlog_model::ids::NodeNumber;

use simulation::LatencyMatrix;

/// The regions of the nodes, by node number. A cluster of three uses the first three.
pub(crate) const REGIONS: [&str; 7] = [
    "Washington DC",
    "Frankfurt",
    "Tokyo",
    "London",
    "Dallas",
    "Sydney",
    "Sao Paulo",
];

/// From each region to all later regions.
const ROUND_TRIPS: [&[u64]; 7] = [
    &[86, 139, 76, 32, 214, 128],
    &[239, 13, 123, 251, 200],
    &[247, 143, 115, 284],
    &[112, 260, 192],
    &[183, 143],
    &[324],
    &[],
];

/// The latencies of a cluster in the first regions.
pub(crate) fn latency_matrix(members: NodeNumber, sync: Duration) -> LatencyMatrix {
    let members = usize::try_from(members).map_or(REGIONS.len(), |members| members.min(REGIONS.len()));
    let row = |from| (0..members).map(|to| round_trip(from, to)).collect();
    LatencyMatrix::new((0..members).map(row).collect(), sync)
}

fn round_trip(one: usize, other: usize) -> Duration {
    let first = one.min(other);
    let second = one.max(other);
    let row = ROUND_TRIPS.get(first).copied().unwrap_or_default();
    let time = second.checked_sub(first + 1).and_then(|at| row.get(at));
    Duration::from_millis(time.copied().unwrap_or_default())
}

/// The region of a node.
pub(crate) fn name(node: NodeNumber) -> &'static str {
    let position = usize::try_from(node).ok().and_then(|node| node.checked_sub(1));
    position
        .and_then(|position| REGIONS.get(position))
        .copied()
        .unwrap_or("unknown")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_pairs_of_regions_have_a_round_trip_time() {
        for one in 0..REGIONS.len() {
            for other in 0..REGIONS.len() {
                let there = round_trip(one, other);
                assert_eq!(there, round_trip(other, one));
                assert_eq!(there.is_zero(), one == other, "{one} to {other}");
            }
        }
        assert_eq!(round_trip(2, 3), Duration::from_millis(247), "Tokyo to London");
        let five = latency_matrix(5, Duration::from_millis(1));
        assert_eq!(
            five.majority(1),
            Duration::from_millis(76),
            "Dallas and London are nearest"
        );
    }
}
