//! Operations leave a cluster as lines of JSON, and `raftctl import` brings them into another.

use std::io::{PipeWriter, Write as _};
use std::ops::Range;

use processes::cluster::{TestCluster, TestClusterConfig};
use processes::process::TestProcess;
use processes::wait::eventually;
use processes::{binaries, http};
use serde_json::{Value, json};

const TIME: &str = "2020-01-31T12:00:00.000001Z";

async fn event_store(members: u32) -> TestCluster {
    let mut options = TestClusterConfig::quick()
        .of(members)
        .with_node_flags(&["--retain-all", "--allow-erasure"]);
    options.replicator_flags = vec!["--retain-all".to_owned(), "--executor=none".to_owned()];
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

fn start_import(cluster: &TestCluster) -> (TestProcess, PipeWriter) {
    let (reader, writer) = std::io::pipe().expect("a pipe can be made");
    let arguments = cluster.with_addresses(&["import", "-", "--timeout=60s"]);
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
    let source = event_store(1).await;
    let binary = json!({"subject": "b", "headers": {"type": "t"}, "operation_hex": "ff00", "time": TIME});
    let input = format!("{binary}\n{}", orders(0..6));
    assert_eq!(import(&source, &input).await["imported"], 7);
    output(&source, "erase --subject o/0 --yes").await;
    let kept = contents(&output(&source, "watch -o json --subject b --subject o/1 --subject o/2").await);
    assert_eq!(
        json!(kept[0]),
        json!(["b", {"type": "t", "original-time": TIME}, null, "/wA="])
    );

    let target = event_store(1).await;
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
async fn import_continues_after_a_correction_and_tells_inputs_apart() {
    let cluster = event_store(1).await;
    let file = cluster.directory().join("input.jsonl").display().to_string();
    std::fs::write(&file, orders(0..3) + "{\"data\n" + &orders(4..6)).expect("the file can be written");
    let failed = cluster.raftctl(&["import", &file]).await;
    assert_eq!(failed.code, 1);
    assert!(failed.stderr.concat().contains("line 4: "), "{:?}", failed.stderr);
    output(&cluster, "submit plain").await;
    for (input, imported) in [
        (orders(0..6), 3),
        (orders(0..2) + &orders(6..8), 2),
        (orders(7..9), 1),
        ("{\"data\":\"plain\"}\n".repeat(2), 2),
    ] {
        assert_eq!(import(&cluster, &input).await["imported"], imported, "{input}");
        assert_eq!(import(&cluster, &input).await["imported"], 0, "{input}");
    }
    expect_orders(&cluster, 0..9).await;
}

#[test_support::test]
async fn overlap_neither_doubles_nor_reorders_a_subject() {
    let cluster = event_store(1).await;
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
    let rejected = cluster.raftctl(&["import", &file]).await;
    assert_eq!(rejected.code, 1);
    assert!(
        rejected.stderr.concat().contains("earlier line 1 of 'o/2'"),
        "{:?}",
        rejected.stderr
    );
    let allowed = cluster
        .raftctl(&["import", &file, "--allow-reordering", "--dry-run"])
        .await;
    allowed.expect(0, &["would be imported", "Message DB", "`tenant`"]);
    assert_eq!(output(&cluster, "watch -o json").await.lines().count(), 8);
}

#[test_support::test]
async fn erasure_by_age_names_old_imports_and_can_go_by_their_time() {
    let cluster = event_store(1).await;
    import(&cluster, &orders(0..2)).await;
    output(&cluster, "submit --subject o/0 new").await;
    import(&cluster, &orders(2..4)).await;
    let erase = ["erase", "--prefix=o/", "--before=30d", "--yes", "--original-time"];
    cluster
        .raftctl(&erase[..4])
        .await
        .expect(0, &["leaves 4 imported operations", "Nothing was erased"]);
    cluster.raftctl(&erase).await.expect(0, &["matches 4 operations"]);
    let left = output(&cluster, "watch --prefix o/ -o raw").await;
    assert_eq!(left.trim_end(), "erased\nerased\nnew\nerased\nerased");
    cluster.raftctl(&erase).await.expect(0, &["Nothing was erased"]);
}

#[test_support::test]
async fn overlapping_import_brings_no_erased_data_back_and_names_doubtful_lines() {
    let cluster = event_store(1).await;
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
    let finished = cluster
        .raftctl_with(&["import", "-", "--timeout=60s"], input.as_bytes())
        .await;
    let stderr = finished.stderr.concat();
    assert!(stderr.contains("without proof (line 2)"), "{stderr}");

    // A tombstone alone does not make a new input count as already imported.
    assert_eq!(import(&cluster, &orders(12..14)).await["imported"], 2);
}

#[test_support::test]
async fn import_appends_once_despite_another_run_a_failover_and_a_kill() {
    let mut cluster = event_store(3).await;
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
