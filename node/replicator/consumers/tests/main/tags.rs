//! Consumers with tags.

use raftlog_consumer_model::calls::ConsumerRejection;
use raftlog_proto::v1::LeaseAction::{Ack, Nack};
use raftlog_proto::v1::consumer_start::At;
use raftlog_proto::v1::{ConsumerOrder, ConsumerSettings};

use crate::rig::{ConsumerFixture, defaults, filtered, format_leases, outcome, tagged};
use crate::subject::progress;

const LOG: &str = "a+x a+x+y b -+z - a+z b+y $schedule/a#n+z a+w+x+y";

#[test]
fn a_consumer_gets_what_matches_both_its_filter_and_its_tags() {
    for (settings, pending, expected) in [
        (defaults(), 4, "a:2,6,9 :4"),
        (filtered(&["a", "b"], &["$schedule/"]), 3, "a:2,6,9"),
        (
            ConsumerSettings {
                order: ConsumerOrder::Log.into(),
                ..defaults()
            },
            4,
            ":2,4,6,9",
        ),
    ] {
        let tags = tagged(&["y,x", "z"]).tags;
        let mut fixture = ConsumerFixture::with(LOG, ConsumerSettings { tags, ..settings });
        assert_eq!(fixture.progress().1, pending);
        assert_eq!(format_leases(&fixture.pull_all(9, 9)), expected);
        // The next leader reads the open queues again.
        fixture.wait(crate::rig::SECOND);
        fixture.fail_over();
        assert_eq!(fixture.progress().1, pending);
        assert_eq!(format_leases(&fixture.pull_all(9, 9)), expected);
    }
}

#[test]
fn retries_redeliveries_resets_and_the_progress_of_a_subject_keep_to_the_tags() {
    let mut fixture = ConsumerFixture::with("a a+x a b a+x a", tagged(&["x"]));
    assert_eq!(progress(&mut fixture, "a"), "c Behind 2");
    assert_eq!(progress(&mut fixture, "b"), "c Done 0");
    let lease = fixture.lease(9, "a:2,5");
    fixture.end(&lease, Nack);
    assert_eq!(fixture.affected(fixture.drop_request(&[2])), 1);
    let lease = fixture.lease(9, "a:5");
    fixture.end(&lease, Ack);
    assert_eq!(progress(&mut fixture, "a"), "c Done 0");
    assert_eq!(fixture.affected(fixture.redeliver_request("a", 3)), 1);
    fixture.lease(9, "a:5");
    fixture.call(fixture.reset_request(At::First(true))).unwrap();
    fixture.fail_over();
    fixture.lease(9, "a:2,5");
}

#[test]
fn tags_are_fixed_and_a_declaration_that_omits_them_keeps_them() {
    let mut fixture = ConsumerFixture::with("", tagged(&["z", "y,x"]));
    for settings in [defaults(), tagged(&["x,y", "z", "z"])] {
        let consumer = fixture.declare(settings).unwrap().consumer.unwrap();
        assert_eq!(consumer.settings.unwrap().tags, tagged(&["x,y", "z"]).tags);
    }
    let differs = Err(ConsumerRejection::TagsMismatch("c".into()));
    for other in [&["z"][..], &[]] {
        assert_eq!(fixture.call(fixture.update_request(tagged(other))), differs);
    }
    fixture.call(fixture.delete_request()).unwrap();
    fixture.declare(defaults()).unwrap();
    assert_eq!(fixture.stored().unwrap().settings.tags, None);
    assert_eq!(fixture.call(fixture.update_request(tagged(&["z"]))), differs);
}

#[test]
fn invalid_tags_create_no_consumer() {
    let long: Vec<_> = (0..64).map(|n| format!("{n:0128},{n:x>127}")).collect();
    let mut long: Vec<_> = long.iter().map(String::as_str).collect();
    let mut fixture = ConsumerFixture::with("", tagged(&long));
    let longer = format!("{},a", long[0]);
    long[0] = &longer;
    fixture.name = "d".into();
    for tags in [&[""][..], &["a,"], &["a"; 65], &long] {
        assert_eq!(outcome(fixture.declare(tagged(tags))), "INVALID_REQUEST");
    }
    assert_eq!(fixture.stored(), None);
}
