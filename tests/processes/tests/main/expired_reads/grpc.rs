//! Tokens, times, loads and holes.

use processes::api;
use processes::cluster::TestCluster;
use raftlog_proto::error::{expired_through_of, first_index_of, reason_of};
use raftlog_proto::reason;
use raftlog_proto::v1::{ReadManyRequest, ReadRequest, WatchRequest, WatchResponse};
use tonic::{Code, Status};

use super::ExpiredJobsFixture;

/// The first message of a watch.
pub(super) async fn watch(cluster: &TestCluster, mut request: WatchRequest) -> Result<WatchResponse, Status> {
    request.until_current = true;
    let mut stream = api::call(api::operation_log(cluster.address(1)).watch(request)).await?;
    Ok(stream.message().await?.unwrap())
}

pub(super) async fn check(log: &ExpiredJobsFixture) {
    starts_inside_a_hole(log).await;
    loads(log).await;
    let request = WatchRequest {
        from_index: log.orders[0],
        with_holes: true,
        ..Default::default()
    };
    let message = watch(&log.cluster, request).await.unwrap();
    let hole = &message.operations[1];
    assert_eq!((hole.index, hole.expired_operations), (log.cutoff, 3));
    assert!(hole.data.is_empty() && hole.subject.is_empty());
    assert_eq!(message.cutoffs["jobs/"], log.cutoff);
}

async fn starts_inside_a_hole(log: &ExpiredJobsFixture) {
    for start in [
        WatchRequest {
            resume_token: log.inside.resume_token.clone(),
            ..Default::default()
        },
        WatchRequest {
            since_micros: log.inside.time_micros,
            ..Default::default()
        },
    ] {
        let of = |prefix: &str| WatchRequest {
            subject_prefixes: vec![prefix.to_owned()],
            ..start.clone()
        };
        let orders = watch(&log.cluster, of("orders/")).await.unwrap();
        assert_eq!(
            (orders.operations[0].index, orders.expired_through),
            (log.orders[1], 0)
        );
        for request in [of("jobs/"), of("j"), of("jobs/b"), start.clone()] {
            let rejected = watch(&log.cluster, request).await.unwrap_err();
            assert_eq!(expired_through_of(&rejected), Some(log.cutoff));
            assert_eq!(first_index_of(&rejected), None);
        }
    }
    let mut foreign = log.orders_after_wrong_hash();
    foreign.resume_token.replace_range(2..18, "0123456789abcdef");
    let rejected = watch(&log.cluster, foreign).await.unwrap_err();
    assert_eq!(reason_of(&rejected).unwrap(), reason::WRONG_CLUSTER);
}

async fn loads(log: &ExpiredJobsFixture) {
    let reads = [("orders/1", 2), ("jobs/a", 0), ("jobs/a", 2)].map(|(subject, from_index)| ReadRequest {
        subjects: vec![subject.to_owned()],
        from_index,
        ..Default::default()
    });
    let mut client = api::operation_log(log.cluster.address(1));
    let outcomes = api::call(client.read_many(ReadManyRequest { reads: reads.into() }))
        .await
        .unwrap()
        .outcomes;
    for (outcome, expected) in outcomes.iter().zip([(2, 0), (0, log.cutoff)]) {
        let response = outcome.response.as_ref().unwrap();
        assert_eq!((response.operations.len(), response.expired_through), expected);
    }
    assert_eq!(Code::from(outcomes[2].code), Code::OutOfRange);
}
