//! `Append`, with the generated clients.

use std::time::{Duration, SystemTime};

use processes::cluster::{TestCluster, TestClusterConfig};
use processes::events::{self, append, request, submission};
use processes::wait::eventually;
use processes::{api, http};
use raftlog_proto::error::reason_of;
use raftlog_proto::reason;
use raftlog_proto::v1::{
    AppendRequest, AppendSubmission, SubmissionOutcome, TakeSnapshotRequest, WaitFor,
    cluster_client::ClusterClient,
};
use rustix::process::Signal;
use serde_json::json;
use tonic::Code;

/// The index, or the reason with the metadata.
fn summarize(outcomes: &[SubmissionOutcome]) -> Vec<String> {
    let brief = |outcome: &SubmissionOutcome| {
        assert_eq!(
            outcome.error_reason.is_empty(),
            outcome.error_message.is_empty(),
            "{outcome:?}"
        );
        let index = Some(outcome.first_index)
            .filter(|&index| index > 0)
            .map(|index| index.to_string());
        let reason = Some(outcome.error_reason.clone()).filter(|reason| !reason.is_empty());
        let metadata = outcome
            .error_metadata
            .iter()
            .map(|(name, value)| format!("{name}={value}"));
        index
            .into_iter()
            .chain(reason)
            .chain(metadata)
            .collect::<Vec<_>>()
            .join(" ")
    };
    outcomes.iter().map(brief).collect()
}

fn keyed(key: &str, submission: AppendSubmission) -> AppendSubmission {
    AppendSubmission {
        idempotency_key: key.to_owned(),
        ..submission
    }
}

fn in_session(submissions: impl IntoIterator<Item = (u64, AppendSubmission)>) -> AppendRequest {
    let submissions = submissions
        .into_iter()
        .map(|(sequence, submission)| AppendSubmission {
            sequence,
            ..submission
        });
    AppendRequest {
        client_id: "till".to_owned(),
        ..request(submissions.collect::<Vec<_>>())
    }
}

fn wall_clock() -> u64 {
    SystemTime::UNIX_EPOCH
        .elapsed()
        .unwrap()
        .as_micros()
        .try_into()
        .unwrap()
}

async fn metric(cluster: &TestCluster, node: u32, name: &str) -> f64 {
    let text = http::get(cluster.http_port(node), "/metrics").await.unwrap().body;
    let value = text.lines().find_map(|line| {
        line.strip_prefix("raftlog_node_")?
            .strip_prefix(name)?
            .strip_prefix(' ')
    });
    value
        .unwrap_or_else(|| panic!("no {name} in {text}"))
        .parse()
        .unwrap()
}

#[test_support::test]
async fn submissions_are_atomic_conditional_and_appended_once() {
    let began = wall_clock();
    // The leader has to stay.
    let mut cluster = TestCluster::start(TestClusterConfig::with_timings("2s..3s", "100ms").of(3)).await;
    let leader = cluster.leader().await;
    let follower = cluster.others(&[leader])[0];
    let at = cluster.address(follower);
    let mut order = keyed(
        "first",
        submission(
            &[("orders/1", "placed"), ("stock/a", "taken")],
            &[("orders/1", 0)],
        ),
    );
    order.operations[0]
        .headers
        .insert("type".to_owned(), "größe".to_owned());
    let submissions = [
        order.clone(),
        submission(
            &[("orders/2", "placed"), ("stock/a", "taken")],
            &[("orders/2", 0), ("stock/a", 0)],
        ),
        submission(&[("orders/2", "placed")], &[("orders/2", 0)]),
        submission(&[("orders/3", "placed")], &[("orders/3", 4)]),
        order.clone(),
        keyed("first", submission(&[("orders/1", "other")], &[])),
    ];
    let outcomes = append(at, request(submissions))
        .await
        .expect("a new cluster has all features once it is ready");
    let expected = [
        "1",
        "CONDITION_FAILED index=2 subject=stock/a",
        "3",
        "INVALID_OPERATION",
        "1",
        "IDEMPOTENCY_KEY_REUSED index=1",
    ];
    assert_eq!(summarize(&outcomes), expected);
    let time = outcomes[0].time_micros;
    assert!(
        (began..wall_clock()).contains(&time) && outcomes[4].time_micros == time,
        "{outcomes:?}"
    );

    // A rejected submission does not use up its sequence, and a repeat is recognized before its condition fails.
    let paid = |since| submission(&[("orders/1", "paid"), ("", "noted")], &[("orders/1", since)]);
    let outcomes = append(at, in_session([(1, paid(0)), (1, paid(3)), (1, paid(3))]))
        .await
        .unwrap();
    assert_eq!(
        summarize(&outcomes),
        ["CONDITION_FAILED index=1 subject=orders/1", "4", "4"]
    );
    let outcomes = append(at, in_session([(1, submission(&[("orders/1", "paid")], &[]))]))
        .await
        .unwrap();
    assert_eq!(summarize(&outcomes), ["SEQUENCE_REUSED index=4"]);
    assert_eq!(cluster.submit(follower, "plain").await.unwrap().index, 6);

    let log = events::log(cluster.replicator_address(follower)).await;
    let seen: Vec<_> = log
        .iter()
        .map(|it| (&*it.subject, it.submission_continues))
        .collect();
    let expected = [
        ("orders/1", true),
        ("stock/a", false),
        ("orders/2", false),
        ("orders/1", true),
        ("", false),
        ("", false),
    ];
    assert_eq!(seen, expected);
    assert_eq!(
        (&log[0].headers, log[0].time_micros),
        (&order.operations[0].headers, time)
    );
    assert!(log.is_sorted_by_key(|it| it.time_micros) && log.iter().all(|it| it.submitter.is_empty()));
    let status = cluster.status(leader).await.unwrap();
    assert_eq!(
        (
            status.feature_level,
            status.attributes_from,
            status.attributes_hash
        ),
        (7, 1, log[5].attributes_hash)
    );
    assert!(
        status
            .progress
            .iter()
            .all(|it| it.replicator_feature_level == 7 && it.clock_offset_micros.is_some()),
        "{status:?}"
    );
    for (name, range) in [
        (r#"submissions_total{outcome="committed"}"#, 5.0..5.5),
        (r#"submissions_total{outcome="CONDITION_FAILED"}"#, 2.0..2.5),
        ("idempotency_keys", 1.0..1.5),
        (
            &format!(r#"clock_offset_seconds{{node="{follower}"}}"#),
            -3.0..0.1,
        ),
    ] {
        let value = metric(&cluster, leader, name).await;
        assert!(range.contains(&value), "{name} {value}");
    }

    cluster.node(leader).kill().await;
    cluster.leader_among(&cluster.others(&[leader])).await;
    let outcomes = append(at, request([order, paid(3)])).await.unwrap();
    assert_eq!(
        summarize(&outcomes),
        ["1", "CONDITION_FAILED index=4 subject=orders/1"]
    );
    assert_eq!(outcomes[0].time_micros, time);
}

#[test_support::test]
async fn each_limit_is_refused_and_appends_nothing() {
    let cluster = TestCluster::start(TestClusterConfig::quick().of(1)).await;
    let at = cluster.address(1);
    let text = |bytes: usize| "x".repeat(bytes);
    let one = |subject: &str, data: &str| submission(&[(subject, data)], &[]);
    let with_headers = |count: usize, name: &str, value: &str| {
        let mut submission = one("", "x");
        submission.operations[0].headers = (0..count)
            .map(|number| (format!("{name}{number:x}"), value.to_owned()))
            .collect();
        submission
    };
    let with_conditions = |count: usize, subject: &str| submission(&[("", "x")], &vec![(subject, 0); count]);
    let mebibyte = one("s", &text((1 << 20) - 1));
    let invalid = [
        (submission(&[], &[]), "1 to 1,024 operations"),
        (submission(&vec![("", "x"); 1_025], &[]), "1 to 1,024 operations"),
        (submission(&[("", "x"), ("a", "")], &[]), "operation 2"),
        (one("s", &text(1 << 20)), "1 MiB"),
        (one(&text(257), "x"), "256 bytes"),
        (one("a\nb", "x"), "control characters"),
        (one("$tick", "x"), "reserved"),
        (with_headers(33, "", ""), "32 headers"),
        (with_headers(1, "", &text(4_096)), "4 KiB"),
        (with_headers(1, "A", ""), "a-z"),
        (with_headers(1, "", "\r"), "control characters"),
        (with_conditions(65, "c"), "65 conditions"),
        (with_conditions(1, ""), "needs a subject"),
        (with_conditions(1, &text(257)), "256 bytes"),
        (keyed(&text(257), one("", "x")), "257 bytes"),
        (
            AppendSubmission {
                sequence: 1,
                ..one("", "x")
            },
            "no client_id",
        ),
    ];
    let alone = invalid
        .iter()
        .map(|(submission, words)| (request([submission.clone()]), *words));
    for (request, words) in alone.chain([(in_session([(1, keyed("k", one("", "x")))]), "only one of them")]) {
        let outcomes = append(at, request).await.unwrap();
        assert_eq!(summarize(&outcomes), [reason::INVALID_OPERATION], "{words}");
        assert!(outcomes[0].error_message.contains(words), "{words}: {outcomes:?}");
    }
    let valid = request([one("", "x")]);
    for (request, words) in [
        (request([]), "0 submissions"),
        (request(vec![one("", "x"); 1_025]), "1025 submissions"),
        (
            request([vec![mebibyte.clone(); 4], vec![one("", "x")]].concat()),
            "4194305 bytes",
        ),
        (
            AppendRequest {
                client_id: text(257),
                ..valid.clone()
            },
            "client_id",
        ),
        (AppendRequest { wait_for: 9, ..valid }, "wait_for"),
    ] {
        let status = append(at, request).await.expect_err(words);
        assert_eq!(
            (status.code(), reason_of(&status).as_deref()),
            (Code::InvalidArgument, Some(reason::INVALID_OPERATION))
        );
        assert!(status.message().contains(words), "{words}: {status:?}");
    }
    assert_eq!(cluster.status(1).await.unwrap().last_index, 0);

    let at_the_limits = [
        one(&text(256), "x"),
        one("$", "x"),
        with_headers(16, "", &text(255)),
        with_conditions(64, "c"),
        keyed(&text(256), submission(&vec![("", "x"); 1_024], &[])),
    ];
    assert_eq!(
        summarize(&append(at, request(at_the_limits)).await.unwrap()),
        ["1", "INVALID_OPERATION", "2", "3", "4"]
    );
    assert_eq!(
        summarize(&append(at, request(vec![mebibyte; 4])).await.unwrap()),
        ["1028", "1029", "1030", "1031"]
    );
    assert_eq!(
        append(at, request(vec![one("", "x"); 1_024])).await.unwrap()[1_023].first_index,
        2_055
    );
}

#[test_support::test]
async fn results_come_for_each_operation_or_the_outcome_says_why_not() {
    let script = r#"data=$(cat); test "$data" != bad || exit 65; printf "did %s" "$data""#;
    let command = json!(["sh", "-c", script]).to_string();
    let mut options = TestClusterConfig::quick().of(1);
    let flags = [
        "--executor",
        "exec",
        "--execute-on",
        "leader",
        "--on-failure",
        "skip",
        "--exec-command",
        &command,
    ];
    options.replicator_flags.extend(flags.map(str::to_owned));
    let mut cluster = TestCluster::start(options).await;
    let good = keyed("k", submission(&[("s", "a"), ("s", "b")], &[]));
    let bad = submission(&[("", "c"), ("", "bad")], &[]);
    let executed = |submissions: &[AppendSubmission]| AppendRequest {
        wait_for: WaitFor::Executed.into(),
        ..request(submissions)
    };
    let outcomes = append(
        cluster.address(1),
        executed(&[good.clone(), submission(&[], &[]), bad, good]),
    )
    .await
    .unwrap();
    assert_eq!(
        summarize(&outcomes),
        [
            "1",
            "INVALID_OPERATION",
            "3 NOT_EXECUTED cause=skipped index=4",
            "1"
        ]
    );
    let results = outcomes.iter().flat_map(|outcome| &outcome.results);
    let results: Vec<_> = results
        .map(|it| it.result_available.then(|| str::from_utf8(&it.result).unwrap()))
        .collect();
    assert_eq!(
        results,
        [
            Some("did a"),
            Some("did b"),
            Some("did c"),
            None,
            Some("did a"),
            Some("did b")
        ]
    );

    cluster.replicator(1).kill().await;
    let mut late = tonic::Request::new(executed(&[submission(&[("s", "late")], &[])]));
    late.set_timeout(api::CALL_TIMEOUT);
    let outcomes = api::operations(cluster.address(1))
        .append(late)
        .await
        .unwrap()
        .into_inner()
        .outcomes;
    assert_eq!(summarize(&outcomes), ["5 NOT_EXECUTED index=5"]);
}

#[test_support::test]
async fn old_conditions_are_decided_by_the_index_of_the_replicator_and_never_guessed() {
    let flags = ["--snapshot-every-operations", "10"];
    let options = TestClusterConfig::quick().of(1).with_node_flags(&flags);
    let mut cluster = TestCluster::start(options.with_cap()).await;
    let at = cluster.address(1);
    let subjects: Vec<String> = (0..64).map(|number| format!("old/{number}")).collect();
    let first: Vec<_> = subjects
        .iter()
        .map(|subject| submission(&[(subject, "x")], &[]))
        .collect();
    append(at, request(first)).await.unwrap();
    eventually("the node to compact the operations", async || {
        api::submit(at, "filler")
            .await
            .map_err(|status| status.to_string())?;
        let first = cluster
            .status(1)
            .await
            .map_err(|status| status.to_string())?
            .first_index;
        (first > 64).then_some(()).ok_or(format!("it holds {first}"))
    })
    .await;
    let snapshot = api::call(ClusterClient::new(api::channel(at)).take_snapshot(TakeSnapshotRequest {}))
        .await
        .unwrap();
    let log = events::log(cluster.replicator_address(1)).await;
    assert_eq!(
        snapshot.attributes_hash,
        log[usize::try_from(snapshot.index).unwrap() - 1].attributes_hash
    );

    // Concurrent requests, and a request with more subjects than a call to the replicator takes.
    let on = |subject: &str, since| submission(&[("", "x")], &[(subject, since)]);
    let concurrent = subjects
        .iter()
        .map(|subject| append(at, request([on(subject, 0)])));
    for (outcomes, number) in futures::future::join_all(concurrent).await.into_iter().zip(0..) {
        assert_eq!(
            summarize(&outcomes.unwrap()),
            [format!(
                "CONDITION_FAILED index={} subject=old/{number}",
                number + 1
            )]
        );
    }
    let unused = |number| {
        let conditions = (0..64).flat_map(|part| on(&format!("new/{number}/{part}"), 0).conditions);
        AppendSubmission {
            conditions: conditions.collect(),
            ..on("", 0)
        }
    };
    let large: Vec<_> = (0..64)
        .map(unused)
        .chain([on("old/8", 9), on("old/9", 9)])
        .collect();
    let outcomes = append(at, request(large)).await.unwrap();
    assert!(
        outcomes[..65].iter().all(|outcome| outcome.first_index > 0),
        "{outcomes:?}"
    );
    assert_eq!(
        summarize(&outcomes[65..]),
        ["CONDITION_FAILED index=10 subject=old/9"]
    );
    assert!(metric(&cluster, 1, "subject_lookups_total").await >= 65.0);

    cluster.replicator(1).process().signal(Signal::STOP);
    let outcomes = tokio::time::timeout(Duration::from_secs(10), append(at, request([on("old/1", 0)]))).await;
    assert_eq!(summarize(&outcomes.unwrap().unwrap()), [reason::NOT_APPENDED]);

    // The replicator continues from a snapshot, without its history.
    cluster.replicator(1).kill().await;
    cluster.replicator(1).delete_directory();
    cluster.start_all();
    let outcome = eventually("an answer of the replicator", async || {
        let outcome = append(at, request([on("old/1", 0)])).await.unwrap().remove(0);
        if outcome.error_reason == reason::NOT_APPENDED {
            Err(outcome.error_message)
        } else {
            Ok(outcome)
        }
    })
    .await;
    assert_eq!(outcome.error_reason, reason::CONDITION_TOO_OLD, "{outcome:?}");
    let first_index: u64 = outcome.error_metadata["first_index"].parse().unwrap();
    assert!(
        first_index > 64 && outcome.error_message.contains("without a cap"),
        "{outcome:?}"
    );
}
