//! A consumer that gives no new leases.

use raftlog_proto::v1::LeaseAction::{Ack, Extend};
use raftlog_proto::v1::consumer_start::At;

use crate::rig::{ConsumerFixture, defaults, format_leases, leases_of};

#[test]
fn running_leases_finish_and_a_waiting_pull_is_served_by_the_resume() {
    let mut fixture = ConsumerFixture::with("a a b", defaults());
    let lease = fixture.lease(1, "a:1");
    fixture.call(fixture.pause_request()).unwrap();
    let pull = fixture.send(fixture.pull_request(9, 9, 60_000));
    assert!(fixture.end(&lease, Extend) && fixture.end(&lease, Ack));
    let status = fixture.status();
    assert_eq!(
        (status.paused, status.pending, status.pending_unparked),
        (true, Some(2), Some(0))
    );
    assert!(fixture.responses.is_empty());
    fixture.call(fixture.resume_request()).unwrap();
    assert_eq!(
        format_leases(&leases_of(fixture.responses.remove(&pull).unwrap())),
        "a:2 b:3"
    );
}

#[test]
fn no_declaration_reset_or_failover_resumes() {
    let mut fixture = ConsumerFixture::with("a", defaults());
    fixture.call(fixture.pause_request()).unwrap();
    fixture.call(fixture.update_request(defaults())).unwrap();
    fixture.call(fixture.reset_request(At::First(true))).unwrap();
    fixture.fail_over();
    assert_eq!(fixture.pull(1, 1), []);
    fixture.call(fixture.resume_request()).unwrap();
    fixture.fail_over();
    fixture.lease(1, "a:1");
}
