//! The chart's alerts and dashboard: they use metrics that exist, and every alert has a runbook.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::process::Command;

use documentation::root;
use regex::Regex;
use serde_json::{Value, json};
use test_support::requirements;

use super::headings;

const ALERTS: &str = "charts/raft-operator/files/alerts";
const DASHBOARD: &str = "charts/raft-operator/files/dashboard.json";
const RUNBOOKS: &str = "docs/runbooks.md";
/// Rows of the dashboard have 24 columns.
const COLUMNS: u64 = 24;

fn read(path: &str) -> String {
    fs::read_to_string(root().join(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
}

/// All alerts by name.
fn alerts() -> BTreeMap<String, Value> {
    let mut alerts = BTreeMap::new();
    for file in ["cluster.yaml", "operator.yaml"] {
        let rules: Value = serde_saphyr::from_str(&read(&format!("{ALERTS}/{file}"))).unwrap();
        for group in rules["groups"].as_array().unwrap() {
            for rule in group["rules"].as_array().unwrap() {
                let name = rule["alert"].as_str().unwrap().to_owned();
                assert!(alerts.insert(name.clone(), rule.clone()).is_none(), "two {name}");
            }
        }
    }
    alerts
}

fn panels() -> Vec<Value> {
    let dashboard: Value = serde_json::from_str(&read(DASHBOARD)).unwrap();
    dashboard["panels"].as_array().unwrap().clone()
}

/// All queries of the dashboard, with values in place of its variables.
fn queries() -> Vec<String> {
    let dashboard: Value = serde_json::from_str(&read(DASHBOARD)).unwrap();
    let panels = panels();
    let of_panels = panels
        .iter()
        .filter_map(|panel| panel["targets"].as_array())
        .flatten();
    let annotations = dashboard["annotations"]["list"].as_array().unwrap();
    let queries = of_panels
        .chain(annotations)
        .map(|query| query["expr"].as_str().unwrap());
    queries.map(with_values).collect()
}

fn with_values(query: &str) -> String {
    query
        .replace("$__rate_interval", "1m")
        .replace("$namespace", "shop")
        .replace("$raftcluster", "demo")
}

#[test_support::test]
fn alerts_and_dashboard_use_documented_metrics() {
    let rows = Regex::new(r"(?m)^\| `([a-z_]+)` \|").unwrap();
    let page = read("docs/reference/metrics.md") + &read("docs/reference/archiver.md");
    let documented: BTreeSet<&str> = rows
        .captures_iter(&page)
        .filter_map(|found| Some(found.get(1)?.as_str()))
        .collect();
    let metric = Regex::new(r"\b(?:raft|process_|connections_|log_|story_)[a-z_]+\b").unwrap();
    let alerts = alerts();
    let expressions = alerts.values().map(|alert| alert["expr"].as_str().unwrap());
    let mut used = 0;
    for expression in expressions.map(str::to_owned).chain(queries()) {
        for name in metric.find_iter(&expression).map(|found| found.as_str()) {
            if name == "raftcluster" {
                continue;
            }
            used += 1;
            let bare = ["_bucket", "_sum", "_count"]
                .iter()
                .find_map(|suffix| name.strip_suffix(suffix))
                .unwrap_or(name);
            assert!(
                documented.contains(bare),
                "docs/reference/metrics.md lists no metric {name}: {expression}"
            );
        }
    }
    assert!(used > 50, "{used} metrics");
}

#[test_support::test]
fn every_alert_has_a_runbook() {
    let runbooks = headings(&root().join(RUNBOOKS));
    let alerts = alerts();
    for (name, alert) in &alerts {
        let anchor = name.to_lowercase();
        assert!(runbooks.contains(&anchor), "{RUNBOOKS} has no section {name}");
        assert_eq!(
            alert["annotations"]["runbook_url"],
            format!("{RUNBOOKS}#{anchor}"),
            "{name}"
        );
        let severity = alert["labels"]["severity"].as_str();
        assert!(
            severity.is_some_and(|severity| ["critical", "warning"].contains(&severity)),
            "{name}: severity {severity:?}"
        );
        for part in [
            &alert["for"],
            &alert["annotations"]["summary"],
            &alert["annotations"]["description"],
        ] {
            assert!(
                part.as_str().is_some_and(|text| !text.is_empty()),
                "{name}: {alert}"
            );
        }
    }
    let sections = Regex::new(r"(?m)^### (Raft\w+)$").unwrap();
    for section in sections.captures_iter(&read(RUNBOOKS)) {
        assert!(
            alerts.contains_key(&section[1]),
            "there is no alert {}",
            &section[1]
        );
    }
}

#[test_support::test]
fn panels_of_the_dashboard_have_their_own_positions() {
    let mut ids = BTreeSet::new();
    let mut taken = BTreeSet::new();
    for panel in panels() {
        let title = panel["title"].as_str().unwrap();
        assert!(
            ids.insert(panel["id"].as_u64().unwrap()),
            "{title}: its ID is taken"
        );
        let position = |key: &str| panel["gridPos"][key].as_u64().unwrap();
        assert!(position("x") + position("w") <= COLUMNS, "{title} is too wide");
        for x in position("x")..position("x") + position("w") {
            for y in position("y")..position("y") + position("h") {
                assert!(taken.insert((x, y)), "{title} covers another panel");
            }
        }
        if panel["type"] != "row" {
            assert_eq!(panel["datasource"]["uid"], "${datasource}", "{title}");
            assert!(panel["description"].is_string(), "{title} has no description");
        }
    }
}

/// Runs promtool of Prometheus; its output if it fails.
fn promtool(arguments: &[&str]) -> Result<(), String> {
    let output = Command::new("promtool")
        .args(arguments)
        .current_dir(root())
        .output()
        .unwrap();
    let said = [output.stdout, output.stderr].concat();
    let said = String::from_utf8_lossy(&said).into_owned();
    if output.status.success() {
        Ok(())
    } else {
        Err(said)
    }
}

#[test_support::test(Prometheus)]
fn alerts_fire_when_they_should() {
    requirements::binary("promtool");
    let cluster = format!("{ALERTS}/cluster.yaml");
    let operator = format!("{ALERTS}/operator.yaml");
    promtool(&[
        "check",
        "rules",
        "--lint=all",
        "--lint-fatal",
        &cluster,
        &operator,
    ])
    .unwrap_or_else(|said| panic!("{said}"));
    let tests =
        ["cluster", "operator", "trends"].map(|name| format!("tests/documentation/alerts/{name}.yaml"));
    promtool(&["test", "rules", &tests[0], &tests[1], &tests[2]]).unwrap_or_else(|said| panic!("{said}"));
    for name in alerts().keys() {
        assert!(
            tests.iter().any(|test| read(test).contains(name.as_str())),
            "no test expects {name}"
        );
    }
}

#[test_support::test(Prometheus)]
fn queries_of_the_dashboard_are_valid() {
    requirements::binary("promtool");
    let queries = queries();
    let rules: Vec<Value> = queries
        .iter()
        .enumerate()
        .map(|(number, query)| json!({"record": format!("query:{number}"), "expr": query}))
        .collect();
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("rules.yaml");
    let rules = json!({"groups": [{"name": "dashboard", "rules": rules}]});
    fs::write(&file, rules.to_string()).unwrap();
    promtool(&["check", "rules", file.to_str().unwrap()]).unwrap_or_else(|said| panic!("{said}"));
}

#[test_support::test(Prometheus)]
fn the_dashboard_shows_commit_times_the_archive_and_no_rate_for_a_restore() {
    requirements::binary("promtool");
    let series = |name: &str, values: &str| json!({"series": format!("{name}{{namespace=\"shop\",raftcluster=\"demo\"}}"), "values": values});
    // Two operations a second, which take 1/32 s each. After two minutes, operation 5,000 is restored.
    let input = [
        series("raftlog_node_commit_index", "9000+30x8 5000+30x8"),
        series("raftlog_node_last_index", "9000+30x8 5000+30x8"),
        series("raftlog_node_is_leader", "1x17"),
        series("raftlog_node_commit_seconds_count", "0+32x17"),
        series("raftlog_node_commit_seconds_sum", "0+1x17"),
        series("raftlog_archive_index", "8990+30x8"),
    ];
    let expected = [
        ("Operations per second", "2m", Some(2.0)),
        ("Operations per second", "2m30s", None),
        ("Operations per second", "4m", Some(2.0)),
        ("Time until commit", "2m", Some(0.031_25)),
        ("Operations to archive", "2m", Some(10.0)),
    ];
    let checks = expected.map(|(title, time, value)| {
        let panel = panels()
            .into_iter()
            .find(|panel| panel["title"] == title)
            .unwrap();
        let query = with_values(panel["targets"][0]["expr"].as_str().unwrap());
        let samples = Vec::from_iter(value.map(|value| json!({"labels": "{}", "value": value})));
        json!({"expr": query, "eval_time": time, "exp_samples": samples})
    });
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("test.yaml");
    let tests = json!({"tests": [{"interval": "15s", "input_series": input, "promql_expr_test": checks}]});
    fs::write(&file, tests.to_string()).unwrap();
    promtool(&["test", "rules", file.to_str().unwrap()]).unwrap_or_else(|said| panic!("{said}"));
}
