//! How much of the log a cap keeps.

use std::time::Duration;

use raftlog_history::{OperationFetchError, ReplicatorLogConfig};
use raftlog_model::ids::OperationIndex;
use raftlog_replicate_log::RetentionCap;

use super::rig::{NODE, ReplicatorFixture, follows, log};
use super::snapshots::{fetch, filled, long_log, noise};
use crate::core::{
    OperationPosition, ReplicatorCoreConfig, ReplicatorCoreEvent, ReplicatorStartAction, ToReplicator,
};

/// Number of operations that fit into a segment.
const PER_SEGMENT: u64 = 34;
const AGE: Duration = Duration::from_secs(32);

fn config(retention: RetentionCap) -> ReplicatorCoreConfig {
    ReplicatorCoreConfig {
        log: ReplicatorLogConfig {
            cache_bytes: 64 << 10,
            cap: Some(retention),
            segment_bytes: Some(2 << 20),
            ..ReplicatorLogConfig::new(NODE)
        },
        ..ReplicatorCoreConfig::new(NODE)
    }
}

fn tick(fixture: &mut ReplicatorFixture, unix_millis: u64) {
    fixture.handle(ReplicatorCoreEvent::Tick { unix_millis });
    fixture.settle();
}

fn dropped(fixture: &ReplicatorFixture) -> u64 {
    fixture.core.status().compacted_through.0
}

#[test]
fn log_is_dropped_beyond_any_limit_unless_it_is_needed() {
    let ours = long_log(150);
    let mib = |mib: u64| Some(mib << 20);
    for (name, operations, bytes, kept, (least, most)) in [
        ("operations", Some(60), None, u64::MAX, (57, 90)),
        ("none of them", Some(0), None, u64::MAX, (100, 149)),
        ("more than there are", Some(150), None, u64::MAX, (0, 0)),
        ("bytes", None, mib(5), u64::MAX, (33, 66)),
        ("more than there are", None, mib(12), u64::MAX, (0, 0)),
        (
            "both, of which bytes are beyond",
            Some(140),
            mib(5),
            u64::MAX,
            (33, 66),
        ),
        (
            "both, of which operations are",
            Some(60),
            mib(12),
            u64::MAX,
            (57, 90),
        ),
        ("the node needs it", Some(0), mib(0), 10, (0, 0)),
        ("the node needs some of it", Some(0), mib(0), 100, (67, 100)),
    ] {
        let retention = RetentionCap {
            operations,
            bytes,
            age: None,
        };
        let (mut fixture, stream) = filled(config(retention), &ours);
        fixture.handle(ReplicatorCoreEvent::Received {
            stream,
            message: ToReplicator::SnapshotKept {
                index: OperationIndex(kept),
            },
        });
        fixture.settle();
        let through = dropped(&fixture);
        assert!(
            (least..=most).contains(&through),
            "{name}: dropped through {through}"
        );
        assert!(!fixture.core.status().history_cut_short, "{name}");
        let first = OperationIndex(through + 1);
        if through > 0 {
            assert_eq!(
                fetch(&mut fixture, through),
                Err(OperationFetchError::Compacted { first }),
                "{name}"
            );
        }
        let at = usize::try_from(through).unwrap();
        assert_eq!(fetch(&mut fixture, first.0), Ok(vec![ours[at].clone()]), "{name}");
        fixture.restart_after_power_failure();
        assert_eq!(dropped(&fixture), through, "{name}");
        let before = at
            .checked_sub(1)
            .map_or(OperationPosition::default(), |at| ours[at].position());
        assert_eq!(fixture.core.status().before_first, before, "{name}");
    }
}

#[test]
fn volume_size_limits_the_log() {
    // 36 MB on a volume of 64 MiB.
    for (retention, is_cut_short) in [
        (
            RetentionCap {
                operations: Some(u64::MAX),
                ..RetentionCap::default()
            },
            true,
        ),
        (
            RetentionCap {
                bytes: Some(u64::MAX),
                ..RetentionCap::default()
            },
            true,
        ),
        (
            RetentionCap {
                age: Some(AGE),
                ..RetentionCap::default()
            },
            true,
        ),
        (
            RetentionCap {
                bytes: Some(8 << 20),
                ..RetentionCap::default()
            },
            false,
        ),
    ] {
        let mut fixture = ReplicatorFixture::with(config(retention), 1);
        let stream = fixture.started(ReplicatorStartAction::ResumeFrom(OperationIndex(1)), 0);
        let mut previous = OperationPosition::default();
        let mut most = 0;
        for _ in 0..600 {
            let operation = follows(previous, 1, noise());
            previous = operation.position();
            fixture.feed(stream, &[operation]);
            fixture.settle();
            let index = previous.index;
            fixture.handle(ReplicatorCoreEvent::Received {
                stream,
                message: ToReplicator::SnapshotKept { index },
            });
            fixture.settle();
            most = most.max(fixture.disk.used_bytes());
        }
        let status = fixture.core.status();
        assert_eq!(status.history_room_bytes, 16 << 20);
        assert_eq!(status.history_cut_short, is_cut_short, "{retention:?}");
        // The kept log, the segments that are being written and prepared, a segment that is only partly beyond the
        // limit, and two that will be reused.
        let least = if is_cut_short { 16 << 20 } else { 8 << 20 };
        assert!(
            status.wal_bytes + status.chunk_bytes >= least,
            "{retention:?}: {status:?}"
        );
        assert!(most <= (16 << 20) + 5 * (2 << 20), "{retention:?}: {most} bytes");
    }
}

#[test]
fn cap_without_limits_keeps_up_to_a_quarter_of_the_volume_unless_others_need_the_space() {
    // 21 MB on a volume of 64 MiB.
    let ours = long_log(350);
    let (mut fixture, stream) = filled(config(RetentionCap::default()), &ours);
    fixture.handle(ReplicatorCoreEvent::Received {
        stream,
        message: ToReplicator::SnapshotKept {
            index: OperationIndex::MAX,
        },
    });
    fixture.settle();
    let kept = |fixture: &ReplicatorFixture| 350 - dropped(fixture);
    let quarter = (16 << 20) / 60_000;
    assert!(
        (quarter..quarter + 2 * PER_SEGMENT).contains(&kept(&fixture)),
        "{}",
        kept(&fixture)
    );
    assert!(!fixture.core.status().history_cut_short);
    // An eighth should be free: 8 MiB.
    let mut before = kept(&fixture);
    fixture.handle(ReplicatorCoreEvent::FreeSpace { bytes: 8 << 20 });
    fixture.settle();
    assert_eq!(kept(&fixture), before);
    for _ in 0..3 {
        fixture.handle(ReplicatorCoreEvent::FreeSpace { bytes: 4 << 20 });
        fixture.settle();
        let now = kept(&fixture);
        let gone = before - now;
        assert!(
            (PER_SEGMENT..=3 * PER_SEGMENT).contains(&gone),
            "{gone} of {before}"
        );
        before = now;
    }
    assert!(fixture.core.status().history_cut_short);
}

#[test]
fn old_operations_are_dropped_without_new_operations() {
    let ours = long_log(150);
    let retention = RetentionCap {
        age: Some(AGE),
        ..RetentionCap::default()
    };
    for (name, restart, clocks) in [
        ("it runs on", None, [11_000, 41_999, 42_000]),
        ("it is started again", Some(false), [11_000, 41_999, 42_000]),
        ("after a power failure", Some(true), [11_000, 41_999, 42_000]),
        (
            "with a clock that was set back",
            Some(true),
            [3_000, 41_999, 42_000],
        ),
    ] {
        let (mut fixture, stream) = filled(config(retention), &ours[..80]);
        fixture.handle(ReplicatorCoreEvent::Received {
            stream,
            message: ToReplicator::SnapshotKept {
                index: OperationIndex::MAX,
            },
        });
        tick(&mut fixture, 10_000);
        for operation in &ours[80..] {
            fixture.feed(stream, std::slice::from_ref(operation));
            fixture.settle();
        }
        tick(&mut fixture, 20_000);
        if let Some(power_failure) = restart {
            fixture.restart(power_failure);
            let stream = fixture.started(ReplicatorStartAction::ResumeFrom(OperationIndex(151)), 150);
            fixture.handle(ReplicatorCoreEvent::Received {
                stream,
                message: ToReplicator::SnapshotKept {
                    index: OperationIndex::MAX,
                },
            });
        }
        for (clock, is_aged) in clocks.into_iter().zip([false, false, true]) {
            tick(&mut fixture, clock);
            let through = dropped(&fixture);
            assert_eq!(through > 0, is_aged, "{name}, at {clock}: {through}");
            assert!(through <= 80, "{name}, at {clock}: {through}");
        }
        assert!(dropped(&fixture) > 80 - PER_SEGMENT, "{name}");
        tick(&mut fixture, 99_000);
        assert!(dropped(&fixture) > 100, "{name}");
        let through = dropped(&fixture);
        fixture.restart_after_power_failure();
        assert_eq!(dropped(&fixture), through, "{name}");
    }
}

#[test]
fn new_age_limit_starts_with_the_current_log() {
    let ours = long_log(150);
    let retention = RetentionCap {
        age: Some(AGE),
        ..RetentionCap::default()
    };
    // Without ages, like the directory of an earlier release.
    let limit = RetentionCap {
        operations: Some(1_000),
        ..RetentionCap::default()
    };
    let (mut fixture, _) = filled(config(limit), &ours);
    tick(&mut fixture, 5_000);
    fixture.config.log.cap = Some(retention);
    for (clock, is_dropped) in [(100_000, false), (131_999, false), (132_000, true)] {
        if clock == 100_000 {
            fixture.restart_after_power_failure();
            let stream = fixture.started(ReplicatorStartAction::ResumeFrom(OperationIndex(151)), 150);
            fixture.handle(ReplicatorCoreEvent::Received {
                stream,
                message: ToReplicator::SnapshotKept {
                    index: OperationIndex::MAX,
                },
            });
        }
        tick(&mut fixture, clock);
        assert_eq!(dropped(&fixture) > 0, is_dropped, "{clock}");
    }
}

#[test]
fn ticks_without_commits_write_nothing() {
    let retention = RetentionCap {
        age: Some(AGE),
        ..RetentionCap::default()
    };
    let (mut fixture, _) = filled(config(retention), &log(&[1, 1, 1]));
    tick(&mut fixture, 10_000);
    for second in 11..200 {
        fixture.handle(ReplicatorCoreEvent::Tick {
            unix_millis: second * 1_000,
        });
        assert!(!fixture.wake && fixture.disk_queue.is_empty(), "{second}");
    }
}
