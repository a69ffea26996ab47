//! Tags on every path of appending and in every format of reading, conditions on filters, and `until`.

use processes::cluster::TestCluster;
use processes::wait::eventually;
use serde_json::{Value, json};

use super::client::{EVENTS, HeaderPairs, TestHttpClient, TestHttpResponse};
use super::{indexes, stable};

const CLOUD_EVENT: [(&str, &str); 4] = [
    ("ce-specversion", "1.0"),
    ("ce-source", "/s"),
    ("ce-type", "t"),
    ("ce-id", "1"),
];

async fn send(http: &TestHttpClient, line: &str, body: Value) -> TestHttpResponse {
    http.request(line, &[], body.to_string()).await
}

async fn read(http: &TestHttpClient, parameters: &str) -> Vec<Value> {
    http.get(&format!("/v1/operations?{parameters}")).await.lines()
}

#[test_support::test]
async fn tags_are_appended_read_guarded_consumed_and_erased() {
    let mut cluster = TestCluster::start(stable(1).with_node_flags(&["--allow-erasure"])).await;
    let http = TestHttpClient::at(cluster.address(1));
    append_on_every_path(&http).await;
    // The default executor prints no data, although the operation has no subject.
    cluster
        .replicator(1)
        .process()
        .wait_for_line("Node 1 executes op=<6 bytes> at index=1")
        .await;
    reject(&http).await;
    read_in_every_format(&http).await;
    guard(&http).await;
    follow(&http).await;
    read_until(&http).await;
    consume(&http).await;
    erase(&http).await;
}

/// Appends the operations 1 to 10. Of those, 7 sets a schedule, and 8 and 9 are its firing.
async fn append_on_every_path(http: &TestHttpClient) {
    let attached =
        r#"{"submissions": [{"operations": [{"data_attachment": 0, "tags": ["a"], "subject": "p/4"}]}]}"#;
    let structured = r#"{"specversion":"1.0","id":"2","source":"/s","type":"t","raftlogtags":"a"}"#;
    let requests: [(&str, HeaderPairs<'_>, &str); 7] = [
        ("POST /v1/operations?tag=b&tag=a&tag=%C3%A9+1", &[], "secret"),
        (
            "POST /v1/submissions",
            &[],
            r#"{"operations": [{"data": "x", "subject": "p/2", "tags": ["b", "a"]}]}"#,
        ),
        (
            "POST /v1/appends",
            &[],
            r#"{"submissions": [{"operations": [{"data": "x", "tags": ["c"]}]}]}"#,
        ),
        (
            "POST /v1/appends",
            &[("content-type", "application/vnd.raftlog.attachments")],
            &format!("{attached}\0\0\0\0\x01x"),
        ),
        ("POST /v1/cloudevents?tag=b", &CLOUD_EVENT, "x"),
        (
            "POST /v1/cloudevents?tag=d",
            &[("content-type", "application/cloudevents+json")],
            structured,
        ),
        ("PUT /v1/schedules?subject=q&name=n&after=0s&tag=e", &[], "x"),
    ];
    for (line, headers, body) in requests {
        http.request(line, headers, body.to_owned()).await.json(200);
    }
    let fired = read(http, "tags=e&follow=true&limit=1").await;
    assert_eq!(json!([fired[0]["subject"], fired[0]["index"]]), json!(["q", 9]));
    assert_eq!(http.append("p/10", "x").await, 10);
    let log = read(http, "").await;
    assert_eq!(
        log.iter().map(|it| it["tags"].clone()).collect::<Value>(),
        json!([
            ["a", "b", "é 1"],
            ["a", "b"],
            ["c"],
            ["a"],
            ["b"],
            ["a", "d"],
            ["e"],
            null,
            ["e"],
            null
        ])
    );
    assert!(!json!(log).to_string().contains("tags\":\""), "{log:?}");
}

/// Appends nothing.
async fn reject(http: &TestHttpClient) {
    let many: Vec<_> = (0..33).map(|number| format!("tag={number}")).collect();
    let schedule = "PUT /v1/schedules?subject=q&name=n&after=1h";
    for (line, headers) in [
        ("POST /v1/operations?", &[][..]),
        ("POST /v1/cloudevents?", &CLOUD_EVENT),
        (schedule, &[]),
    ] {
        for tags in ["tag=", "tag=a,b", "tag=%0A", &many.join("&")] {
            let response = http.request(&format!("{line}&{tags}"), headers, "x").await;
            assert_eq!(
                response.problem(400, "INVALID_OPERATION")["appended"],
                "no",
                "{line} {tags}"
            );
        }
    }
    for line in ["POST /v1/operations", schedule] {
        let forged = http.request(line, &[("raftlog-header-$tags", "a")], "x").await;
        forged.problem(400, "INVALID_OPERATION");
    }
    let as_in_responses = http
        .request("POST /v1/operations", &[("raftlog-tags", "a")], "x")
        .await;
    as_in_responses.problem(400, "INVALID_REQUEST");
    let alternatives: Vec<_> = (0..33).map(|number| [number.to_string()]).collect();
    let condition = json!({"tags": alternatives, "unchanged_since": 10});
    let submission = json!({"operations": [{"data": "x"}], "conditions": [condition, condition]});
    send(http, "POST /v1/submissions", submission)
        .await
        .problem(400, "INVALID_OPERATION");
    for parameters in [
        "tags=",
        "tags=a,",
        "tag=a",
        &["tags=a"; 65].join("&"),
        "until=today",
        "until=2030-01-01T00:00:00Z&follow=true",
    ] {
        http.get(&format!("/v1/operations?{parameters}"))
            .await
            .problem(400, "INVALID_REQUEST");
    }
    assert_eq!(read(http, "").await.len(), 10);
}

async fn read_in_every_format(http: &TestHttpClient) {
    let filter = "tags=a,b&tags=c";
    let lines = read(http, filter).await;
    assert_eq!(indexes(&lines), [1, 2, 3]);
    assert_eq!(indexes(&read(http, "tags=a&prefix=p/").await), [2, 4]);
    let page = http
        .get(&format!("/v1/operations?{filter}&page=true"))
        .await
        .json(200);
    assert_eq!(
        page,
        json!({"operations": lines, "next": null, "searched_through": 10})
    );
    let events = http
        .request(&format!("GET /v1/operations?{filter}&to=10"), &[EVENTS], "")
        .await;
    let events = str::from_utf8(&events.body).unwrap().lines();
    let events = events.filter_map(|line| serde_json::from_str::<Value>(line.strip_prefix("data: ")?).ok());
    assert_eq!(events.collect::<Vec<_>>(), lines);
    let reads = json!({"reads": [{"tags": [["a", "b"], ["c"]]}, {"tags": [["b"]], "prefixes": ["p/"]}, {"tags": []}]});
    let outcomes = &send(http, "POST /v1/reads", reads).await.json(200)["outcomes"];
    assert_eq!(outcomes[0], json!({"operations": lines, "searched_through": 10}));
    assert_eq!(outcomes[1]["operations"], json!([lines[1]]));
    assert_eq!(outcomes[2]["problem"]["status"], 400);
    assert_eq!(
        http.get("/v1/operations/1").await.headers["raftlog-tags"],
        "a,b,%C3%A9%201"
    );
    assert!(
        !http
            .get("/v1/operations/10")
            .await
            .headers
            .contains_key("raftlog-tags")
    );
}

async fn guard(http: &TestHttpClient) {
    for (mut condition, index, subject) in [
        (json!({"tags": [["c"], ["z"]]}), 3, ""),
        (json!({"tags": [["b"]], "prefixes": ["p/"]}), 2, "p/2"),
        (json!({"subjects": ["z"], "prefixes": ["p/1"]}), 10, "p/10"),
        (json!({"all": true}), 10, "p/10"),
    ] {
        let submit = async |condition: &Value| {
            let submission = json!({"operations": [{"data": "x"}], "conditions": [condition]});
            send(http, "POST /v1/submissions", submission).await
        };
        let last = indexes(&read(http, "last=1").await)[0];
        let is_all = condition["all"] == true;
        let (index, subject) = if is_all { (last, "") } else { (index, subject) };
        condition["unchanged_since"] = json!(index - 1);
        let failed = submit(&condition).await.problem(412, "CONDITION_FAILED");
        assert_eq!(
            json!([failed["index"], failed["subject"]]),
            json!([index, subject]),
            "{condition}"
        );
        condition["unchanged_since"] = json!(index);
        submit(&condition).await.json(200);
    }
}

/// Streams that differ only in their tags share no feed.
async fn follow(http: &TestHttpClient) {
    let mut streams = Vec::new();
    for tag in ["f", "f", "g", "g"] {
        let mut stream = http.events(&format!("tags={tag}"), None).await;
        stream.message().await;
        streams.push(stream);
    }
    let mut appended = Vec::new();
    for tag in ["f", "g", "f", "g"] {
        let response = http
            .request(&format!("POST /v1/operations?tag={tag}"), &[], "x")
            .await;
        appended.push(response.json(200)["index"].as_u64().unwrap());
    }
    for (mut stream, (parameters, first)) in
        streams
            .into_iter()
            .zip([("tags=f", 0), ("tags=f", 0), ("tags=g", 1), ("tags=g", 1)])
    {
        let (id, index) = stream.operation().await;
        assert_eq!(
            [index, stream.operation().await.1],
            [appended[first], appended[first + 2]]
        );
        assert_eq!(
            http.events(parameters, Some(&id)).await.operation().await.1,
            appended[first + 2]
        );
        assert_eq!(http.events("tags=f&tags=g", Some(&id)).await.status, 400);
    }
}

async fn read_until(http: &TestHttpClient) {
    // The replicator sends these in several messages, of which only the last says where the read ends.
    let mut long = Vec::new();
    for _ in 0..4 {
        let response = http
            .request("POST /v1/operations?tag=long", &[], vec![b'x'; 300 << 10])
            .await;
        long.push(response.json(200));
    }
    let [first, _, third, _] = indexes(&long)[..] else {
        panic!()
    };
    let until = format!("until={}", long[3]["time"].as_str().unwrap());
    let since = format!("since={}", long[1]["time"].as_str().unwrap());
    for (parameters, expected) in [
        (format!("tags=long&{until}"), first..=third),
        (until.clone(), 1..=third),
        (format!("{since}&{until}"), first + 1..=third),
        (format!("last=1&{until}"), third..=third),
    ] {
        let response = http.get(&format!("/v1/operations?{parameters}")).await;
        assert_eq!(
            indexes(&response.lines()),
            Vec::from_iter(expected),
            "{parameters}"
        );
        assert_eq!(response.headers["raftlog-searched-through"], third.to_string());
    }
    for (from, next) in [(first, json!(third)), (third, Value::Null)] {
        let page = http
            .get(&format!("/v1/operations?page=true&limit=2&from={from}&{until}"))
            .await;
        assert_eq!(page.json(200)["next"], next);
    }
    for parameters in [
        "until=1969-01-01T00:00:00Z".to_owned(),
        format!("since=2999-01-01T00:00:00Z&{until}"),
    ] {
        assert_eq!(read(http, &parameters).await, [] as [Value; 0], "{parameters}");
    }
}

async fn consume(http: &TestHttpClient) {
    let declare = async |settings| send(http, "PUT /v1/consumers/c", settings).await;
    let created = declare(json!({"start": "first", "prefixes": ["p/"], "tags": [["b", "a"]]})).await;
    assert_eq!(created.json(201)["tags"], json!([["a", "b"]]));
    assert_eq!(declare(json!({})).await.json(200)["tags"], json!([["a", "b"]]));
    declare(json!({"tags": [["a"]]}))
        .await
        .problem(409, "CONSUMER_DIFFERS");
    let pulled = http
        .request("POST /v1/consumers/c/pull?leases=9", &[], "")
        .await
        .json(200);
    let [lease] = &pulled["leases"].as_array().unwrap()[..] else {
        panic!("{pulled}")
    };
    let operation = &lease["operations"][0];
    assert_eq!(
        json!([operation["index"], operation["tags"]]),
        json!([2, ["a", "b"]])
    );
}

async fn erase(http: &TestHttpClient) {
    let selection = json!({"tags": [["b"]], "prefixes": ["p/"], "through": 10});
    assert_eq!(
        send(http, "POST /v1/erasures", selection).await.json(200)["matched"],
        true
    );
    eventually("the stub", async || {
        let mut stubs = read(http, "tags=a&tags=b").await;
        stubs.retain(|it| it["erased"] == true);
        (indexes(&stubs) == [2])
            .then_some(())
            .ok_or_else(|| format!("{stubs:?}"))
    })
    .await;
}
