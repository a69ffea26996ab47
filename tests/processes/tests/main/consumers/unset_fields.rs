//! Requests whose optional fields are absent or null.

use processes::cluster::{TestCluster, TestClusterConfig};
use serde_json::json;

use super::{ConsumerHttpClient, append_all, indexes};

#[test_support::test]
async fn done_through_without_an_action_acknowledges_only_that_part() {
    let cluster = TestCluster::start(TestClusterConfig::quick().of(1)).await;
    let consumer = ConsumerHttpClient::at(&cluster, 1, "c")
        .create(json!({"start": "first"}))
        .await;
    append_all(&consumer.http, ["a"; 12]).await;
    let mut lease = consumer.lease("max=3").await;
    for (ack, next) in [
        (json!({"done_through": 0}), 1),
        (json!({"done_through": 1}), 2),
        (json!({"done_through": 3, "action": null}), 4),
        (json!({"done_through": 4, "action": "ack"}), 7),
        (json!({"done_through": null, "delay": null, "error": null}), 10),
    ] {
        assert!(consumer.end(&lease, ack.clone()).await, "{ack}");
        lease = consumer.lease("max=3").await;
        assert_eq!(indexes(&lease), [next, next + 1, next + 2], "after {ack}");
        assert_eq!(lease["attempt"], 1);
    }
    for attempt in ["first", "repeated"] {
        assert!(
            consumer.end(&lease, json!({"done_through": 12})).await,
            "{attempt}"
        );
    }
    consumer.wait_for(json!({"pending": 0})).await;
}

#[test_support::test]
async fn null_is_unset_and_does_not_widen_a_filter() {
    let cluster = TestCluster::start(TestClusterConfig::quick().of(1)).await;
    let consumer = ConsumerHttpClient::at(&cluster, 1, "c");
    let lacking = json!({"prefixes": null, "start": "first"});
    consumer
        .request("PUT", lacking)
        .await
        .problem(400, "INVALID_REQUEST");
    let settings = json!({"subjects": null, "prefixes": ["a/"], "start": "first", "max_attempts": 3});
    let consumer = consumer.create(settings).await;
    let all_null = json!({
        "name": null, "subjects": null, "prefixes": null, "order": null, "start": null, "lease_timeout": null, "backoff_min": null,
        "backoff_max": null, "max_attempts": null, "attempt_timeout": null, "owner": null, "update": null,
    });
    for (settings, status) in [
        (all_null, 200),
        (json!({"subjects": [], "prefixes": null}), 400),
        (json!({"subjects": null, "prefixes": []}), 400),
        (json!({"prefixes": [null]}), 400),
        (json!({"prefix": null}), 400),
    ] {
        assert_eq!(
            consumer.request("PUT ?update=true", settings).await.status,
            status
        );
        consumer
            .wait_for(json!({"prefixes": ["a/"], "max_attempts": 3}))
            .await;
    }
    for (selection, status) in [
        (json!({"subjects": null, "all": true}), 200),
        (json!({"subjects": ["a/1"], "all": null}), 200),
        (json!({"subjects": null, "all": null}), 400),
    ] {
        assert_eq!(consumer.request("POST /retry", selection).await.status, status);
    }
}
