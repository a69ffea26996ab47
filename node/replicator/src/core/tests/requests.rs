//! Requests of clients: committed operations, and read indexes for linearizable reads.

use raftlog_history::LogConfig;
use raftlog_raft::ids::OperationIndex;

use super::rig::{NODE, Rig, log};
use crate::core::{
    Config, Effect, Event, FetchId, ReadIndexError, ReadIndexId, Refusal, ReplicatorStartAction,
    ReplicatorStreamId, ToReplicator,
};

fn fetched(rig: &mut Rig, from: u64, to: u64, bytes_max: usize) -> Vec<u64> {
    rig.take_others();
    rig.handle(Event::Fetch {
        id: FetchId(7),
        from: OperationIndex(from),
        to: OperationIndex(to),
        bytes_max,
    });
    while rig.disk_step() {}
    match &rig.take_others()[..] {
        [
            Effect::Fetched {
                id: FetchId(7),
                result: Ok(operations),
                ..
            },
        ] => operations.iter().map(|operation| operation.index.0).collect(),
        other => panic!("{other:?}"),
    }
}

#[test]
fn fetches_return_only_committed_operations_from_memory_and_disk() {
    for cache_bytes in [0, 1 << 20] {
        let mut rig = Rig::with(
            Config {
                log: LogConfig {
                    cache_bytes,
                    segment_bytes: Some(2 << 20),
                    ..LogConfig::new(NODE)
                },
                ..Config::new(NODE)
            },
            1,
        );
        let stream = rig.started(ReplicatorStartAction::ResumeFrom(OperationIndex(1)), 0);
        rig.feed(stream, &log(&[1; 6]), 4);
        rig.settle();
        for (from, to, bytes_max, expected) in [
            (1, 4, 1 << 20, vec![1, 2, 3, 4]),
            (2, 3, 1 << 20, vec![2, 3]),
            (3, u64::MAX, 1 << 20, vec![3, 4]),
            (4, 4, 0, vec![4]),
            (5, 9, 1 << 20, vec![]),
            (0, 9, 1 << 20, vec![]),
            (3, 2, 1 << 20, vec![]),
        ] {
            assert_eq!(
                fetched(&mut rig, from, to, bytes_max),
                expected,
                "{from}..={to}, cache of {cache_bytes}"
            );
        }
        assert_eq!(fetched(&mut rig, 1, 4, 1), [1], "at least one operation");
    }
}

#[test]
fn number_of_reads_from_disk_is_limited() {
    let config = Config {
        log: LogConfig {
            cache_bytes: 0,
            segment_bytes: Some(2 << 20),
            ..LogConfig::new(NODE)
        },
        fetches_max: 2,
        ..Config::new(NODE)
    };
    let mut rig = Rig::with(config, 1);
    let stream = rig.started(ReplicatorStartAction::ResumeFrom(OperationIndex(1)), 0);
    rig.feed(stream, &log(&[1]), 1);
    rig.settle();
    rig.take_others();
    for id in 1..=3 {
        rig.handle(Event::Fetch {
            id: FetchId(id),
            from: OperationIndex(1),
            to: OperationIndex(1),
            bytes_max: 1,
        });
    }
    assert!(matches!(
        rig.take_others()[..],
        [Effect::Fetched {
            id: FetchId(3),
            result: Err(_),
            ..
        }]
    ));
    while rig.disk_step() {}
    assert_eq!(rig.take_others().len(), 2);
}

fn answers(rig: &mut Rig) -> Vec<(u64, Result<u64, ReadIndexError>)> {
    let answer = |effect| match effect {
        Effect::ReadIndexReady(ReadIndexId(id), result) => Some((id, result.map(u64::from))),
        _ => None,
    };
    rig.take_others().into_iter().filter_map(answer).collect()
}

fn asked(rig: &mut Rig, id: u64) -> Option<ReplicatorStreamId> {
    rig.handle(Event::ReadIndex { id: ReadIndexId(id) });
    rig.others.iter().find_map(|effect| match effect {
        Effect::AskReadIndex(stream, ReadIndexId(asked)) if *asked == id => Some(*stream),
        _ => None,
    })
}

#[test]
fn reads_wait_until_their_index_is_committed() {
    let ours = log(&[1; 5]);
    let (mut rig, stream) = Rig::holding(&ours[..2], 2);
    for id in 1..=4 {
        assert_eq!(asked(&mut rig, id), Some(stream));
    }
    for (id, index) in [(1, Some(2)), (2, Some(5)), (3, None), (9, Some(1))] {
        rig.handle(Event::Received {
            stream,
            message: ToReplicator::ReadIndexResponse {
                id,
                index: index.map(OperationIndex),
            },
        });
    }
    // A second answer is ignored.
    rig.handle(Event::Received {
        stream,
        message: ToReplicator::ReadIndexResponse {
            id: 2,
            index: Some(OperationIndex(1)),
        },
    });
    assert_eq!(
        answers(&mut rig),
        [(1, Ok(2)), (3, Err(ReadIndexError::NoLeader))]
    );
    rig.feed(stream, &ours[2..], 4);
    assert_eq!(answers(&mut rig), []);
    rig.feed(stream, &[], 5);
    assert_eq!(answers(&mut rig), [(2, Ok(5))]);
    // Requests on a closed stream get no answer from the node.
    rig.handle(Event::NodeClosed { stream });
    assert_eq!(answers(&mut rig), [(4, Err(ReadIndexError::NoLeader))]);
    assert_eq!(asked(&mut rig, 5), None);
    assert_eq!(answers(&mut rig), [(5, Err(ReadIndexError::NoLeader))]);
}

#[test]
fn read_index_from_another_stream_is_ignored() {
    let (mut rig, old) = Rig::holding(&log(&[1]), 1);
    let new = rig.started(ReplicatorStartAction::ResumeFrom(OperationIndex(2)), 1);
    asked(&mut rig, 1);
    rig.take_others();
    rig.handle(Event::Received {
        stream: old,
        message: ToReplicator::ReadIndexResponse {
            id: 1,
            index: Some(OperationIndex(0)),
        },
    });
    assert_eq!(answers(&mut rig), []);
    rig.handle(Event::Received {
        stream: new,
        message: ToReplicator::ReadIndexResponse {
            id: 1,
            index: Some(OperationIndex(0)),
        },
    });
    assert_eq!(answers(&mut rig), [(1, Ok(0))]);
}

#[test]
fn number_of_waiting_reads_is_limited_and_abandoned_reads_make_room() {
    let config = Config {
        log: LogConfig {
            segment_bytes: Some(2 << 20),
            ..LogConfig::new(NODE)
        },
        read_indexes_max: 2,
        ..Config::new(NODE)
    };
    let mut rig = Rig::with(config, 1);
    rig.started(ReplicatorStartAction::ResumeFrom(OperationIndex(1)), 0);
    assert!(asked(&mut rig, 1).is_some() && asked(&mut rig, 2).is_some());
    assert!(asked(&mut rig, 3).is_none());
    assert!(matches!(
        answers(&mut rig)[..],
        [(3, Err(ReadIndexError::Busy(_)))]
    ));
    rig.handle(Event::ReadIndexAbandoned { id: ReadIndexId(1) });
    assert!(asked(&mut rig, 4).is_some());
}

fn queried(rig: &mut Rig, stream: ReplicatorStreamId, id: u64) -> Option<(ReplicatorStreamId, u64, u64)> {
    rig.take_others();
    let query = "last".into();
    rig.handle(Event::Received {
        stream,
        message: ToReplicator::Query { id, query },
    });
    rig.take_others().into_iter().find_map(|effect| match effect {
        Effect::Query {
            stream, id, executed, ..
        } => Some((stream, id, executed.index.0)),
        _ => None,
    })
}

#[test]
fn queries_see_executed_operations() {
    let mut rig = Rig::new();
    let stream = rig.started(ReplicatorStartAction::ResumeFrom(OperationIndex(1)), 0);
    assert_eq!(queried(&mut rig, stream, 1), Some((stream, 1, 0)));
    rig.feed(stream, &log(&[1; 5]), 4);
    assert_eq!(queried(&mut rig, stream, 2), Some((stream, 2, 0)));
    rig.settle();
    assert_eq!(queried(&mut rig, stream, 3), Some((stream, 3, 4)));
}

#[test]
fn query_before_the_start_of_the_stream_is_refused() {
    let (mut rig, old) = Rig::holding(&log(&[1; 5]), 5);
    let stream = rig.opened();
    assert_eq!(queried(&mut rig, old, 1), None);
    rig.handle(Event::Received {
        stream,
        message: ToReplicator::Query {
            id: 2,
            query: "last".into(),
        },
    });
    assert!(
        matches!(&rig.take_others()[..], [.., Effect::Close(closed, Refusal::Protocol { what, .. })]
            if *closed == stream && what.contains("query")),
    );
}
