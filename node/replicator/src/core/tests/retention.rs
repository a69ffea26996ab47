//! How much of the log is kept for clients that watch.

use std::time::Duration;

use raftlog_history::{FetchError, LogConfig, Retention};
use raftlog_raft::ids::OperationIndex;

use super::rig::{NODE, Rig, follows, log};
use super::snapshots::{fetch, filled, long_log};
use crate::core::{Config, Event, OperationPosition, ReplicatorStartAction, ToReplicator};

/// Number of operations that fit into a segment.
const PER_SEGMENT: u64 = 34;
const AGE: Duration = Duration::from_secs(32);

fn config(retention: Retention) -> Config {
    Config {
        log: LogConfig {
            cache_bytes: 64 << 10,
            retention,
            segment_bytes: Some(2 << 20),
            ..LogConfig::new(NODE)
        },
        ..Config::new(NODE)
    }
}

fn tick(rig: &mut Rig, unix_millis: u64) {
    rig.handle(Event::Tick { unix_millis });
    rig.settle();
}

fn dropped(rig: &Rig) -> u64 {
    rig.core.status().compacted_through.0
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
        ("the node needs it", Some(0), mib(0), 20, (0, 0)),
        ("the node needs some of it", Some(0), mib(0), 100, (67, 100)),
    ] {
        let retention = Retention {
            operations,
            bytes,
            age: None,
        };
        let (mut rig, stream) = filled(config(retention), &ours);
        rig.handle(Event::Received {
            stream,
            message: ToReplicator::SnapshotKept {
                index: OperationIndex(kept),
            },
        });
        rig.settle();
        let through = dropped(&rig);
        assert!(
            (least..=most).contains(&through),
            "{name}: dropped through {through}"
        );
        assert!(!rig.core.status().history_cut_short, "{name}");
        let first = OperationIndex(through + 1);
        if through > 0 {
            assert_eq!(
                fetch(&mut rig, through),
                Err(FetchError::Compacted { first }),
                "{name}"
            );
        }
        let at = usize::try_from(through).unwrap();
        assert_eq!(fetch(&mut rig, first.0), Ok(vec![ours[at].clone()]), "{name}");
        rig.restart_after_power_failure();
        assert_eq!(dropped(&rig), through, "{name}");
        let before = at
            .checked_sub(1)
            .map_or(OperationPosition::default(), |at| ours[at].position());
        assert_eq!(rig.core.status().before_first, before, "{name}");
    }
}

#[test]
fn volume_size_limits_the_log() {
    // 36 MB on a volume of 64 MiB.
    for (retention, is_cut_short) in [
        (
            Retention {
                operations: Some(u64::MAX),
                ..Retention::default()
            },
            true,
        ),
        (
            Retention {
                bytes: Some(u64::MAX),
                ..Retention::default()
            },
            true,
        ),
        (
            Retention {
                age: Some(AGE),
                ..Retention::default()
            },
            true,
        ),
        (
            Retention {
                bytes: Some(8 << 20),
                ..Retention::default()
            },
            false,
        ),
    ] {
        let mut rig = Rig::with(config(retention), 1);
        let stream = rig.started(ReplicatorStartAction::ResumeFrom(OperationIndex(1)), 0);
        let mut previous = OperationPosition::default();
        let mut most = 0;
        for _ in 0..600 {
            let operation = follows(previous, 1, vec![7; 60_000]);
            previous = operation.position();
            rig.feed(stream, &[operation], previous.index.0);
            rig.settle();
            let index = previous.index;
            rig.handle(Event::Received {
                stream,
                message: ToReplicator::SnapshotKept { index },
            });
            rig.settle();
            most = most.max(rig.disk.used_bytes());
        }
        let status = rig.core.status();
        assert_eq!(status.history_room_bytes, 16 << 20);
        assert_eq!(status.history_cut_short, is_cut_short, "{retention:?}");
        // The kept log, the segments that are being written and prepared, a segment that is only partly beyond the
        // limit, and two that will be reused.
        let least = if is_cut_short { 16 << 20 } else { 8 << 20 };
        assert!(status.wal_bytes >= least, "{retention:?}: {status:?}");
        assert!(most <= (16 << 20) + 5 * (2 << 20), "{retention:?}: {most} bytes");
    }
}

#[test]
fn log_without_limits_is_kept_up_to_a_quarter_of_the_volume_unless_others_need_the_space() {
    // 21 MB on a volume of 64 MiB.
    let ours = long_log(350);
    let (mut rig, stream) = filled(config(Retention::default()), &ours);
    rig.handle(Event::Received {
        stream,
        message: ToReplicator::SnapshotKept {
            index: OperationIndex::MAX,
        },
    });
    rig.settle();
    let kept = |rig: &Rig| 350 - dropped(rig);
    let quarter = (16 << 20) / 60_000;
    assert!(
        (quarter..quarter + 2 * PER_SEGMENT).contains(&kept(&rig)),
        "{}",
        kept(&rig)
    );
    assert!(!rig.core.status().history_cut_short);
    // An eighth should be free: 8 MiB.
    let mut before = kept(&rig);
    rig.handle(Event::FreeSpace { bytes: 8 << 20 });
    rig.settle();
    assert_eq!(kept(&rig), before);
    for _ in 0..3 {
        rig.handle(Event::FreeSpace { bytes: 4 << 20 });
        rig.settle();
        let now = kept(&rig);
        let gone = before - now;
        assert!(
            (PER_SEGMENT..=3 * PER_SEGMENT).contains(&gone),
            "{gone} of {before}"
        );
        before = now;
    }
    assert!(rig.core.status().history_cut_short);
}

#[test]
fn old_operations_are_dropped_without_new_operations() {
    let ours = long_log(150);
    let retention = Retention {
        age: Some(AGE),
        ..Retention::default()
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
        let (mut rig, stream) = filled(config(retention), &ours[..80]);
        rig.handle(Event::Received {
            stream,
            message: ToReplicator::SnapshotKept {
                index: OperationIndex::MAX,
            },
        });
        tick(&mut rig, 10_000);
        for operation in &ours[80..] {
            rig.feed(stream, std::slice::from_ref(operation), operation.index.0);
            rig.settle();
        }
        tick(&mut rig, 20_000);
        if let Some(power_failure) = restart {
            rig.restart(power_failure);
            let stream = rig.started(ReplicatorStartAction::ResumeFrom(OperationIndex(151)), 150);
            rig.handle(Event::Received {
                stream,
                message: ToReplicator::SnapshotKept {
                    index: OperationIndex::MAX,
                },
            });
        }
        for (clock, is_aged) in clocks.into_iter().zip([false, false, true]) {
            tick(&mut rig, clock);
            let through = dropped(&rig);
            assert_eq!(through > 0, is_aged, "{name}, at {clock}: {through}");
            assert!(through <= 80, "{name}, at {clock}: {through}");
        }
        assert!(dropped(&rig) > 80 - PER_SEGMENT, "{name}");
        tick(&mut rig, 99_000);
        assert!(dropped(&rig) > 100, "{name}");
        let through = dropped(&rig);
        rig.restart_after_power_failure();
        assert_eq!(dropped(&rig), through, "{name}");
    }
}

#[test]
fn new_age_limit_starts_with_the_current_log() {
    let ours = long_log(150);
    let retention = Retention {
        age: Some(AGE),
        ..Retention::default()
    };
    // Without ages, like the directory of an earlier release.
    let limit = Retention {
        operations: Some(1_000),
        ..Retention::default()
    };
    let (mut rig, _) = filled(config(limit), &ours);
    tick(&mut rig, 5_000);
    rig.config.log.retention = retention;
    for (clock, is_dropped) in [(100_000, false), (131_999, false), (132_000, true)] {
        if clock == 100_000 {
            rig.restart_after_power_failure();
            let stream = rig.started(ReplicatorStartAction::ResumeFrom(OperationIndex(151)), 150);
            rig.handle(Event::Received {
                stream,
                message: ToReplicator::SnapshotKept {
                    index: OperationIndex::MAX,
                },
            });
        }
        tick(&mut rig, clock);
        assert_eq!(dropped(&rig) > 0, is_dropped, "{clock}");
    }
}

#[test]
fn ticks_without_commits_write_nothing() {
    let retention = Retention {
        age: Some(AGE),
        ..Retention::default()
    };
    let (mut rig, _) = filled(config(retention), &log(&[1, 1, 1]));
    tick(&mut rig, 10_000);
    for second in 11..200 {
        rig.handle(Event::Tick {
            unix_millis: second * 1_000,
        });
        assert!(!rig.wake && rig.disk_queue.is_empty(), "{second}");
    }
}
