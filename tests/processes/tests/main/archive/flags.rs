//! Ranges of `archive read`, the period of `--keep`, and the permissions of files.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use processes::cluster::{TestCluster, TestClusterConfig};
use processes::{binaries, process};

use super::{archive, submit, url};

#[test_support::test]
async fn last_is_an_index_and_tail_is_a_count() {
    let cluster = TestCluster::start(TestClusterConfig::quick().of(1)).await;
    for numbers in [1..=4, 5..=6] {
        submit(&cluster, numbers).await;
        archive(&cluster, &["--once"]).await.expect(0, &[]);
    }
    for (flags, numbers) in [
        (&["--last", "3"][..], 1..=3),
        (&["--tail", "3"], 4..=6),
        (&["--tail", "99"], 1..=6),
        (&["--tail", "2", "--last", "5"], 4..=5),
    ] {
        let read = archive(&cluster, &[&["read", "-o", "raw"], flags].concat()).await;
        let expected: Vec<_> = numbers.map(|number| format!("operation-{number}")).collect();
        assert_eq!(read.expect(0, &[]).text().lines().collect::<Vec<_>>(), expected);
    }
    for flags in [["--first", "5", "--last", "3"], ["--first", "5", "--tail", "3"]] {
        let rejected = archive(&cluster, &[&["read"], &flags[..]].concat()).await;
        rejected.expect(2, &[flags[0], flags[2]]);
    }
}

#[test_support::test]
async fn period_is_spelled_out_with_a_warning_if_it_is_short() {
    let cluster = TestCluster::start(TestClusterConfig::quick().of(1)).await;
    submit(&cluster, 1..=2).await;
    for flag in ["--keep", "--erase-after"] {
        archive(&cluster, &["--once", flag, "6m"])
            .await
            .expect(2, &["6min"]);
    }
    let short = archive(&cluster, &["--once", "--keep", "6min"]).await;
    short.expect(0, &["read as 6 minutes", "shorter than the snapshot interval"]);
    let long = archive(&cluster, &["--once", "--keep", "30d"]).await;
    assert!(long.expect(0, &["read as 30 days"]).stderr.is_empty(), "{long:?}");
    let for_scripts = archive(&cluster, &["--once", "--keep", "30d", "-o", "json"]).await;
    assert_eq!(super::json(&for_scripts)["keep_seconds"], 2_592_000.0);
}

#[test_support::test]
async fn files_and_directories_follow_the_umask() {
    let cluster = TestCluster::start(TestClusterConfig::quick().of(1)).await;
    submit(&cluster, 1..=2).await;
    let raftctl = binaries::path("raftctl").display().to_string();
    let mut arguments = ["-c", r#"umask 027 && exec "$0" "$@""#, &raftctl]
        .map(str::to_owned)
        .to_vec();
    arguments.extend(cluster.with_addresses(&["archive", "--to", &url(&cluster), "--once"]));
    process::run(Path::new("/bin/sh"), &arguments, &[])
        .await
        .expect(0, &[]);
    let mut paths = vec![cluster.directory().join("archive")];
    let mut files = 0;
    while let Some(path) = paths.pop() {
        let mode = path.metadata().expect("it exists").permissions().mode() & 0o777;
        assert_eq!(
            mode,
            if path.is_dir() { 0o750 } else { 0o640 },
            "{}",
            path.display()
        );
        match fs::read_dir(&path) {
            Ok(entries) => paths.extend(entries.map(|entry| entry.expect("an entry").path())),
            Err(_) => files += 1,
        }
    }
    assert_eq!(
        files, 6,
        "the check, a segment, the level, retain-all, a manifest and its data"
    );
}
