//! Lines, pages, event streams and the list of subjects.

use raftlog_proto::reason;
use serde_json::json;

use super::{ExpiredJobsFixture, ORIGIN, wait_until_expired};
use crate::consumers::ConsumerHttpClient;

const HEADER: &str = "raftlog-expired-through";
const BOTH: &str = "prefix=jobs/&prefix=orders/";

pub(super) async fn check(log: &ExpiredJobsFixture) {
    served(log).await;
    rejected(log).await;
    continued(log).await;
    let listed = log.http.get("/v1/subjects?prefix=jobs/&limit=1").await.json(200);
    assert_eq!(listed["subjects"][0]["subject"], "jobs/held");
    let response = log
        .http
        .request("GET /v1/operations?prefix=jobs/", &[("origin", ORIGIN)], "")
        .await;
    let exposed = response.headers["access-control-expose-headers"]
        .to_str()
        .unwrap();
    assert!(exposed.to_lowercase().contains(HEADER), "{exposed}");
}

async fn served(log: &ExpiredJobsFixture) {
    let ExpiredJobsFixture {
        orders: [placed, paid],
        cutoff,
        held,
        ..
    } = *log;
    for (query, expected, expired_through) in [
        ("prefix=orders/&from=2".to_owned(), vec![placed, paid], None),
        (format!("from={placed}&to={placed}"), vec![placed], None),
        (format!("from={placed}&limit=1"), vec![placed], None),
        (format!("prefix=jobs/&from={paid}"), vec![held], None),
        ("prefix=jobs/&from=1".to_owned(), vec![held], Some(cutoff)),
        ("subject=jobs/a".to_owned(), vec![], Some(cutoff)),
        ("prefix=jobs/&from=2&last=9".to_owned(), vec![held], Some(cutoff)),
        (
            format!("{BOTH}&last=9&follow=true&to={held}"),
            vec![placed, paid, held],
            Some(cutoff),
        ),
        (
            format!("from={placed}&limit=2&skip_expired=true"),
            vec![placed, paid],
            Some(cutoff),
        ),
        (
            format!("to={paid}&last=2&skip_expired=true"),
            vec![placed, paid],
            Some(cutoff),
        ),
        (
            format!("from={cutoff}&to={cutoff}&skip_expired=true"),
            vec![],
            Some(cutoff),
        ),
    ] {
        let response = log.http.get(&format!("/v1/operations?{query}")).await;
        let indexes: Vec<_> = response
            .lines()
            .iter()
            .map(|it| it["index"].as_u64().unwrap())
            .collect();
        let header = response
            .headers
            .get(HEADER)
            .map(|it| it.to_str().unwrap().parse::<u64>().unwrap());
        assert_eq!((indexes, header), (expected, expired_through), "{query}");
    }
}

async fn rejected(log: &ExpiredJobsFixture) {
    let inside = log.inside.index;
    for rest in [
        String::new(),
        format!("/{inside}"),
        format!("?to={inside}"),
        "?follow=true".to_owned(),
        "?last=99".to_owned(),
        "?prefix=jobs/&since=2020-01-01T00:00:00Z".to_owned(),
        format!("?{BOTH}&from=2"),
        format!("?{BOTH}&from=2&expired_through={inside}"),
    ] {
        let problem = log
            .http
            .get(&format!("/v1/operations{rest}"))
            .await
            .problem(410, reason::OUT_OF_RANGE);
        assert_eq!(problem["expired_through"], log.cutoff, "{rest}");
        assert_eq!(problem.get("first_index"), None, "{rest}");
    }
}

async fn continued(log: &ExpiredJobsFixture) {
    let page = log
        .http
        .get(&format!("/v1/operations?{BOTH}&page=true&limit=1"))
        .await
        .json(200);
    let next = format!(
        "/v1/operations?{BOTH}&from={}&expired_through={}&expiry_checksum={}",
        log.orders[0] + 1,
        page["expired_through"],
        page["expiry_checksum"]
    );
    assert_eq!(log.http.get(&next).await.lines().len(), 2);

    let mut events = log.http.events(BOTH, None).await;
    assert_eq!(events.headers[HEADER], log.cutoff.to_string());
    let (id, first) = events.operation().await;
    let (_, second) = log.http.events(BOTH, Some(&id)).await.operation().await;
    assert_eq!([first, second], log.orders);
}

/// The cutoff of `jobs/` passes the held job, but stays below that of `metrics/`.
pub(super) async fn check_lower_cutoff(log: &ExpiredJobsFixture) {
    let highest = log.http.append("metrics/a", "gone").await;
    wait_until_expired(&log.http, highest).await;
    let filter = format!("{BOTH}&prefix=metrics/");
    let mut events = log.http.events(&filter, None).await;
    assert_eq!(events.headers[HEADER], highest.to_string());
    let (id, first) = events.operation().await;
    let checksum = events.headers["raftlog-expiry-checksum"].to_str().unwrap();
    let rest = format!(
        "from={}&expired_through={highest}&expiry_checksum={checksum}",
        first + 1
    );
    let paths = [
        filter.as_str(),
        "subject=orders/1&subject=jobs/held&subject=metrics/a",
    ]
    .map(|selected| format!("/v1/operations?{selected}&{rest}"));
    for path in &paths {
        assert_eq!(log.http.get(path).await.lines().len(), 2);
    }

    let worker = ConsumerHttpClient::new(&log.http, "worker");
    assert!(worker.end(&worker.lease("max=1").await, json!({})).await);
    wait_until_expired(&log.http, log.held).await;
    for path in &paths {
        log.http.get(path).await.problem(410, reason::OUT_OF_RANGE);
    }
    let line = format!("GET /v1/operations?{filter}&to={highest}");
    let headers = [("accept", "text/event-stream"), ("last-event-id", id.as_str())];
    let resumed = log.http.request(&line, &headers, "").await;
    resumed.problem(410, reason::OUT_OF_RANGE);
}
