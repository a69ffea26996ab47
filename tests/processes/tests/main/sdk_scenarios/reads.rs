//! Reads and watches continue by themselves, and never pass off a part of the log as all of it.

use raftlog_proto::v1::NewOperation;
use raftlog_proto::{error, reason};
use serde_json::{Value, json};
use tonic::{Code, Status};

use super::server::MockStreamFault;
use super::{SHORT, SdkScenarioFixture, assert_has};

pub(super) async fn run_scenarios(stage: &SdkScenarioFixture) {
    broken_streams(stage).await;
    expiry_during_a_break(stage).await;
    final_failures(stage).await;
    queries(stage).await;
}

/// Begins a scenario with ten operations, whose subjects are `odd/1` and `even/1` in turn.
fn begin(stage: &SdkScenarioFixture, name: &str, next: &[MockStreamFault], always: Option<MockStreamFault>) {
    let mut state = stage.begin(&format!("{name}: {next:?}, then {always:?}"));
    for subject in ["odd/1", "even/1"].repeat(5) {
        state.push(NewOperation {
            data: "a".into(),
            subject: subject.into(),
            ..Default::default()
        });
    }
    state.streams.next.extend(next.to_vec());
    state.streams.always = always;
}

pub(super) fn indexes(response: &Value) -> Vec<u64> {
    let operations = response["operations"]
        .as_array()
        .unwrap_or_else(|| panic!("{response}"));
    operations
        .iter()
        .map(|it| it["index"].as_u64().unwrap())
        .collect()
}

async fn broken_streams(stage: &SdkScenarioFixture) {
    let fails = |count, code, reason| {
        MockStreamFault::FailAfter(count, error::status(code, reason, "the scenario says so"))
    };
    let breaks = [
        MockStreamFault::FailAfter(1, Status::unavailable("the connection broke")),
        fails(0, Code::ResourceExhausted, reason::BACKPRESSURE),
        fails(1, Code::Unavailable, reason::STOPPING),
        fails(0, Code::Unavailable, reason::NO_REPLICATOR),
        fails(1, Code::Unavailable, reason::NO_LEADER),
        MockStreamFault::EndAfter(1),
    ];
    for (filter, expected) in [
        (json!({"from": 4}), &[4, 5, 6, 7, 8, 9, 10][..]),
        (json!({"subjects": ["odd/1"]}), &[1, 3, 5, 7, 9]),
        (
            json!({"prefixes": ["ev"], "subjects": ["none"]}),
            &[2, 4, 6, 8, 10],
        ),
    ] {
        let mut read = filter.clone();
        let mut watch = filter;
        read["call"] = json!("read");
        // A read that ends without an error is complete.
        begin(stage, &read.to_string(), &breaks[..5], None);
        let response = stage.call(read).await;
        assert_eq!(indexes(&response), expected);
        assert_has(&response, &json!({"searched_through": 10}));

        watch["call"] = json!("watch");
        watch["count"] = json!(expected.len());
        begin(stage, &watch.to_string(), &breaks, None);
        assert_eq!(indexes(&stage.call(watch).await), expected);
    }
    for node in 1..=2 {
        begin(stage, &format!("node {node} is cut off"), &[], None);
        stage.cluster.state().isolated.insert(node);
        let response = stage.call(json!({"call": "read", "subjects": ["none"]})).await;
        assert_has(&response, &json!({"operations": [], "searched_through": 10}));
    }
}

async fn expiry_during_a_break(stage: &SdkScenarioFixture) {
    let breaks = [
        MockStreamFault::FailAfter(1, Status::unavailable("the connection broke")),
        MockStreamFault::FailAfter(1, error::expired(7, "the scenario says so")),
    ];
    for (call, through, checksum) in [("read", 0, 0), ("read", 4, 6), ("watch", 0, 0), ("watch", 4, 6)] {
        begin(
            stage,
            "a new stream passes only over what had expired at first",
            &breaks,
            None,
        );
        stage.cluster.state().expiry = (through, checksum);
        let response = stage
            .call(json!({"call": call, "prefixes": ["odd/"], "count": 5}))
            .await;
        assert_has(&response, &json!({"error": reason::OUT_OF_RANGE}));
        assert_eq!(
            stage.cluster.state().requested_expiry,
            [(None, 0), (Some(through), checksum)]
        );
    }
}

async fn final_failures(stage: &SdkScenarioFixture) {
    let fails =
        |code, reason| MockStreamFault::FailAfter(0, error::status(code, reason, "the scenario says so"));
    let dropped = MockStreamFault::FailAfter(0, error::no_longer_held(5, "the scenario says so"));
    for call in ["read", "watch"] {
        let filtered = json!({"call": call, "subjects": ["odd/1"], "count": 5});
        begin(
            stage,
            "one node has dropped operations",
            std::slice::from_ref(&dropped),
            None,
        );
        assert_eq!(indexes(&stage.call(filtered.clone()).await), [1, 3, 5, 7, 9]);

        let restarting = fails(Code::Unavailable, reason::NO_REPLICATOR);
        let breaks = [&dropped, &restarting, &dropped, &restarting].map(MockStreamFault::clone);
        begin(stage, "the node with the operations restarts", &breaks, None);
        assert_eq!(indexes(&stage.call(filtered.clone()).await), [1, 3, 5, 7, 9]);

        begin(
            stage,
            "only the address that never answers may have them",
            &[],
            Some(dropped.clone()),
        );
        let impatient = stage.driver.call(filtered.clone(), SHORT).await;
        assert_has(&impatient, &json!({"error": reason::OUT_OF_RANGE}));

        for (always, reason) in [
            (
                fails(Code::FailedPrecondition, reason::OTHER_PAST),
                reason::OTHER_PAST,
            ),
            (
                fails(Code::PermissionDenied, reason::FORBIDDEN),
                reason::FORBIDDEN,
            ),
            (
                fails(Code::Unauthenticated, reason::UNAUTHENTICATED),
                reason::UNAUTHENTICATED,
            ),
        ] {
            begin(stage, call, &[], Some(always));
            assert_has(&stage.call(filtered.clone()).await, &json!({"error": reason}));
        }
        let all = json!({"call": call, "count": 9});
        begin(stage, &all.to_string(), &[], Some(MockStreamFault::Gap));
        let response = stage.driver.call(all, super::SHORT).await;
        assert!(response["error"].is_string(), "{response}");
    }
}

async fn queries(stage: &SdkScenarioFixture) {
    let query = || stage.call(json!({"call": "query", "query": "q"}));
    let failures = [
        error::status(Code::Unavailable, reason::NO_REPLICATOR, "the scenario says so"),
        error::status(
            Code::ResourceExhausted,
            reason::BACKPRESSURE,
            "the scenario says so",
        ),
        Status::unavailable("the connection broke"),
    ];
    stage.begin("a query is retried").queries.next.extend(failures);
    assert_has(&query().await, &json!({"result": "answer to q"}));

    let invalid = error::status(
        Code::InvalidArgument,
        reason::INVALID_QUERY,
        "the scenario says so",
    );
    stage
        .begin("an invalid query is not retried")
        .queries
        .next
        .push_back(invalid);
    let response = query().await;
    assert!(response["error"].is_string(), "{response}");
}
