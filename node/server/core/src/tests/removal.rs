//! Members that were removed from their cluster.

use std::time::Duration;

use raftlog_model::ids::{LogIndex, Term};

use super::follower::{FollowerFixture, others};
use super::node::{TestNode, corrupt_end_of_log};
use crate::{NodeCoreStatus, NodeInput};

#[test]
fn removed_member_reports_it_also_after_a_restart() {
    let mut follower = FollowerFixture::invited();
    follower.configure(follower.all());
    follower.configure(others());
    let is_removed = |status: &NodeCoreStatus| {
        let reason = status.waiting_for.as_deref();
        !status.is_member && reason.is_some_and(|reason| reason.contains("was removed"))
    };
    let status = follower.status();
    assert!(is_removed(&status), "{:?}", status.waiting_for);
    let mut restarted = TestNode::waiting(follower.node.disk);
    restarted.run(Duration::from_mins(1));
    let status = restarted.status();
    assert!(is_removed(&status), "{:?}", status.waiting_for);
    assert_eq!(status.term, Term(1), "it does not campaign");
}

/// The lost entries may have added it again, so that it counts in a majority.
#[test]
fn removed_member_keeps_its_identity_while_the_end_of_its_log_is_in_doubt() {
    let mut follower = FollowerFixture::invited();
    let all = follower.all();
    follower.configure(all.clone());
    follower.configure(others());
    let restarted = TestNode::waiting(follower.node.disk.clone());
    assert_eq!(restarted.node.removed_by(), Some(LogIndex(2)));
    follower.configure(all);
    let mut disk = follower.node.disk;
    corrupt_end_of_log(&mut disk);
    let restarted = TestNode::waiting(disk);
    let raft = restarted.node.raft().unwrap();
    assert!(raft.is_suspect());
    assert_eq!(raft.configuration().version, LogIndex(2));
    assert_eq!(restarted.node.removed_by(), None);
}

#[test]
fn member_removed_while_it_was_down_learns_it_from_a_voter() {
    let mut follower = FollowerFixture::invited();
    let all = follower.all();
    follower.configure(all.clone());
    let report = |follower: &mut FollowerFixture, version| {
        follower.node.handle(NodeInput::Removed { version });
        follower.node.run(Duration::from_millis(100));
        let reason = follower.status().waiting_for;
        reason.is_some_and(|reason| reason.contains("configuration 2"))
    };
    let is_removed_after_restart = |follower: &mut FollowerFixture| {
        follower.node.run(Duration::from_millis(100));
        let restarted = TestNode::waiting(follower.node.disk.clone());
        restarted.node.removed_by().is_some()
    };
    assert!(
        !report(&mut follower, LogIndex(1)),
        "the voter's configuration is not newer"
    );
    assert!(!is_removed_after_restart(&mut follower));
    assert!(report(&mut follower, LogIndex(2)));
    assert!(is_removed_after_restart(&mut follower));
    follower.configure(all);
    assert_eq!(follower.status().waiting_for, None, "it was added again");
    assert!(!is_removed_after_restart(&mut follower));
}
