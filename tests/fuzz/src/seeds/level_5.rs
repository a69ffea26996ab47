//! The seeds with chunks of history, with named workers, and with the leases, waits and updates that they leave in the table of consumers.

use raftlog_archive::object::ArchivePosition;
use raftlog_archive::segment;
use raftlog_consumer_model::calls::Request;
use raftlog_model::table::ReplicatedKvTableDelta;
use raftlog_proto::v1::consumers_control::Event;
use raftlog_proto::v1::{self, LeaseAction};
use raftlog_replicate_log::erasure::make_tombstone;

use super::level_3::archived;
use super::level_4::{acknowledge, call, control, next_checkpoint, operations, single_values, start};
use crate::archive::CLUSTER;
use crate::consumers::{self, NAME};
use crate::{FuzzInputChunk, history, input};

/// Long enough for a wait to be stored.
const MINUTE_MILLISECONDS: u64 = 60_000;

/// Target, name, input.
pub(super) fn seeds() -> Vec<(&'static str, &'static str, Vec<u8>)> {
    vec![
        ("archive", "compressed-segment", compressed_segment()),
        ("archive", "segment-with-hole", segment_with_hole()),
        ("consumers", "handed-over", handed_over()),
        ("consumers", "inherited", inherited()),
        ("history", "hole", history::seed_with_hole()),
        ("history", "short", history::seed(b"paid")),
        ("history", "compressed", history::seed(&b"paid".repeat(100))),
    ]
}

/// A segment with a tombstone is always compressed.
fn compressed_segment() -> Vec<u8> {
    let has_attributes = true;
    let mut operations = archived(has_attributes);
    let first = &mut operations[0];
    make_tombstone(&mut first.data, first.attributes.as_mut());
    first.is_erased = true;
    segment::encode_compressed(CLUSTER, ArchivePosition::at(0), &operations).expect("there are operations")
}

/// The first two operations have expired.
fn segment_with_hole() -> Vec<u8> {
    let has_attributes = true;
    let mut operations = archived(has_attributes).split_off(1);
    let mut hole = raftlog_replicate_log::LogOperation::from(operations[0].clone());
    hole.expire();
    let cutoffs = [("jobs/", hole.index)].into_iter().collect();
    operations[0].data = hole.data;
    operations[0].attributes = hole.attributes;
    operations[0].expired_operations = 2;
    segment::encode_with_cutoffs(CLUSTER, ArchivePosition::at(0), &operations, &cutoffs)
        .expect("the cutoffs cover the hole")
}

fn begin(epoch: u64) -> [FuzzInputChunk; 2] {
    [control(Event::LogTimeMicros(1)), control(Event::Begin(epoch))]
}

fn filter(prefixes: &[&str]) -> v1::ConsumerFilter {
    v1::ConsumerFilter {
        subjects: Vec::new(),
        prefixes: prefixes.iter().map(ToString::to_string).collect(),
    }
}

fn declare(worker: &str, prefixes: &[&str]) -> FuzzInputChunk {
    let settings = v1::ConsumerSettings {
        filter: Some(filter(prefixes)),
        start: start(),
        backoff_min_milliseconds: Some(MINUTE_MILLISECONDS),
        attempt_timeout_milliseconds: Some(MINUTE_MILLISECONDS),
        ..Default::default()
    };
    call(Request::Declare(v1::DeclareConsumerRequest {
        guarded_name: String::new(),
        name: NAME.into(),
        settings: Some(settings),
        update: true,
        worker: worker.into(),
    }))
}

/// The second of two workers has fewer prefixes. It finishes `s/1`, fails at `s/2`, and still has `s/3` at the leadership transfer.
fn handed_over() -> Vec<u8> {
    let pull = call(Request::Pull(v1::PullRequest {
        name: NAME.into(),
        leases: 4,
        max_operations: 2,
        worker: "new".into(),
        filter: Some(filter(&["s/"])),
        number: 2,
        last_answered: 1,
        ..Default::default()
    }));
    input(
        &[
            &operations()[..],
            &begin(1),
            &[declare("old", &["s/", "t/"])],
            &next_checkpoint(),
            &[pull, acknowledge(&[LeaseAction::Ack, LeaseAction::Nack])],
            &[declare("new", &["s/"])],
            &next_checkpoint(),
            &[control(Event::Handover(true))],
            &next_checkpoint(),
        ]
        .concat(),
    )
}

/// The next leader gets that table. The owner ends the lease by force, drops the operation that waits, and narrows the filter.
fn inherited() -> Vec<u8> {
    let table = ReplicatedKvTableDelta(consumers::run(&handed_over()).to_changes().collect());
    let calls = [
        Request::Queues(v1::ListQueuesRequest {
            name: NAME.into(),
            failing: true,
            ..Default::default()
        }),
        Request::Retry(v1::RetryQueuesRequest {
            name: NAME.into(),
            subjects: vec!["s/3".into()],
            all: false,
            force: true,
        }),
        Request::Drop(v1::DropOperationsRequest {
            name: NAME.into(),
            indexes: vec![2],
            force: true,
        }),
    ];
    input(
        &[
            &operations()[..],
            &single_values(table),
            &begin(2),
            &calls.map(call),
            &next_checkpoint(),
            &[declare("", &["s/"])],
            &next_checkpoint(),
            &next_checkpoint(),
        ]
        .concat(),
    )
}

/// Checks that the seeds are valid. A rejected seed would not get the fuzzer past the decoder.
#[cfg(test)]
mod tests {
    use raftlog_consumer_model::stored;

    use super::*;

    #[test]
    fn the_compressed_segments_are_valid() {
        assert!(crate::archive::decoded(&compressed_segment().into()));
        assert!(crate::archive::decoded(&segment_with_hole().into()));
    }

    /// The numbers of leases, waits and updates that an input leaves.
    fn counts(input: &[u8]) -> [usize; 3] {
        let stored = stored::decode(&consumers::run(input))
            .unwrap()
            .remove(NAME)
            .unwrap();
        let waits = stored.rows.values().filter(|row| row.wait.is_some()).count();
        [stored.leases.len(), waits, usize::from(stored.update.is_some())]
    }

    #[test]
    fn core_stores_and_loads_the_values_of_workers() {
        assert_eq!(counts(&handed_over()), [1, 1, 1]);
        assert_eq!(counts(&inherited()), [0, 0, 0]);
    }
}
