//! The commands of raftctl that read.

use std::path::Path;

use processes::process::{self, FinishedProcess};
use processes::wait::eventually;
use serde_json::Value;

use super::ExpiredJobsFixture;

async fn run(log: &ExpiredJobsFixture, raftctl: &Path, line: &str) -> FinishedProcess {
    let words: Vec<_> = line.split(' ').collect();
    // A command that has to fail may retry until its short timeout. On a busy host, that can pass before the first response.
    eventually(line, async || {
        let finished = process::run(raftctl, &log.cluster.with_addresses(&words), b"").await;
        let errors = finished.stderr.concat();
        let is_silent = finished.stdout.is_empty() && !errors.contains("expired");
        if line.contains("--timeout") && finished.code == 1 && is_silent {
            return Err(errors);
        }
        Ok(finished)
    })
    .await
}

async fn check_what_is_kept(log: &ExpiredJobsFixture, raftctl: &Path) {
    let token = &log.inside.resume_token;
    let inside = log.inside.index;
    for (line, code, words) in [
        ("watch --prefix=orders/".to_owned(), 0, &["placed", "paid"][..]),
        (format!("watch --prefix=orders/ --resume={token}"), 0, &["paid"]),
        (format!("get {}", log.orders[0]), 0, &["placed"]),
        ("watch --prefix=jobs/".to_owned(), 0, &["waiting"]),
        ("watch --prefix=jobs/ --last=9".to_owned(), 0, &["waiting"]),
        ("subjects".to_owned(), 0, &["jobs/held"]),
        ("verify".to_owned(), 0, &[]),
        (
            format!("watch --prefix=jobs/ --resume={token} --timeout=2s"),
            1,
            &["expired"],
        ),
        (format!("get {inside} --timeout=2s"), 1, &["expired"]),
        (
            format!("submit --subject=jobs/b --unchanged-since={inside} x"),
            3,
            &["expired"],
        ),
        (
            format!("consumer add late --prefix=jobs/ --start={inside}"),
            3,
            &["expired"],
        ),
        (
            format!("consumer add worker --prefix=jobs/ --start={inside}"),
            0,
            &["--start was ignored"],
        ),
        (format!("consumer reset worker --start={inside}"), 3, &["expired"]),
        (
            "consumer reset worker --start=2020-01-01T00:00:00Z".to_owned(),
            3,
            &["expired"],
        ),
        ("consumer reset worker --start=first".to_owned(), 0, &[]),
        (
            format!("consumer redeliver worker --subject=jobs/b --from={inside}"),
            3,
            &["expired"],
        ),
    ] {
        eprintln!("raftctl {line}");
        let text = run(log, raftctl, &line).await.expect(code, words).text();
        assert!(
            !text.contains("jobs/a") && !text.contains("gone"),
            "{line}: {text}"
        );
    }
}

pub(super) async fn check(log: &ExpiredJobsFixture, raftctl: &Path) {
    check_what_is_kept(log, raftctl).await;
    let run = async |line: &str| run(log, raftctl, line).await;
    let note = format!("skipping expired operations through index {}", log.cutoff);
    run("watch")
        .await
        .expect(0, &["placed", "paid", "waiting", &note]);
    let placed = log.orders[0];
    for (end, has_note) in [
        (format!("--to={placed}"), false),
        ("--limit=1".to_owned(), false),
        (format!("--to={}", placed + 1), true),
        ("--limit=2".to_owned(), true),
    ] {
        let finished = run(&format!("watch --from={placed} {end}")).await;
        assert_eq!(finished.stderr.concat().contains(&note), has_note, "{end}");
        finished.expect(0, &["placed"]);
    }
    for (to, code, word) in [(placed, 0, "placed"), (placed + 1, 1, "expired")] {
        let line = format!("watch --skip-expired=false --from={placed} --to={to}");
        run(&line).await.expect(code, &[word]);
    }
    run("watch --skip-expired=false")
        .await
        .expect(1, &["--skip-expired"]);
    run(&format!(
        "watch --skip-expired --resume={}",
        log.inside.resume_token
    ))
    .await
    .expect(0, &["paid", &note]);
    let kept = run("watch --from=2 -o json").await.text().lines().count();
    run(&format!("watch --last={kept}")).await.expect(0, &["placed"]);
    for line in [
        format!("explain {}", log.cutoff),
        "explain --subject=jobs/a".to_owned(),
    ] {
        let text = run(&line).await.text();
        assert!(text.lines().next().unwrap().contains("expired"), "{text}");
    }
    eventually("the status of the rule", async || {
        let status: Value = serde_json::from_slice(&run("expiry status -o json").await.stdout).unwrap();
        let rule = &status["rules"][0];
        let is_complete = rule["expired_operations"] == 3 && rule["held_back_by"]["index"] == log.held;
        is_complete.then_some(()).ok_or(status.to_string())
    })
    .await;
    run("expiry status")
        .await
        .expect(0, &["jobs/=1s", "Consumer worker", "jobs/held"]);
    let lines = b"{\"data\":\"plain\"}\n{\"subject\":\"jobs/c\",\"data\":\"new\"}\n";
    let refused = log.cluster.raftctl_with(&["import", "-"], lines).await;
    refused.expect(
        1,
        &["line 2 may have been imported before", "nothing was appended"],
    );
    let now = humantime::format_rfc3339_micros(std::time::SystemTime::now());
    let recent = format!(r#"{{"subject":"jobs/c","data":"recent","time":"{now}"}}"#);
    let imported = log
        .cluster
        .raftctl_with(&["import", "-"], recent.as_bytes())
        .await;
    imported.expect(0, &["1 operation imported"]);
    log.cluster
        .raftctl_with(&["import", "-", "--allow-repeats"], lines)
        .await
        .expect(0, &[]);
    run("submit --subject=jobs/a --unchanged-since=0 again")
        .await
        .expect(0, &[]);
}
