//! Members that start with a corrupt log.

use std::time::Duration;

use raftlog_application::entry::Payload;
use raftlog_model::ids::LogIndex;

use super::follower::FollowerFixture;
use super::node::corrupt_end_of_log;

#[test]
fn repaired_member_is_not_suspect_after_its_next_start() {
    let mut follower = FollowerFixture::bootstrapped();
    follower.append(Payload::Noop, LogIndex(1));
    follower.node.run(Duration::from_millis(100));
    let mut disk = follower.node.disk.clone();
    corrupt_end_of_log(&mut disk);
    follower.restart(disk);
    assert!(follower.status().waiting_for.is_some());
    follower.resend_first();
    assert_eq!(follower.status().waiting_for, None);
    follower.restart(follower.node.disk.clone());
    assert_eq!(follower.status().waiting_for, None);
}
