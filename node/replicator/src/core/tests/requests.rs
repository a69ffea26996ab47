//! Requests of clients: committed operations, and read indexes for linearizable reads.

use raftlog_history::ReplicatorLogConfig;
use raftlog_model::ids::OperationIndex;

use super::rig::{NODE, ReplicatorFixture, log};
use crate::core::{
    NodeStreamRejection, OperationFetchId, ReadIndexError, ReadIndexId, ReplicatorCoreConfig,
    ReplicatorCoreEffect, ReplicatorCoreEvent, ReplicatorStartAction, ReplicatorStreamId, ToReplicator,
};

fn fetched(fixture: &mut ReplicatorFixture, from: u64, to: u64, bytes_max: usize) -> Vec<u64> {
    fixture.take_other_effects();
    fixture.handle(ReplicatorCoreEvent::Fetch {
        id: OperationFetchId(7),
        from: OperationIndex(from),
        to: OperationIndex(to),
        bytes_max,
    });
    while fixture.disk_step() {}
    match &fixture.take_other_effects()[..] {
        [
            ReplicatorCoreEffect::Fetched {
                id: OperationFetchId(7),
                result: Ok(operations),
                ..
            },
        ] => operations.iter().map(|operation| operation.index.0).collect(),
        other => panic!("{other:?}"),
    }
}

#[test]
fn fetches_return_operations_from_memory_and_disk() {
    for cache_bytes in [0, 1 << 20] {
        let mut fixture = ReplicatorFixture::with(
            ReplicatorCoreConfig {
                log: ReplicatorLogConfig {
                    cache_bytes,
                    segment_bytes: Some(2 << 20),
                    ..ReplicatorLogConfig::new(NODE)
                },
                ..ReplicatorCoreConfig::new(NODE)
            },
            1,
        );
        let stream = fixture.started(ReplicatorStartAction::ResumeFrom(OperationIndex(1)), 0);
        fixture.feed(stream, &log(&[1; 4]));
        fixture.settle();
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
                fetched(&mut fixture, from, to, bytes_max),
                expected,
                "{from}..={to}, cache of {cache_bytes}"
            );
        }
        assert_eq!(fetched(&mut fixture, 1, 4, 1), [1], "at least one operation");
    }
}

#[test]
fn number_of_reads_from_disk_is_limited() {
    let config = ReplicatorCoreConfig {
        log: ReplicatorLogConfig {
            cache_bytes: 0,
            segment_bytes: Some(2 << 20),
            ..ReplicatorLogConfig::new(NODE)
        },
        fetches_max: 2,
        ..ReplicatorCoreConfig::new(NODE)
    };
    let mut fixture = ReplicatorFixture::with(config, 1);
    let stream = fixture.started(ReplicatorStartAction::ResumeFrom(OperationIndex(1)), 0);
    fixture.feed(stream, &log(&[1]));
    fixture.settle();
    fixture.take_other_effects();
    for id in 1..=3 {
        fixture.handle(ReplicatorCoreEvent::Fetch {
            id: OperationFetchId(id),
            from: OperationIndex(1),
            to: OperationIndex(1),
            bytes_max: 1,
        });
    }
    assert!(matches!(
        fixture.take_other_effects()[..],
        [ReplicatorCoreEffect::Fetched {
            id: OperationFetchId(3),
            result: Err(_),
            ..
        }]
    ));
    while fixture.disk_step() {}
    assert_eq!(fixture.take_other_effects().len(), 2);
}

fn responses(fixture: &mut ReplicatorFixture) -> Vec<(u64, Result<u64, ReadIndexError>)> {
    let response = |effect| match effect {
        ReplicatorCoreEffect::ReadIndexReady(ReadIndexId(id), result) => Some((id, result.map(u64::from))),
        _ => None,
    };
    fixture
        .take_other_effects()
        .into_iter()
        .filter_map(response)
        .collect()
}

fn request_read_index(fixture: &mut ReplicatorFixture, id: u64) -> Option<ReplicatorStreamId> {
    fixture.handle(ReplicatorCoreEvent::ReadIndex { id: ReadIndexId(id) });
    fixture.other_effects.iter().find_map(|effect| match effect {
        ReplicatorCoreEffect::RequestReadIndex(stream, ReadIndexId(asked)) if *asked == id => Some(*stream),
        _ => None,
    })
}

#[test]
fn reads_wait_until_their_index_is_committed() {
    let ours = log(&[1; 5]);
    let (mut fixture, stream) = ReplicatorFixture::holding(&ours[..2]);
    for id in 1..=4 {
        assert_eq!(request_read_index(&mut fixture, id), Some(stream));
    }
    for (id, index) in [(1, Some(2)), (2, Some(5)), (3, None), (9, Some(1))] {
        fixture.handle(ReplicatorCoreEvent::Received {
            stream,
            message: ToReplicator::ReadIndexResponse {
                id,
                index: index.map(OperationIndex),
            },
        });
    }
    // A second response is ignored.
    fixture.handle(ReplicatorCoreEvent::Received {
        stream,
        message: ToReplicator::ReadIndexResponse {
            id: 2,
            index: Some(OperationIndex(1)),
        },
    });
    assert_eq!(
        responses(&mut fixture),
        [(1, Ok(2)), (3, Err(ReadIndexError::NoLeader))]
    );
    fixture.feed(stream, &ours[2..4]);
    assert_eq!(responses(&mut fixture), []);
    fixture.feed(stream, &ours[4..5]);
    assert_eq!(responses(&mut fixture), [(2, Ok(5))]);
    // Requests on a closed stream get no response from the node.
    fixture.handle(ReplicatorCoreEvent::NodeClosed { stream });
    assert_eq!(responses(&mut fixture), [(4, Err(ReadIndexError::NoLeader))]);
    assert_eq!(request_read_index(&mut fixture, 5), None);
    assert_eq!(responses(&mut fixture), [(5, Err(ReadIndexError::NoLeader))]);
}

#[test]
fn read_index_from_another_stream_is_ignored() {
    let (mut fixture, old) = ReplicatorFixture::holding(&log(&[1]));
    let new = fixture.started(ReplicatorStartAction::ResumeFrom(OperationIndex(2)), 1);
    request_read_index(&mut fixture, 1);
    fixture.take_other_effects();
    fixture.handle(ReplicatorCoreEvent::Received {
        stream: old,
        message: ToReplicator::ReadIndexResponse {
            id: 1,
            index: Some(OperationIndex(0)),
        },
    });
    assert_eq!(responses(&mut fixture), []);
    fixture.handle(ReplicatorCoreEvent::Received {
        stream: new,
        message: ToReplicator::ReadIndexResponse {
            id: 1,
            index: Some(OperationIndex(0)),
        },
    });
    assert_eq!(responses(&mut fixture), [(1, Ok(0))]);
}

#[test]
fn number_of_waiting_reads_is_limited_and_abandoned_reads_make_room() {
    let config = ReplicatorCoreConfig {
        log: ReplicatorLogConfig {
            segment_bytes: Some(2 << 20),
            ..ReplicatorLogConfig::new(NODE)
        },
        read_indexes_max: 2,
        ..ReplicatorCoreConfig::new(NODE)
    };
    let mut fixture = ReplicatorFixture::with(config, 1);
    fixture.started(ReplicatorStartAction::ResumeFrom(OperationIndex(1)), 0);
    assert!(request_read_index(&mut fixture, 1).is_some() && request_read_index(&mut fixture, 2).is_some());
    assert!(request_read_index(&mut fixture, 3).is_none());
    assert!(matches!(
        responses(&mut fixture)[..],
        [(3, Err(ReadIndexError::Busy(_)))]
    ));
    fixture.handle(ReplicatorCoreEvent::ReadIndexAbandoned { id: ReadIndexId(1) });
    assert!(request_read_index(&mut fixture, 4).is_some());
}

fn queried(
    fixture: &mut ReplicatorFixture,
    stream: ReplicatorStreamId,
    id: u64,
) -> Option<(ReplicatorStreamId, u64, u64)> {
    fixture.take_other_effects();
    let query = "last".into();
    fixture.handle(ReplicatorCoreEvent::Received {
        stream,
        message: ToReplicator::Query { id, query },
    });
    fixture
        .take_other_effects()
        .into_iter()
        .find_map(|effect| match effect {
            ReplicatorCoreEffect::Query {
                stream, id, executed, ..
            } => Some((stream, id, executed.index.0)),
            _ => None,
        })
}

#[test]
fn queries_see_executed_operations() {
    let mut fixture = ReplicatorFixture::new();
    let stream = fixture.started(ReplicatorStartAction::ResumeFrom(OperationIndex(1)), 0);
    assert_eq!(queried(&mut fixture, stream, 1), Some((stream, 1, 0)));
    fixture.feed(stream, &log(&[1; 4]));
    assert_eq!(queried(&mut fixture, stream, 2), Some((stream, 2, 0)));
    fixture.settle();
    assert_eq!(queried(&mut fixture, stream, 3), Some((stream, 3, 4)));
}

#[test]
fn query_before_the_start_of_the_stream_is_refused() {
    let (mut fixture, old) = ReplicatorFixture::holding(&log(&[1; 5]));
    let stream = fixture.opened();
    assert_eq!(queried(&mut fixture, old, 1), None);
    fixture.handle(ReplicatorCoreEvent::Received {
        stream,
        message: ToReplicator::Query {
            id: 2,
            query: "last".into(),
        },
    });
    assert!(
        matches!(&fixture.take_other_effects()[..], [.., ReplicatorCoreEffect::Close(closed, NodeStreamRejection::Protocol { what, .. })]
            if *closed == stream && what.contains("query")),
    );
}
