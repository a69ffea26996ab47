use std::time::Duration;

use super::fixture::*;
use crate::{ClusterHealth, RaftStatusView, WriteAvailability, member::MemberSpaceShortage};

#[test]
fn a_full_log_stops_writes_only_if_the_leader_says_so() {
    for (lacks_room, expected) in [
        (true, WriteAvailability::NoSpace(Some(MemberSpaceShortage::Log))),
        (false, WriteAvailability::Available),
    ] {
        let leader = changed(1, |status| {
            status.lacks_room = lacks_room;
            status.progress = vec![contact(4, 20), contact(5, 20)];
        });
        let nodes = with([leader, changed(2, |status| status.log_full = true)]);
        assert_eq!(ClusterHealth::new(&nodes).writes(), expected);
    }
}

#[test]
fn only_voters_of_the_configuration_count() {
    // Node 6 has not heard that it was removed.
    let nodes = [with([3, 4, 5].map(unreachable)), vec![healthy(6)]].concat();
    assert_eq!(ClusterHealth::new(&nodes).writes(), WriteAvailability::NoMajority);
}

#[test]
fn a_voter_that_knows_no_leader_works_while_the_leader_has_contact() {
    for (milliseconds, working) in [(20, 5), (5_001, 4)] {
        let leader = changed(1, |status| status.progress = vec![contact(5, milliseconds)]);
        assert_eq!(
            ClusterHealth::new(&with([leader, leaderless(5)])).working_voters(),
            working
        );
    }
}

#[test]
fn a_disputed_leader_serves_clients_and_is_asked_for_no_change() {
    let nodes = with([leaderless_with(5, |status| status.term = 9)]);
    assert!(ClusterHealth::new(&nodes).is_available());
    let statuses: Vec<_> = (1..).zip(nodes.iter().flat_map(|node| &node.status)).collect();
    assert!(
        RaftStatusView::new(&statuses, Duration::from_secs(3))
            .leader
            .is_none()
    );
}
