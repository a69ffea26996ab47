//! Consumers with groups through the HTTP API, and beside versions that lack groups.

use processes::cluster::{TestCluster, TestClusterConfig};
use processes::http;
use processes::released::{ReleasedBinaries, install_current};
use processes::wait::eventually;
use serde_json::{Value, json};

use super::{ConsumerHttpClient, append_all};
use crate::upgrade_from_release::raise_by_command;

/// More subjects than a group may have as open queues, so that the position passes the rest.
const BACKLOG: u64 = 3_000;

impl ConsumerHttpClient {
    /// Waits until a page of groups is this one, apart from the times, which have to be known.
    async fn wait_for_groups(&self, parameters: &str, expected: Value) {
        eventually(&format!("the groups {expected}"), async || {
            let line = format!("GET /groups?{parameters}");
            let mut page = self.request(&line, Value::Null).await.json(200);
            let shown = page.to_string();
            let mut groups = page["groups"].as_array_mut().unwrap().iter_mut();
            let has_times = groups.all(|group| {
                let time = group.as_object_mut().unwrap().remove("oldest_pending_time");
                time.is_some_and(|time| time.is_string())
            });
            (has_times && page == expected).then_some(()).ok_or(shown)
        })
        .await;
    }
}

#[test_support::test]
async fn groups_take_turns_and_show_their_backlogs_through_a_follower() {
    let cluster = TestCluster::start(TestClusterConfig::with_timings("2s..3s", "100ms").of(2)).await;
    let leader = cluster.leader().await;
    let settings = json!({
        "start": "first", "lease_timeout": "1h", "group_depth": 2, "priorities": {"jobs/urgent/": 1}, "max_leases_per_group": 1,
    });
    let jobs = ConsumerHttpClient::at(&cluster, cluster.others(&[leader])[0], "jobs");
    let jobs = jobs.create(settings).await;
    for chunk in Vec::from_iter(1..=BACKLOG).chunks(1_000) {
        append_all(&jobs.http, chunk.iter().map(|job| format!("jobs/acme/{job}"))).await;
    }
    assert_eq!(jobs.lease("leases=9").await["subject"], "jobs/acme/1");
    let late = append_all(&jobs.http, ["jobs/globex/1"]).await;
    assert_eq!(jobs.lease("leases=9").await["subject"], "jobs/globex/1");

    let acme = json!({"group": "jobs/acme/", "priority": 0, "pending": BACKLOG, "oldest_pending_index": 1, "leased": 1, "wait": "limit"});
    let first_page = json!({"groups": [acme], "more": true});
    jobs.wait_for_groups("limit=1", first_page).await;
    let last_page = jobs.request("GET /groups?after=1", Value::Null).await.json(200);
    let globex = &last_page["groups"][0];
    assert_eq!(
        json!([globex["group"], globex["oldest_pending_index"], last_page["more"]]),
        json!(["jobs/globex/", late, false])
    );
    let progress = jobs.progress(&format!("jobs/acme/{BACKLOG}")).await;
    assert_eq!(
        json!([progress["group"], progress["group_wait"]]),
        json!(["jobs/acme/", "limit"])
    );

    let pull = jobs.waiting_pull().await;
    jobs.wait_for(json!({
        "pending": BACKLOG + 1, "backlogged_groups": 1, "too_many_groups": false, "limited_by": "max_leases_per_group",
    }))
    .await;
    eventually("the gauges", async || {
        let metrics = http::get(cluster.replicator_http_port(leader), "/metrics")
            .await?
            .body;
        let lines = [
            "raftlog_consumer_backlogged_groups{consumer=\"jobs\"} 1\n",
            "raftlog_consumer_too_many_groups{consumer=\"jobs\"} 0\n",
            "raftlog_consumer_limited{consumer=\"jobs\",limit=\"max_leases_per_group\"} 1\n",
        ];
        assert!(!metrics.contains("acme"), "{metrics}");
        lines
            .iter()
            .all(|line| metrics.contains(line))
            .then_some(())
            .ok_or(metrics)
    })
    .await;
    append_all(&jobs.http, ["jobs/urgent/1"]).await;
    assert_eq!(
        pull.await.unwrap().json(200)["leases"][0]["subject"],
        "jobs/urgent/1"
    );
}

#[test_support::test]
async fn a_new_consumer_finds_the_groups_behind_a_long_backlog() {
    const JOBS: u64 = 20_000;
    let cluster = TestCluster::start(TestClusterConfig::quick().of(1)).await;
    let jobs = ConsumerHttpClient::at(&cluster, 1, "jobs");
    for chunk in Vec::from_iter(1..=JOBS).chunks(1_000) {
        append_all(&jobs.http, chunk.iter().map(|job| format!("jobs/acme/{job}"))).await;
    }
    let late = append_all(&jobs.http, ["jobs/globex/1"]).await;
    let settings =
        json!({"start": "first", "lease_timeout": "1h", "group_depth": 2, "max_leases_per_group": 1});
    let jobs = jobs.create(settings).await;
    jobs.wait_for(json!({"pending": JOBS + 1, "backlogged_groups": 2}))
        .await;
    assert_eq!(jobs.lease("leases=1").await["subject"], "jobs/acme/1");
    let lease = jobs.lease("leases=1").await;
    assert_eq!(lease["operations"][0]["index"], late);
    let acme = json!({"group": "jobs/acme/", "priority": 0, "pending": JOBS, "oldest_pending_index": 1, "leased": 1, "wait": "limit"});
    jobs.wait_for_groups("limit=1", json!({"groups": [acme], "more": true}))
        .await;
}

#[test_support::test]
async fn omitted_settings_of_groups_are_kept_and_invalid_ones_are_named() {
    let cluster = TestCluster::start(TestClusterConfig::quick().of(1)).await;
    let jobs = ConsumerHttpClient::at(&cluster, 1, "jobs");
    let jobs = jobs.create(json!({"start": "first"})).await;
    jobs.wait_for_groups("", json!({"groups": [], "more": false}))
        .await;
    let too_many: Value = (0..65).map(|prefix| (prefix.to_string(), 1)).collect();
    for (settings, field) in [
        (json!({"group_depth": 9}), "group_depth"),
        (json!({"group_depth": "2"}), "group_depth"),
        (json!({"priorities": {"a/": 1}}), "group_depth"),
        (json!({"max_leases_per_group": 1}), "group_depth"),
        (
            json!({"group_depth": 1, "max_leases_per_group": -1}),
            "max_leases_per_group",
        ),
        (json!({"group_depth": 1, "priorities": {"a/b/": 1}}), "priorit"),
        (json!({"group_depth": 1, "priorities": {"": 1}}), "priorit"),
        (json!({"group_depth": 1, "priorities": {"a/": 0.5}}), "priorities"),
        (json!({"group_depth": 1, "priorities": too_many}), "priorities"),
    ] {
        let problem = jobs
            .request("PUT", settings)
            .await
            .problem(400, "INVALID_REQUEST");
        assert!(problem["detail"].as_str().unwrap().contains(field), "{problem}");
    }
    let all = json!([2, {"a/": -1}, 3]);
    for (settings, expected) in [
        (json!({}), &json!([0, {}, 0])),
        (
            json!({"group_depth": 2, "priorities": {"a/": -1}, "max_leases_per_group": 3}),
            &all,
        ),
        (json!({}), &all),
        (
            json!({"group_depth": null, "priorities": null, "max_leases_per_group": null}),
            &all,
        ),
        (
            json!({"priorities": {}, "max_leases_per_group": 0}),
            &json!([2, {}, 0]),
        ),
    ] {
        let shown = jobs.request("PUT", settings).await.json(200);
        let fields = ["group_depth", "priorities", "max_leases_per_group"].map(|field| &shown[field]);
        assert_eq!(&json!(fields), expected);
    }
    let deeper = jobs.request("PUT ?update=true", json!({"group_depth": 3})).await;
    deeper.problem(409, "CONSUMER_DIFFERS");
    for line in [
        "GET /groups?limit=0",
        "GET /groups?limit=10001",
        "GET /groups?state=ready",
    ] {
        jobs.request(line, Value::Null)
            .await
            .problem(400, "INVALID_REQUEST");
    }
}

#[test_support::test]
async fn a_leader_of_the_last_release_and_its_level_refuse_groups_and_store_nothing() {
    let release = ReleasedBinaries::unpack();
    let mut cluster = release
        .start(TestClusterConfig::with_timings("2s..3s", "100ms").of(2))
        .await;
    let upgrade = async |cluster: &mut TestCluster, member| {
        cluster.node(member).kill().await;
        cluster.replicator(member).kill().await;
        install_current(cluster, member);
        cluster.start_all();
        cluster.wait_until_ready().await;
    };
    let settings = json!({"start": "first", "group_depth": 1});
    let expect_refusal = async |jobs: &ConsumerHttpClient| {
        eventually("the refusal of groups", async || {
            let problem = jobs.request("PUT", settings.clone()).await.json(503);
            (problem["reason"] == "FEATURE_UNAVAILABLE")
                .then_some(())
                .ok_or(problem.to_string())
        })
        .await;
        jobs.request("GET", Value::Null)
            .await
            .problem(404, "NO_SUCH_CONSUMER");
    };
    upgrade(&mut cluster, 1).await;
    cluster.make_leader(2).await;
    let jobs = ConsumerHttpClient::at(&cluster, 1, "jobs");
    expect_refusal(&jobs).await;
    let listing = jobs.request("GET /groups", Value::Null).await;
    listing.problem(503, "FEATURE_UNAVAILABLE");

    upgrade(&mut cluster, 2).await;
    let jobs = ConsumerHttpClient::at(&cluster, cluster.leader().await, "jobs");
    expect_refusal(&jobs).await;
    raise_by_command(&cluster, 6).await;
    jobs.create(settings).await;
}
