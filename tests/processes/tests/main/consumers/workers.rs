//! Workers with names: other filters, operations that kill or hang them, and pulls that they abandon.

use processes::cluster::{TestCluster, TestClusterConfig};
use processes::http;
use processes::wait::eventually;
use serde_json::{Value, json};

use super::{ConsumerHttpClient, append_all, indexes};

const NO_LEASES: [Value; 0] = [];

/// A cluster of one member with the consumer `c`. Its leases do not expire and its retries come at once, unless `settings` say otherwise.
pub(crate) async fn start(settings: Value) -> (TestCluster, ConsumerHttpClient) {
    start_with(TestClusterConfig::quick().of(1), settings).await
}

pub(super) async fn start_with(
    options: TestClusterConfig,
    mut settings: Value,
) -> (TestCluster, ConsumerHttpClient) {
    let cluster = TestCluster::start(options).await;
    for (name, default) in [
        ("start", "first"),
        ("lease_timeout", "1h"),
        ("backoff_min", "1ms"),
    ] {
        if settings[name].is_null() {
            settings[name] = json!(default);
        }
    }
    let consumer = ConsumerHttpClient::at(&cluster, 1, "c").create(settings).await;
    (cluster, consumer)
}

/// The only lease of a pull with this body.
async fn lease_with(worker: &ConsumerHttpClient, body: Value) -> Value {
    let response = worker
        .request("POST /pull?leases=9&wait=1m", body)
        .await
        .json(200);
    let [lease] = response["leases"].as_array().unwrap().clone().try_into().unwrap();
    lease
}

/// Makes a `retry` or a `drop`. Returns the number of queues that it has changed.
async fn command(consumer: &ConsumerHttpClient, name: &str, body: Value) -> u64 {
    let response = consumer.request(&format!("POST /{name}"), body).await.json(200);
    response["queues"].as_u64().unwrap()
}

#[test_support::test]
async fn an_old_worker_that_restarts_takes_nothing_from_a_new_one() {
    let narrow = json!({"prefixes": ["orders/"]});
    let wide = json!({"prefixes": ["orders/", "refunds/"]});
    let (mut cluster, consumer) = start(wide.clone()).await;
    let [old, new] = ["old", "new"].map(|name| consumer.as_worker(name));
    let declared = old.request("PUT ?update=true", narrow.clone()).await.json(200);
    assert_eq!(declared["prefixes"], wide["prefixes"]);
    append_all(&consumer.http, ["refunds/1", "orders/1"]).await;
    // Its lease keeps the old worker present.
    let order = lease_with(&old, narrow.clone()).await;
    assert_eq!(
        (indexes(&order), &order["lease_timeout"]),
        (vec![2], &json!("1h"))
    );
    let unserved = json!({"subjects": [], "prefixes": ["refunds/"]});
    consumer
        .wait_for(json!({"unserved": unserved, "unserved_queues": 1}))
        .await;
    for arguments in [&["consumer", "show", "c"][..], &["consumer", "list"]] {
        let said = cluster.raftctl(arguments).await;
        said.expect(0, &["no worker has prefix refunds/", "1 queue outside"]);
    }

    new.request("PUT ?update=true", wide.clone()).await.json(200);
    let refund = lease_with(&new, wide.clone()).await;
    assert_eq!(indexes(&refund), [1]);
    consumer
        .wait_for(json!({"unserved": null, "unserved_queues": 0}))
        .await;
    assert!(new.end(&refund, json!({"action": "park"})).await);
    old.request("PUT ?update=true", narrow.clone()).await.json(200);
    consumer
        .wait_for(json!({"prefixes": wide["prefixes"], "parked": 1}))
        .await;
    let index = consumer.http.append("refunds/2", "x").await;
    let refund = lease_with(&new, wide).await;
    assert_eq!(indexes(&refund), [index]);
    assert!(new.end(&refund, json!({})).await);

    let update = ["consumer", "add", "c", "--prefix", "orders/", "--update"];
    cluster.raftctl(&update).await.expect(0, &[]);
    consumer
        .wait_for(json!({"prefixes": narrow["prefixes"], "parked": 0}))
        .await;
    assert!(old.end(&order, json!({})).await, "a running lease goes on");
    let is_logged = |line: &str| line.contains("consumer c ") && line.contains("given up 1 queue");
    let replicator = cluster.replicator(1).process();
    replicator.wait_for_line_after(0, "the removal", is_logged).await;
}

#[test_support::test]
async fn only_the_expiry_of_a_suspect_counts_for_a_worker_with_a_name() {
    let (cluster, consumer) = start(json!({"lease_timeout": "1s", "max_attempts": 1})).await;
    consumer.http.append("poison", "x").await;
    for attempt in 1..=2 {
        let lease = consumer.as_worker(&format!("pod-{attempt}")).lease("").await;
        assert_eq!(lease["attempt"], attempt);
    }
    consumer.wait_for(json!({"ready": 1, "parked": 0})).await;
    assert_eq!(consumer.queues("failing=true").await[0]["suspect"], true);
    let listed = cluster.raftctl(&["consumer", "queues", "c"]).await;
    listed.expect(0, &["[suspect]"]);
    assert_eq!(consumer.as_worker("pod-3").lease("").await["attempt"], 3);
    consumer.wait_for(json!({"parked": 1, "failing": 0})).await;

    consumer.http.append("other", "x").await;
    assert_eq!(consumer.lease("").await["attempt"], 1);
    consumer.wait_for(json!({"parked": 2})).await;
}

#[test_support::test]
async fn an_attempt_times_out_and_its_worker_has_to_answer_before_it_gets_the_queue_again() {
    let (_cluster, consumer) = start(json!({"attempt_timeout": "50ms"})).await;
    let [hung, other] = ["hung", "other"].map(|name| consumer.as_worker(name));
    consumer.http.append("a", "x").await;
    let first = hung.lease("").await;
    eventually("an extension to be refused", async || {
        let is_extended = hung.end(&first, json!({"action": "extend"})).await;
        (!is_extended).then_some(()).ok_or("it is extended".to_owned())
    })
    .await;
    consumer.wait_for(json!({"ready": 1, "failing": 1})).await;
    let queue = &consumer.status().await["oldest_failing"];
    assert_eq!(
        (&queue["waits_for"], &queue["attempts"]),
        (&json!("hung"), &json!(1))
    );
    assert_eq!(hung.pull("wait=0s").await, NO_LEASES);

    let second = other.lease("").await;
    let queue = &consumer.status().await["longest_leased"];
    assert!(
        queue["worker"] == "other" && queue["leased_since"].is_string() && queue["waits_for"].is_null(),
        "{queue}"
    );
    assert!(other.end(&second, json!({"action": "release"})).await);
    assert!(!hung.end(&first, json!({"action": "release"})).await);
    assert_eq!(hung.lease("").await["attempt"], 2);

    for (given, shown) in [(Value::Null, json!("50ms")), (json!("0s"), Value::Null)] {
        let declared = consumer.request("PUT", json!({"attempt_timeout": given})).await;
        assert_eq!(declared.json(200)["attempt_timeout"], shown);
    }
}

#[test_support::test]
async fn a_running_lease_ends_only_by_force() {
    let (mut cluster, consumer) = start(json!({})).await;
    let [a, b, c] = ["a", "b", "c"].map(|name| consumer.as_worker(name));
    append_all(&consumer.http, ["s"; 3]).await;
    let first = a.lease("").await;
    assert_eq!(command(&consumer, "drop", json!({"indexes": [1]})).await, 0);
    assert!(a.end(&first, json!({"action": "nack"})).await);
    let second = a.lease("").await;
    assert_eq!(command(&consumer, "drop", json!({"indexes": [1]})).await, 1);
    assert_eq!(b.pull("wait=0s").await, NO_LEASES, "the attempt still runs");
    assert!(a.end(&second, json!({"action": "nack"})).await);
    let hung = a.lease("").await;
    assert_eq!((indexes(&hung), &hung["attempt"]), (vec![2], &json!(1)));

    for (force, queues) in [(Value::Null, 0), (json!(false), 0), (json!(true), 1)] {
        let retry = json!({"all": true, "force": force});
        assert_eq!(command(&consumer, "retry", retry).await, queues);
    }
    assert!(!a.end(&hung, json!({"action": "extend"})).await);
    assert_eq!(a.pull("wait=0s").await, NO_LEASES, "an extension is no answer");
    assert_eq!(indexes(&b.lease("").await), [2]);
    for queues in [1, 0] {
        let forced = json!({"indexes": [2], "force": true});
        assert_eq!(command(&consumer, "drop", forced).await, queues);
    }
    assert_eq!(indexes(&c.lease("").await), [3]);

    let node = cluster.node(1).process();
    for (words, details) in [
        ("Audit: DropOperations of c from", ", index 1"),
        ("Audit: RetryQueues of c from", ", with force"),
        ("Audit: DropOperations of c from", ", index 2, with force"),
    ] {
        let is_forced = |text: &str| text.contains(", with force");
        let is_audit = |line: &str| {
            line.contains(words) && line.contains(details) && is_forced(line) == is_forced(details)
        };
        node.wait_for_line_after(0, words, is_audit).await;
    }
}

#[test_support::test]
async fn status_and_metrics_tell_failing_queues_from_parked_ones() {
    let (cluster, consumer) = start(json!({})).await;
    let responses = [
        ("parked", json!({"action": "park", "error": "invalid"})),
        ("failed", json!({"action": "nack", "error": "500", "delay": "1h"})),
        ("held-up", json!({"action": "extend", "error": "refused"})),
        ("healthy", json!({"action": "extend"})),
    ];
    for (subject, response) in responses {
        append_all(&consumer.http, [subject; 2]).await;
        let lease = consumer.lease("").await;
        assert!(consumer.end(&lease, response).await, "{subject}");
    }
    consumer
        .wait_for(json!({"pending": 8, "pending_unparked": 6, "failing": 2}))
        .await;
    let failing = consumer.queues("failing=true").await;
    let [failed, held_up] = failing.as_array().unwrap().clone().try_into().unwrap();
    assert_eq!(consumer.status().await["oldest_failing"], failed);
    assert_eq!(
        (&failed["error"], &failed["attempts"]),
        (&json!("500"), &json!(1))
    );
    assert_eq!(
        (&held_up["error"], &held_up["attempts"]),
        (&json!("refused"), &json!(0))
    );
    eventually("the gauges", async || {
        let metrics = http::get(cluster.replicator_http_port(1), "/metrics").await?.body;
        let has_both = metrics.contains("raftlog_consumer_pending_unparked{consumer=\"c\"} 6\n")
            && metrics.contains("raftlog_consumer_failing_queues{consumer=\"c\"} 2\n");
        has_both.then_some(()).ok_or(metrics)
    })
    .await;
}

#[test_support::test]
async fn leases_of_a_pull_whose_answer_never_arrived_are_released_by_the_next() {
    let (_cluster, consumer) = start(json!({})).await;
    let worker = consumer.as_worker("pod");
    consumer.http.append("a", "x").await;
    let unseen = lease_with(&worker, json!({"number": 1})).await;
    let again = lease_with(&worker, json!({"number": 2, "last_answered": 0})).await;
    assert_eq!((indexes(&again), &again["attempt"]), (vec![1], &json!(1)));
    assert!(!worker.end(&unseen, json!({})).await);
    let next = json!({"number": 3, "last_answered": 2, "subjects": null, "prefixes": null});
    let response = worker.request("POST /pull?wait=0s", next).await.json(200);
    assert_eq!(response, json!({"leases": []}));
    assert!(worker.end(&again, json!({})).await);
}
