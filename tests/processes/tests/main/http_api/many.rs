//! `POST /v1/reads`, `/v1/appends` and `/v1/sessions`.

use processes::cluster::TestCluster;
use serde_json::{Value, json};

use super::client::TestHttpClient;
use super::{indexes, stable};

const ATTACHMENTS: &str = "application/vnd.raftlog.attachments";

async fn outcomes(http: &TestHttpClient, line: &str, body: &Value) -> Vec<Value> {
    let response = http.request(line, &[], body.to_string()).await.json(200);
    response["outcomes"].as_array().unwrap().clone()
}

/// The first index of each submission, or the status and the reason of its problem.
async fn append(http: &TestHttpClient, body: Value) -> Value {
    let summary = |outcome: &Value| match outcome.get("problem") {
        Some(problem) => {
            assert_eq!(problem["appended"], "no", "{problem}");
            json!([problem["status"], problem["reason"]])
        }
        None => outcome["first_index"].clone(),
    };
    let outcomes = outcomes(http, "POST /v1/appends", &body).await;
    outcomes.iter().map(summary).collect()
}

fn submission(subject: &str, data: &str) -> Value {
    json!({"operations": [{"subject": subject, "data": data}]})
}

fn with(mut object: Value, name: &str, value: impl Into<Value>) -> Value {
    object[name] = value.into();
    object
}

fn attachment(data: &[u8]) -> Vec<u8> {
    [&[0][..], &u32::try_from(data.len()).unwrap().to_be_bytes(), data].concat()
}

/// The document of a body, and its attachments.
fn detach(mut body: &[u8]) -> (Value, Vec<&[u8]>) {
    let mut text = Vec::new();
    let mut attachments = Vec::new();
    while let Some(at) = memchr::memchr(0, body) {
        text.extend(&body[..at]);
        let (length, rest) = body[at + 1..].split_first_chunk().unwrap();
        let data;
        (data, body) = rest.split_at(u32::from_be_bytes(*length) as usize);
        attachments.push(data);
    }
    text.extend(body);
    (serde_json::from_slice(&text).unwrap(), attachments)
}

#[test_support::test]
async fn each_item_has_its_own_outcome_through_a_follower() {
    let mut cluster = TestCluster::start(stable(3)).await;
    let leader = cluster.leader().await;
    let follower = TestHttpClient::at(cluster.address(cluster.others(&[leader])[0]));
    let at_leader = TestHttpClient::at(cluster.address(leader)).with_http2().await;
    independent_submissions(&follower).await;
    for http in [&follower, &at_leader] {
        independent_reads(http).await;
    }
    sessions(&follower, &at_leader).await;

    for node in cluster.others(&[leader]) {
        cluster.node(node).kill().await;
    }
    let body = json!({"submissions": [submission("a", "x")]}).to_string();
    let response = at_leader
        .request("POST /v1/appends?timeout=100ms", &[], body)
        .await;
    assert_eq!(response.json(504)["appended"], "unknown");
}

/// Appends the operations 1 to 5.
async fn independent_submissions(http: &TestHttpClient) {
    let if_new = |data| {
        let conditions = json!([{"subject": "a", "unchanged_since": 0}]);
        with(submission("a", data), "conditions", conditions)
    };
    let keyed = |data| with(submission("b", data), "idempotency_key", "k");
    let invalid = json!([400, "INVALID_REQUEST"]);
    let (submissions, expected): (Vec<_>, Vec<_>) = [
        (if_new("first"), json!(1)),
        (if_new("second"), json!([412, "CONDITION_FAILED"])),
        (
            with(submission("a", "x"), "condition", json!([])),
            invalid.clone(),
        ),
        (Value::Null, invalid.clone()),
        (keyed("x"), json!(2)),
        (keyed("x"), json!(2)),
        (keyed("y"), json!([422, "IDEMPOTENCY_KEY_REUSED"])),
        (with(submission("a", "x"), "idempotency_key", ""), invalid.clone()),
        (with(submission("a", "x"), "sequence", 1), invalid.clone()),
        (json!({"operations": [{"data_attachment": 0}]}), invalid),
        (submission("$a", "x"), json!([400, "INVALID_OPERATION"])),
        (
            submission("a", &"x".repeat(1 << 20)),
            json!([413, "INVALID_OPERATION"]),
        ),
        (
            json!({"operations": [{"subject": "a", "data_base64": "/wA="}, {"data": "x"}]}),
            json!(3),
        ),
    ]
    .into_iter()
    .unzip();
    assert_eq!(
        append(http, json!({"submissions": submissions})).await,
        json!(expected)
    );

    let single = submission("b", "x").to_string();
    let repeated = http
        .request("POST /v1/submissions", &[("idempotency-key", "k")], single)
        .await;
    assert_eq!(repeated.json(200)["first_index"], 2);
    let body = json!({"submissions": [submission("c", "x")]});
    let executed = &outcomes(http, "POST /v1/appends?wait=executed", &body).await[0];
    assert_eq!(
        json!([executed["first_index"], executed["count"], executed["executed"]]),
        json!([5, 1, true])
    );
}

async fn independent_reads(http: &TestHttpClient) {
    let (reads, expected): (Vec<_>, Vec<_>) = [
        (json!({"subjects": ["a"]}), json!([[1, 3], 5])),
        (json!({"subjects": []}), json!(400)),
        (json!({"subjects": [""]}), json!(400)),
        (json!({"subjects": ["a"], "form": 2}), json!(400)),
        (json!({"subjects": ["a"], "to": 0}), json!(400)),
        (json!({"subjects": ["a"], "last": 0}), json!(400)),
        (json!({"subjects": ["a"], "limit": 1, "last": 1}), json!(400)),
        (json!({"subjects": vec!["a"; 65]}), json!(400)),
        (json!({"subjects": ["a", "b"], "from": 2}), json!([[2, 3], 5])),
        (json!({"subjects": ["a"], "from": 99}), json!(404)),
        (json!({"subjects": ["a"], "to": 2}), json!([[1], 2])),
        (json!({"subjects": ["a"], "limit": 1}), json!([[1], 1])),
        (json!({"subjects": ["a"], "last": 1, "to": null}), json!([[3], 5])),
        (json!({"subjects": ["none"]}), json!([[], 5])),
    ]
    .into_iter()
    .unzip();
    let all = outcomes(http, "POST /v1/reads", &json!({"reads": reads})).await;
    let summary = |outcome: &Value| match outcome["operations"].as_array() {
        Some(operations) => json!([indexes(operations), outcome["searched_through"]]),
        None => outcome["problem"]["status"].clone(),
    };
    assert_eq!(all.iter().map(summary).collect::<Vec<_>>(), expected);
    assert_eq!(
        all[0]["operations"],
        json!(http.get("/v1/operations?subject=a").await.lines())
    );
    let only_invalid = outcomes(http, "POST /v1/reads", &json!({"reads": [{}]})).await;
    assert_eq!(summary(&only_invalid[0]), 400);
}

async fn sessions(follower: &TestHttpClient, leader: &TestHttpClient) {
    let opened = follower.request("POST /v1/sessions", &[], "").await.json(200);
    let numbered = |sequence: u64, data| with(submission("s", data), "sequence", sequence);
    let both = with(
        opened.clone(),
        "submissions",
        json!([numbered(1, "x"), numbered(2, "y")]),
    );
    for http in [follower, leader] {
        assert_eq!(append(http, both.clone()).await, json!([6, 7]));
    }
    let mixed = json!([
        numbered(1, "other"),
        submission("s", "x"),
        with(numbered(3, "x"), "idempotency_key", "k"),
        numbered(3, "z"),
    ]);
    assert_eq!(
        append(follower, with(opened, "submissions", mixed)).await,
        json!([
            [422, "SEQUENCE_REUSED"],
            [400, "INVALID_REQUEST"],
            [400, "INVALID_OPERATION"],
            8
        ])
    );
    let never_opened = with(both.clone(), "client_id", "~unknown");
    assert_eq!(
        append(follower, never_opened).await[0],
        json!([410, "SESSION_EXPIRED"])
    );
    assert_eq!(
        append(follower, with(both, "client_id", "own")).await,
        json!([9, 10])
    );
}

#[test_support::test]
async fn requests_have_limits_and_carry_attachments() {
    let cluster = TestCluster::start(stable(1)).await;
    let http = TestHttpClient::at(cluster.address(1)).with_http2().await;
    refusals(&http).await;
    attachments(&http).await;

    let most = json!({"submissions": vec![submission("most", "x"); 1_024]});
    assert_eq!(append(&http, most).await, json!(Vec::from_iter(4..1_028)));
    let mut reads = vec![json!({"subjects": ["most"], "last": 2}); 255];
    reads.push(json!({"subjects": ["most"]}));
    let mut all = outcomes(&http, "POST /v1/reads", &json!({"reads": reads})).await;
    assert_eq!(all.pop(), Some(json!({"needs_stream": true})));
    let found = all.iter().map(|it| indexes(it["operations"].as_array().unwrap()));
    assert_eq!(found.collect::<Vec<_>>(), [[1_026, 1_027]; 255]);
}

async fn refusals(http: &TestHttpClient) {
    let list = |count, submission: Value| json!({"submissions": vec![submission; count]});
    let one = list(1, submission("a", "x"));
    let read = json!({"subjects": ["a"]});
    let many_operations = json!({"operations": vec![json!({"data": "x"}); 1_024]});
    for (path, body, status) in [
        ("reads", json!({"reads": []}), 400),
        ("reads", json!([read]), 400),
        ("reads", json!({"reads": vec![&read; 257]}), 400),
        ("reads?stale=true", json!({"reads": [read]}), 400),
        (
            "reads",
            json!({"reads": [{"subjects": ["a".repeat(128 << 10)]}]}),
            413,
        ),
        ("appends", list(0, Value::Null), 400),
        ("appends", list(1_025, submission("a", "x")), 400),
        ("appends", with(one.clone(), "client_id", ""), 400),
        ("appends", with(one.clone(), "acknowledged_through", 1), 400),
        ("appends", with(one.clone(), "conditions", json!([])), 400),
        ("appends", list(5, submission("a", &"x".repeat(900_000))), 413),
        ("appends", list(65, many_operations), 413),
    ] {
        let response = http
            .request(&format!("POST /v1/{path}"), &[], body.to_string())
            .await;
        let problem = response.json(status);
        assert_eq!(problem["appended"] == "no", path == "appends", "{problem}");
    }
    for header in [("idempotency-key", "k"), ("raftlog-header-a", "b")] {
        let response = http.request("POST /v1/appends", &[header], one.to_string()).await;
        response.problem(400, "INVALID_REQUEST");
    }
    assert!(http.get("/v1/operations").await.lines().is_empty());
}

/// Appends the operations 1 to 3.
async fn attachments(http: &TestHttpClient) {
    let short = b"\0\xff\n".to_vec();
    let long: Vec<u8> = (0..=255).cycle().take(1_000_000).collect();
    let attached =
        |subject, position| json!({"operations": [{"subject": subject, "data_attachment": position}]});
    let submissions = [
        attached("long", 1),
        attached("short", 0),
        attached("short", 0),
        submission("short", "text"),
    ];
    let document = json!({"submissions": submissions}).to_string().into_bytes();
    let body = [document, attachment(&short), attachment(&long)].concat();
    let content_type = [("content-type", ATTACHMENTS)];
    let cut = http
        .request("POST /v1/appends", &content_type, body[..body.len() - 1].to_vec())
        .await;
    cut.problem(400, "INVALID_REQUEST");
    let response = http
        .request("POST /v1/appends", &content_type, body)
        .await
        .json(200);
    let appended = response["outcomes"].as_array().unwrap().iter();
    assert_eq!(
        appended.map(|it| it["first_index"].clone()).collect::<Value>(),
        json!([1, 2, null, 3])
    );

    let accept = [("accept", ATTACHMENTS)];
    let reads = json!({"reads": [{"subjects": ["long"]}, {"subjects": ["short"]}]});
    let response = http.request("POST /v1/reads", &accept, reads.to_string()).await;
    assert_eq!(response.headers["content-type"], ATTACHMENTS);
    let (document, data) = detach(&response.body);
    assert_eq!(document["outcomes"][0], json!({"needs_stream": true}));
    assert_eq!(document["outcomes"][1]["operations"][1].get("data"), None);
    assert_eq!(data, [&short[..], b"text"]);

    let response = http
        .request("GET /v1/operations?page=true&limit=2", &accept, "")
        .await;
    let (page, data) = detach(&response.body);
    assert_eq!(indexes(page["operations"].as_array().unwrap()), [1, 2]);
    assert_eq!(page["next"], 3);
    assert!(data == [&long[..], &short[..]]);
}
