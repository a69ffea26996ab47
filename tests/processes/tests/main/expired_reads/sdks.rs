//! The ordinary calls of the SDKs. `sdk_scenarios` tests the fields and errors that are specific to expiry.

use processes::drivers::SdkTestDriver;
use processes::wait::WAIT_TIMEOUT;
use raftlog_proto::reason;
use serde_json::{Value, json};

use super::ExpiredJobsFixture;

pub(super) async fn check(log: &ExpiredJobsFixture, driver: &SdkTestDriver, number: usize) {
    let call = async |call: Value| driver.call(call, WAIT_TIMEOUT).await;
    let [placed, paid] = log.orders;
    let inside = log.inside.index;
    for name in ["read", "watch"] {
        for (prefixes, from, expected) in [
            (json!(["orders/"]), inside, vec![paid]),
            (json!(["jobs/"]), 0, vec![log.held]),
            (json!(["jobs/", "orders/"]), 1, vec![placed, paid, log.held]),
        ] {
            let response =
                call(json!({"call": name, "prefixes": prefixes, "from": from, "count": expected.len()}))
                    .await;
            let operations = response["operations"].as_array().into_iter().flatten();
            let indexes: Vec<_> = operations.map(|it| it["index"].as_u64().unwrap()).collect();
            assert_eq!(indexes, expected, "{name} of {prefixes}: {response}");
        }
        for request in [
            json!({"call": name, "from": 1, "count": 1}),
            json!({"call": name, "from": inside, "count": 1, "prefixes": ["jobs/"]}),
        ] {
            let response = call(request.clone()).await;
            assert_eq!(response["error"], reason::OUT_OF_RANGE, "{request}: {response}");
        }
    }
    let resume = |subject: &str| json!({"call": "batches", "subjects": [subject], "resume_token": log.inside.resume_token, "count": 1});
    let response = call(resume("orders/1")).await;
    let last = response["batches"].as_array().and_then(|batches| batches.last());
    assert!(last.is_some_and(|batch| batch[0]["index"] == paid), "{response}");
    let redeliver = json!({"call": "redeliver", "name": "worker", "subject": "jobs/a", "from": inside});
    for request in [resume("jobs/b"), redeliver] {
        let response = call(request.clone()).await;
        assert_eq!(response["error"], reason::OUT_OF_RANGE, "{request}: {response}");
    }
    for (subject, since, error) in [
        ("jobs/a", 0, None),
        ("jobs/a", inside, Some(reason::CONDITION_TOO_OLD)),
        ("jobs/held", inside, Some(reason::CONDITION_FAILED)),
        ("orders/1", paid, None),
    ] {
        let conditions = [json!({"subject": subject, "unchanged_since": since})];
        let response =
            call(json!({"call": "append", "operations": [{"data": "x"}], "conditions": conditions})).await;
        assert_eq!(response["error"].as_str(), error, "{subject}: {response}");
    }
    let name = format!("sdk-{number}");
    let consume = json!({
        "call": "consume", "name": name, "worker": name, "prefixes": ["jobs/"], "concurrency": 1, "lease_timeout_ms": 60_000,
    });
    tokio::select! {
        ended = call(consume) => panic!("{ended}"),
        delivery = call(json!({"call": "delivery"})) => assert_eq!(delivery["index"], log.held),
    }
}
