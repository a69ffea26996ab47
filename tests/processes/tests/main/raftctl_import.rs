//! Operations leave a cluster as lines of JSON, and `raftctl import` brings them into another.

use std::io::{PipeWriter, Write as _};
use std::ops::Range;

use processes::cluster::{TestCluster, TestClusterConfig};
use processes::process::TestProcess;
use processes::released::ReleasedBinaries;
use processes::wait::eventually;
use processes::{binaries, http};
use serde_json::{Value, json};

const TIME: &str = "2020-01-31T12:00:00.000001Z";

async fn start(members: u32) -> TestCluster {
    let options = TestClusterConfig::quick()
        .of(members)
        .with_node_flags(&["--allow-erasure"]);
    TestCluster::start(options).await
}

async fn output(cluster: &TestCluster, line: &str) -> String {
    let arguments: Vec<&str> = line.split(' ').collect();
    cluster.raftctl(&arguments).await.expect(0, &[]).text()
}

/// Imports a text, and returns the summary.
async fn import(cluster: &TestCluster, text: &str) -> Value {
    let arguments = ["import", "-", "-o", "json", "--timeout=60s"];
    let finished = cluster.raftctl_with(&arguments, text.as_bytes()).await;
    serde_json::from_str(&finished.expect(0, &[]).text()).expect("the summary is JSON")
}

/// Imports a text, which has to fail and leave the log as it was.
async fn expect_refusal(cluster: &TestCluster, text: &str, reason: &str) {
    let before = output(cluster, "watch -o raw").await;
    let refused = cluster.raftctl_with(&["import", "-"], text.as_bytes()).await;
    let stderr = refused.stderr.concat();
    assert!(refused.code != 0 && stderr.contains(reason), "{stderr}");
    assert_eq!(output(cluster, "watch -o raw").await, before);
}

fn start_import(cluster: &TestCluster) -> (TestProcess, PipeWriter) {
    let (reader, writer) = std::io::pipe().expect("a pipe can be made");
    let arguments = cluster.with_addresses(&["import", "-", "--follow", "--timeout=60s"]);
    let process = TestProcess::spawn_with(
        "import",
        binaries::path("raftctl"),
        &arguments,
        &[],
        reader.into(),
    );
    (process, writer)
}

fn orders(numbers: Range<u32>) -> String {
    let line = |number: u32| json!({"subject": format!("o/{}", number % 3), "data": number.to_string(), "time": TIME});
    numbers.map(|number| format!("{}\n", line(number))).collect()
}

/// Waits until the log has exactly the orders with these numbers.
async fn expect_orders(cluster: &TestCluster, numbers: Range<u32>) {
    let expected: String = numbers.map(|number| format!("{number}\n")).collect();
    eventually("each order once", async || {
        let found = output(cluster, "watch --prefix o/ -o raw").await;
        (found.trim_end() == expected.trim_end())
            .then_some(())
            .ok_or(found)
    })
    .await;
}

fn contents(lines: &str) -> Vec<[Value; 4]> {
    let content = |line: &str| {
        let operation: Value = serde_json::from_str(line).expect("a line is JSON");
        ["subject", "headers", "data", "data_base64"].map(|name| operation[name].clone())
    };
    lines.lines().map(content).collect()
}

#[test_support::test]
async fn exports_keep_their_content_and_first_time_through_imports() {
    let source = start(1).await;
    let binary = json!({"subject": "b", "headers": {"type": "t"}, "operation_hex": "ff00", "time": TIME});
    let input = format!("{binary}\n{}", orders(0..6));
    assert_eq!(import(&source, &input).await["imported"], 7);
    output(&source, "erase --subject o/0 --yes").await;
    let kept = contents(&output(&source, "watch -o json --subject b --subject o/1 --subject o/2").await);
    assert_eq!(
        json!(kept[0]),
        json!(["b", {"type": "t", "original-time": TIME}, null, "/wA="])
    );

    let target = start(1).await;
    let summary = import(
        &target,
        &output(&source, "watch -o json --searched-through").await,
    )
    .await;
    assert_eq!(summary["skipped_reserved"], 1);
    assert_eq!(summary["skipped_stubs"], 2);
    let url = format!("file://{}/archive", source.directory().display());
    output(&source, &format!("archive --once --to {url}")).await;
    let page = http::get(source.port(1), "/v1/operations?page=true")
        .await
        .expect("the node answers");
    for export in [
        page.body,
        output(&source, &format!("archive read {url} -o json")).await,
    ] {
        assert_eq!(import(&target, &export).await["already_imported"], 5);
    }
    assert_eq!(contents(&output(&target, "watch -o json").await), kept);

    for (filter, expected) in [
        ("--subject o/1 --prefix o/2", "1\n2\n4\n5"),
        ("--subject o/1 --tail 1", "4"),
        ("--prefix o/ --first 3 --last 4", "1\n2"),
        ("--subject o/ --tail 1", ""),
    ] {
        let read = output(&source, &format!("archive read {url} -o raw {filter}")).await;
        assert_eq!(read.trim_end(), expected, "{filter}");
    }

    // A repeated import brings no erased data back, even if its first operation is among them.
    output(&source, "erase --subject b --yes").await;
    let summary = import(&source, &input).await;
    assert_eq!(summary["imported"], 0);
    assert_eq!(summary["erased_since"], 3);
}

#[test_support::test]
async fn import_appends_nothing_before_a_correction_and_tells_inputs_apart() {
    let cluster = start(1).await;
    // The bad line is beyond the first submission, and beyond the buffer of a pipe.
    expect_refusal(&cluster, &(orders(0..3_000) + "{\"data\n"), "line 3001: ").await;
    output(&cluster, "submit plain").await;
    for (input, imported) in [
        (orders(0..6), 6),
        (orders(0..2) + &orders(6..8), 2),
        (orders(7..9), 1),
        ("{\"data\":\"plain\"}\n".repeat(2), 2),
    ] {
        assert_eq!(import(&cluster, &input).await["imported"], imported, "{input}");
        assert_eq!(import(&cluster, &input).await["imported"], 0, "{input}");
    }
    expect_orders(&cluster, 0..9).await;

    let overlap = "{\"data\":\"new\"}\n{\"data\":\"plain\"}\n";
    expect_refusal(&cluster, overlap, "line 2 equals").await;
    for imported in ["2 operations imported", "0 operations imported"] {
        let arguments = ["import", "-", "--allow-repeats"];
        let finished = cluster.raftctl_with(&arguments, overlap.as_bytes()).await;
        finished.expect(0, &[imported]);
    }
}

#[test_support::test]
async fn overlap_neither_doubles_nor_reorders_a_subject() {
    let cluster = start(1).await;
    import(&cluster, &(orders(1..2) + &orders(4..5))).await;
    assert_eq!(import(&cluster, &orders(0..6)).await["imported"], 4);
    assert_eq!(import(&cluster, &orders(0..6)).await["imported"], 0);
    output(&cluster, "submit --subject o/0 own").await;
    let export = output(&cluster, "watch -o json").await;
    output(&cluster, "erase --subject o/1 --yes").await;
    assert_eq!(import(&cluster, &export).await["originals"], 7);
    assert_eq!(import(&cluster, &orders(0..6)).await["imported"], 0);

    // The conflict and the unknown field are beyond the first submission.
    let file = cluster.directory().join("input.jsonl").display().to_string();
    let last = json!({"stream_name": "s", "type": "t", "data": {}, "tenant": 1});
    std::fs::write(&file, format!("{}{}{last}", orders(8..1_100), orders(5..6)))
        .expect("the file can be written");
    let rejected = cluster.raftctl(&["import", &file, "--allow-repeats"]).await;
    assert_eq!(rejected.code, 1);
    assert!(
        rejected.stderr.concat().contains("earlier line 1 of 'o/2'"),
        "{:?}",
        rejected.stderr
    );
    let allowed = cluster
        .raftctl(&[
            "import",
            &file,
            "--allow-repeats",
            "--allow-reordering",
            "--allow-gaps",
            "--dry-run",
        ])
        .await;
    allowed.expect(0, &["would be imported", "Message DB", "`tenant`"]);
    assert_eq!(output(&cluster, "watch -o json").await.lines().count(), 8);
}

#[test_support::test]
async fn erasure_by_age_goes_by_the_original_time_of_imports() {
    let cluster = start(1).await;
    import(&cluster, &orders(0..2)).await;
    output(&cluster, "submit --subject o/0 new").await;
    import(&cluster, &orders(2..4)).await;
    let client = cluster.client(raftlog_client::Options::default());
    for (ignore_original_time, range) in [(false, (1, 5)), (true, (0, 0))] {
        let dry_run = raftlog_proto::v1::EraseRequest {
            prefixes: vec!["o/".to_owned()],
            // This is in 2020, after `TIME`.
            before_micros: Some(1_600_000_000_000_000),
            dry_run: true,
            ignore_original_time,
            ..Default::default()
        };
        let found = client.erase(dry_run).await.expect("the dry run succeeds");
        assert_eq!((found.first_index, found.through), range);
    }
    let erase = ["erase", "--prefix=o/", "--before=30d", "--yes"];
    cluster
        .raftctl(&[&erase[..], &["--ignore-original-time"]].concat())
        .await
        .expect(0, &["Nothing was erased"]);
    cluster.raftctl(&erase).await.expect(0, &["matches 4 operations"]);
    let left = output(&cluster, "watch --prefix o/ -o raw").await;
    assert_eq!(left.trim_end(), "erased\nerased\nnew\nerased\nerased");
    cluster.raftctl(&erase).await.expect(0, &["Nothing was erased"]);
}

#[test_support::test]
async fn released_raftctl_erases_by_age_if_only_imports_match() {
    let released = ReleasedBinaries::unpack().path("raftctl");
    let cluster = start(1).await;
    output(&cluster, "submit --subject o/0 new").await;
    for (numbers, flags) in [(1..2, &[][..]), (2..3, &["--original-time"])] {
        import(&cluster, &orders(numbers)).await;
        let erase = [&["erase", "--prefix=o/", "--before=30d", "--yes"], flags].concat();
        let finished = processes::process::run(&released, &cluster.with_addresses(&erase), b"").await;
        finished.expect(0, &["is committed"]);
    }
    let left = output(&cluster, "watch --prefix o/ -o raw").await;
    assert_eq!(left.trim_end(), "new\nerased\nerased");
}

#[test_support::test]
async fn equal_event_in_a_later_input_is_imported_or_refused() {
    let cluster = start(1).await;
    let message = |seq: u8, nanos: u16| {
        let time = format!("2020-01-31T12:00:00.000000{nanos}Z");
        json!({"subject": "j", "seq": seq, "data": "YQ==", "time": time}).to_string()
    };
    for (input, imported) in [(message(1, 100), 1), (message(2, 900), 1), (message(2, 900), 0)] {
        assert_eq!(import(&cluster, &input).await["imported"], imported, "{input}");
    }
    expect_refusal(&cluster, &message(3, 500), "out of order").await;

    for subject in ["r", ""] {
        let line =
            |index: u8| json!({"subject": subject, "index": index, "data": "a", "time": TIME}).to_string();
        for imported in [1, 0] {
            assert_eq!(import(&cluster, &line(1)).await["imported"], imported);
        }
        expect_refusal(&cluster, &line(2), "or an equal event of the same time").await;
        let skipped = cluster
            .raftctl_with(&["import", "-", "--allow-gaps"], line(2).as_bytes())
            .await;
        skipped.expect(0, &["1 already imported"]);
        assert_eq!(import(&cluster, &(line(1) + &line(2))).await["imported"], 1);
    }
}

#[test_support::test]
async fn overlapping_import_brings_no_erased_data_back_and_refuses_doubtful_lines() {
    let cluster = start(1).await;
    import(&cluster, &orders(0..6)).await;
    assert_eq!(import(&cluster, &orders(3..8)).await["imported"], 2);
    output(&cluster, "submit --subject o/0 foreign").await;
    output(&cluster, "erase --subject o/0 --yes").await;

    // This input has no session, because its first run has found its first line.
    let summary = import(&cluster, &orders(3..8)).await;
    assert_eq!(summary["imported"], 0);
    assert_eq!(summary["unproven"]["count"], 0);

    // Among anonymous clients, the other writer's tombstone could be the copy of order 9.
    let input = orders(7..8) + &orders(9..10);
    expect_refusal(&cluster, &input, "whether line 2 was imported").await;
    let arguments = ["import", "-", "--allow-gaps"];
    let finished = cluster.raftctl_with(&arguments, input.as_bytes()).await;
    finished.expect(0, &["without proof (line 2)"]);

    // A tombstone alone neither shows that a line was imported, nor that it is new.
    expect_refusal(&cluster, &orders(12..14), "were erased").await;
    let arguments = ["import", "-", "--allow-repeats"];
    let finished = cluster.raftctl_with(&arguments, orders(12..14).as_bytes()).await;
    finished.expect(0, &["2 operations imported"]);

    // The cluster remembers this input, although all its copies are erased.
    output(&cluster, "erase --prefix o/ --yes").await;
    assert_eq!(import(&cluster, &orders(12..14)).await["erased_since"], 2);
}

#[test_support::test]
async fn pending_schedules_follow_their_events() {
    let (source, target) = tokio::join!(start(1), start(1));
    output(&source, "submit --subject o/1 placed").await;
    for name in ["kept", "later-cancelled", "cancelled"] {
        output(
            &source,
            &format!("schedule set --subject o/1 --name {name} --after 1d x"),
        )
        .await;
    }
    output(&source, "schedule cancel --subject o/1 --name cancelled").await;
    let pending = async |cluster: &TestCluster| -> Vec<[Value; 2]> {
        let list = output(cluster, "schedule list --subject o/1 -o json").await;
        let parsed = list
            .lines()
            .map(|line| serde_json::from_str::<Value>(line).expect("a line is JSON"));
        parsed
            .map(|it| [it["name"].clone(), it["due_time"].clone()])
            .collect()
    };

    let url = format!("file://{}/archive", source.directory().display());
    output(&source, &format!("archive --once --to {url}")).await;
    let archive = format!("archive read {url}");
    for command in [
        "watch",
        "watch --to 2",
        "watch --limit 1",
        "watch --last 1",
        "watch --stale",
        "watch --from 2 --searched-through",
        &archive,
    ] {
        let export = output(&source, &format!("{command} -o json --prefix o/")).await;
        assert_eq!(export.lines().count(), 1);
        expect_refusal(&target, &export, "--prefix '$schedule/o/'").await;
    }

    let before_schedules = output(&source, "watch -o json --prefix o/ --to 1").await;
    assert!(
        !before_schedules.contains("omits_schedules"),
        "{before_schedules}"
    );

    let first = output(&source, "watch -o json --prefix o/ --prefix $schedule/o/").await;
    assert_eq!(import(&target, &first).await["schedules"]["set"], 2);
    assert_eq!(pending(&target).await.len(), 2);
    assert_eq!(pending(&target).await, pending(&source).await);

    output(&source, "schedule cancel --subject o/1 --name later-cancelled").await;
    let second = output(&source, "watch -o json").await;
    for (export, cancelled, already_set) in [(&second, 1, 1), (&first, 0, 2)] {
        let expected = json!({"set": 0, "already_set": already_set, "cancelled": cancelled});
        assert_eq!(import(&target, export).await["schedules"], expected);
        assert_eq!(pending(&target).await, pending(&source).await);
    }

    for cluster in [&target, &source] {
        output(cluster, "schedule set --subject o/2 --name own --after 1d x").await;
    }
    output(&source, "submit --subject o/2 paid").await;
    output(&source, "schedule cancel --subject o/2 --name own").await;
    let third = output(&source, "watch -o json").await;
    expect_refusal(&target, &third, "this cluster has set itself").await;
}

#[test_support::test]
async fn cluster_with_a_cap_gets_nothing_of_an_input_that_it_cannot_hold() {
    let options = TestClusterConfig::quick().of(1);
    let cluster = TestCluster::start(options.with_replicator_flags(&["--retain-operations=5000"])).await;
    let schedule = json!({"subject": "$schedule/o/1#n", "data": "{\"after_micros\":1}\nx", "time": TIME});
    expect_refusal(
        &cluster,
        &format!("{}{schedule}", orders(0..1)),
        "--skip-schedules",
    )
    .await;
    expect_refusal(&cluster, &orders(0..5_001), "keeps only 5000").await;
}

#[test_support::test]
async fn import_appends_once_despite_another_run_a_failover_and_a_kill() {
    let mut cluster = start(3).await;
    let (mut process, mut pipe) = start_import(&cluster);
    let mut send = |numbers: Range<u32>| {
        pipe.write_all(orders(numbers).as_bytes())
            .expect("the import reads");
    };
    send(0..2);
    expect_orders(&cluster, 0..2).await;

    // This submission comes after the search of the first run, as that of a killed run can.
    output(&cluster, "submit --subject other x").await;
    assert_eq!(import(&cluster, &orders(0..5)).await["imported"], 3);
    send(2..10);
    expect_orders(&cluster, 0..10).await;

    let leader = cluster.leader().await;
    send(10..300);
    cluster.node(leader).kill().await;
    send(300..600);
    cluster.node(leader).start();
    expect_orders(&cluster, 0..600).await;

    send(600..1_000);
    process.kill().await;
    import(&cluster, &orders(0..3_000)).await;
    expect_orders(&cluster, 0..3_000).await;
}
