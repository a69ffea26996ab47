//! A consumer that gives no new leases.

use raftlog_proto::v1::LeaseAction::{Ack, Extend};
use raftlog_proto::v1::consumer_start::At;

use crate::rig::{Rig, defaults, leases_of, outcome, shown};

#[test]
fn running_leases_finish_and_a_waiting_pull_is_served_by_the_resume() {
    let mut rig = Rig::with("a a b", defaults());
    let lease = rig.lease(1, "a:1");
    rig.ask(rig.pausing()).unwrap();
    let pull = rig.send(rig.pulling(9, 9, 60_000));
    assert!(rig.end(&lease, Extend) && rig.end(&lease, Ack));
    let status = rig.status();
    assert_eq!(
        (status.paused, status.pending, status.pending_unparked),
        (true, Some(2), Some(0))
    );
    assert!(rig.answers.is_empty());
    rig.ask(rig.resuming()).unwrap();
    assert_eq!(shown(&leases_of(rig.answers.remove(&pull).unwrap())), "a:2 b:3");
}

#[test]
fn no_declaration_reset_or_failover_resumes() {
    let mut rig = Rig::with("a", defaults());
    rig.ask(rig.pausing()).unwrap();
    rig.ask(rig.updating(defaults())).unwrap();
    rig.ask(rig.resetting(At::First(true))).unwrap();
    rig.fail_over();
    assert_eq!(rig.pull(1, 1), []);
    rig.ask(rig.resuming()).unwrap();
    rig.fail_over();
    rig.lease(1, "a:1");
}

#[test]
fn a_pause_needs_level_5() {
    let mut rig = Rig::with("a", defaults());
    rig.log_time_offset = None;
    rig.fail_over();
    assert_eq!(outcome(rig.ask(rig.pausing())), "FEATURE_UNAVAILABLE");
    rig.lease(1, "a:1");
}
