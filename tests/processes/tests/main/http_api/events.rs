//! Responses that follow the log.

use futures::future::join_all;
use processes::cluster::{TestCluster, TestClusterConfig};
use processes::wait::eventually;
use serde_json::json;
use tokio::io::AsyncReadExt as _;

use super::client::{EVENTS, TestHttpClient, metric, position, raw, read_until_closed};
use super::stable;

#[test_support::test]
async fn event_streams_resume_at_any_node_and_never_look_complete_after_a_failure() {
    let mut cluster = TestCluster::start(stable(3)).await;
    let leader = cluster.leader().await;
    let follower = cluster.others(&[leader])[0];
    let here = TestHttpClient::at(cluster.address(follower));
    let there = TestHttpClient::at(cluster.address(leader));
    let mut first = here.events("last=1", None).await;
    assert_eq!(first.headers["content-type"], "text/event-stream; charset=utf-8");
    assert_eq!(
        first.message().await,
        position("0"),
        "an empty log has a position too"
    );
    let three = r#"{"operations":[{"data":"1","subject":"a"},{"data":"2\n\n"},{"data":"3","subject":"a"}]}"#;
    there.request("POST /v1/submissions", &[], three).await.json(200);
    let mut ids = vec!["0".to_owned()];
    for expected in 1..=3 {
        let (id, index) = first.operation().await;
        assert_eq!(index, expected);
        ids.push(id);
    }
    for (id, expected) in ids.iter().zip(1..=3) {
        let mut resumed = there.events("from=3&last=1&lastEventId=", Some(id)).await;
        assert_eq!(resumed.operation().await.1, expected, "{id}");
        // As polyfills send it. The URL of a client that reconnects may still have the ID with which it began.
        for (parameters, header) in [
            (format!("last=0&lastEventId={id}"), None),
            (
                format!("lastEventId=3&evs_buffer_size_limit=262144&evs_last_event_id={id}"),
                None,
            ),
            ("lastEventId=3".to_owned(), Some(&**id)),
        ] {
            let mut resumed = there.events(&parameters, header).await;
            assert_eq!(resumed.operation().await.1, expected, "{parameters}");
        }
    }
    assert_eq!(
        there.events("subject=a", Some(&ids[1])).await.operation().await.1,
        3
    );
    assert_eq!(
        there.events("subject=a&last=2", None).await.operation().await.1,
        1
    );
    assert_eq!(
        there.events("last=0", None).await.message().await,
        position(&ids[3])
    );
    let filtered = there.events("subject=none", None).await.message().await;
    let id = filtered.lines().next().unwrap().strip_prefix("id: ").unwrap();
    assert!(id.starts_with(&ids[3]) && filtered == position(id), "{filtered}");
    assert_eq!(there.events("to=3", Some(&ids[3])).await.status, 204);
    // Operation 2 does not match, and a browser that reconnects is told to stop all the same.
    let mut bounded = there.events("subject=a&to=2", None).await;
    assert_eq!(bounded.operation().await.1, 1);
    let last = bounded.message().await;
    let id = last.lines().next().unwrap().strip_prefix("id: ").unwrap();
    assert_eq!(last, position(id));
    assert_eq!(bounded.until("\n").await.unwrap(), None);
    assert_eq!(there.events("subject=a&to=2", Some(id)).await.status, 204);
    let other_past = |id: &str| format!("{}{}", &id[..34], "0".repeat(16));
    for (id, status, reason) in [
        (&*other_past(&ids[2]), 410, "OTHER_PAST"),
        ("what", 400, "INVALID_REQUEST"),
    ] {
        let rejected = there
            .request("GET /v1/operations", &[EVENTS, ("last-event-id", id)], "")
            .await;
        rejected.problem(status, reason);
        let line = format!("GET /v1/operations?lastEventId={id}");
        there.request(&line, &[EVENTS], "").await.problem(status, reason);
    }

    // A position beyond the log is checked when the log reaches it.
    let future = other_past(&format!("{}{:016x}", &ids[3][..18], 4));
    let mut doomed = here.events("", Some(&future)).await;
    let mut lines = here.open("GET /v1/operations?follow=true&from=4", &[], "").await;
    let mut multiplexed = here
        .clone()
        .with_http2()
        .await
        .open("GET /v1/operations?follow=true&from=4", &[], "")
        .await;
    let mut old = raw(
        cluster.address(follower),
        b"GET /v1/operations?follow=true HTTP/1.0\r\n\r\n",
    )
    .await;
    old.read_exact(&mut [0; 1]).await.unwrap();
    there.append("a", "4").await;
    let problem = doomed.last_message().await;
    assert!(
        problem.starts_with("event: problem\ndata: {") && problem.contains("OTHER_PAST"),
        "{problem}"
    );
    for lines in [&mut lines, &mut multiplexed] {
        assert!(
            lines
                .until("\n")
                .await
                .unwrap()
                .unwrap()
                .starts_with("{\"index\":4,")
        );
    }

    cluster.replicator(follower).kill().await;
    assert!(first.last_message().await.ends_with("\nretry: 1000"));
    assert!(lines.until("\n").await.is_err() && multiplexed.until("\n").await.is_err());
    assert!(
        read_until_closed(old).await.is_err(),
        "HTTP/1.0 has no other way to tell"
    );
    let mut rejected = here.events("", Some(&ids[2])).await;
    assert_eq!(
        (rejected.status, rejected.message().await),
        (200, position(&ids[2]))
    );
    assert!(
        rejected
            .last_message()
            .await
            .ends_with("\nevent: reconnect\ndata:\nretry: 1000")
    );

    let mut last = there.events("", None).await;
    let (exit, message) = tokio::join!(cluster.node(leader).terminate(), last.last_message());
    assert!(exit.success() && message.contains("STOPPING"), "{message}");
}

#[test_support::test]
async fn every_id_resumes_after_its_operation_within_and_across_messages_of_the_replicator() {
    let cluster = TestCluster::start(TestClusterConfig::quick().of(1)).await;
    let http = TestHttpClient::at(cluster.address(1)).with_http2().await;
    let operations =
        ["a", "b", "a", "a", "b"].map(|subject| json!({"subject": subject, "data": ".".repeat(60_000)}));
    for _ in 0..4 {
        let submission = json!({"operations": operations}).to_string();
        http.request("POST /v1/submissions", &[], submission)
            .await
            .json(200);
    }
    for (filter, count) in [("", 20), ("subject=a", 12)] {
        let mut stream = http.events(filter, None).await;
        let mut previous = stream.operation().await;
        for _ in 1..count {
            let next = stream.operation().await;
            let mut resumed = http.events(&format!("limit=1&{filter}"), Some(&previous.0)).await;
            assert_eq!(resumed.operation().await, next, "after {previous:?}");
            previous = next;
        }
    }
}

#[test_support::test]
async fn streams_share_a_watch_and_miss_nothing_when_they_join_or_fall_behind() {
    const LAST: u64 = 300;
    let cluster = TestCluster::start(TestClusterConfig::quick().of(1)).await;
    let http = TestHttpClient::at(cluster.address(1)).with_http2().await;
    let mut stalled = http.events("", None).await;
    let subject = |index: u64| ["a", "b", "c"][usize::try_from(index % 3).unwrap()];
    let writing = async {
        for index in 1..=LAST {
            // Together, far more than the window of the stalled stream.
            assert_eq!(http.append(subject(index), vec![b'.'; 500]).await, index);
        }
    };
    let follow = async |number: u64| {
        // Each joins at another moment, and has to catch up.
        let start = number * 20 + 1;
        http.events(&format!("from={start}"), None)
            .await
            .operation()
            .await;
        let filter = ["", "subject=a"][usize::from(number % 2 == 1)];
        let mut stream = http.events(filter, None).await;
        for index in (1..=LAST).filter(|index| filter.is_empty() || subject(*index) == "a") {
            assert_eq!(stream.operation().await.1, index, "stream {number}");
        }
        stream
    };
    let ((), mut streams) = tokio::join!(writing, join_all((0..10).map(follow)));
    for index in 1..=LAST {
        assert_eq!(stalled.operation().await.1, index);
    }
    streams.push(stalled);
    let watchers = async || {
        let metrics = processes::http::get(cluster.replicator_http_port(1), "/metrics").await?;
        let line = metrics
            .body
            .lines()
            .find(|line| line.starts_with("raft_replicator_watchers "));
        Ok::<_, String>(line.unwrap().rsplit(' ').next().unwrap().to_owned())
    };
    eventually("one watch for each filter", async || {
        let index = http.append("a", "x").await;
        for stream in &mut streams {
            assert_eq!(stream.operation().await.1, index);
        }
        watchers()
            .await
            .and_then(|count| if count == "2" { Ok(()) } else { Err(count) })
    })
    .await;
    assert_eq!(metric(&cluster, 1, "raftlog_node_http_event_streams").await, 11);
    drop(streams);
    eventually("everything to be released", async || {
        let slots = metric(&cluster, 1, "raftlog_node_watchers").await;
        let held = (
            watchers().await?,
            slots,
            metric(&cluster, 1, "raftlog_node_http_buffer_bytes").await,
        );
        if held == ("0".to_owned(), 0, 0) {
            Ok(())
        } else {
            Err(format!("{held:?}"))
        }
    })
    .await;
}
