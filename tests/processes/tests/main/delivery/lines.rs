//! The input of commands, and processes with several lines in flight.

use processes::cluster::{TestCluster, TestClusterConfig};
use raftlog_client::NewOperation;
use serde_json::json;

use super::{append, json, with_flags, with_script};

#[test_support::test]
async fn a_command_gets_the_fields_as_variables() {
    let script =
        r#"printf '%s|' "$RAFTLOG_SUBJECT" "$RAFTLOG_TIME" "${RAFTLOG_SUBMITTER-unset}" "$RAFTLOG_HEADERS""#;
    let cluster = TestCluster::start(with_flags(
        with_script(TestClusterConfig::quick().of(1), script),
        "--parallel 2",
    ))
    .await;
    let submit = [
        "submit",
        "--wait-for=executed",
        "-o=json",
        "--subject=a$(a) é",
        "--header=a=b c",
        "x",
    ];
    let submitted = cluster.raftctl(&submit).await;
    let submitted = json(&submitted.expect(0, &[]).text());
    let time = submitted["time"].as_str().unwrap();
    assert_eq!(submitted["result"], format!(r#"a$(a) é|{time}||{{"a":"b c"}}|"#));
}

/// The process responds only once it has four lines, and ends without a response to the fourth. The next process responds to all.
#[test_support::test]
async fn lines_do_not_wait_for_answers_and_only_unanswered_lines_are_repeated() {
    let directory = tempfile::tempdir().unwrap();
    let script = format!(
        r#"cd {}
        answer() {{ index=${{1#*:}}; echo "{{\"index\":${{index%%,*}},\"ok\":true}}"; }}
        if [ -e lines ]; then while read -r line; do printf '%s\n' "$line" >> lines; answer "$line"; done; fi
        read -r first; read -r second; read -r third; read -r fourth
        printf '%s\n' "$first" "$second" "$third" "$fourth" > lines
        answer "$first"; answer "$second"; answer "$third""#,
        directory.path().display()
    );
    let options = with_flags(
        with_script(TestClusterConfig::quick().of(1), &script),
        "--exec-mode lines --batch 10",
    );
    let cluster = TestCluster::start(options).await;
    append(
        &cluster,
        vec![NewOperation::new("x").subject("a").header("b", "c"); 6],
    )
    .await;
    cluster.wait_until_executed(6).await;
    let lines = std::fs::read_to_string(directory.path().join("lines")).unwrap();
    let lines: Vec<_> = lines.lines().map(json).collect();
    let indexes: Vec<_> = lines.iter().map(|line| line["index"].as_u64().unwrap()).collect();
    assert_eq!(indexes, [1, 2, 3, 4, 4, 5, 6]);
    let fields = ["operation", "subject", "submitter", "headers"].map(|name| lines[0][name].clone());
    assert_eq!(fields, [json!("eA=="), json!("a"), json!(""), json!({"b": "c"})]);
    assert!(lines[0]["time"].as_str().unwrap().ends_with('Z'));
}
