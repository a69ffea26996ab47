//! The pages on erasure and crypto-shredding: their commands erase a secret from every byte, and a projection can forget it.

use std::fs;
use std::path::{Path, PathBuf};

use processes::cluster::{TestCluster, TestClusterConfig};
use processes::process::{self, FinishedProcess};
use processes::python::PythonInterpreter;
use processes::secrets::files_with;
use processes::{events, manual};
use serde_json::{Value, json as value};

use super::{archive, json, lose_all_data, url};
use crate::consumers::ConsumerHttpClient;
use crate::http_api::client::TestHttpClient;
use crate::parked;

const PAGE: &str = "docs/operating/erasure.md";
const SECRET: &str = "hunter2-4711";
/// The subject and the index that the page erases.
const SUBJECT: &str = "customers/42";
const INDEX: u64 = 7;
/// A projection that follows `$erase` as the page says. Each run catches up, and prints its table.
const PROJECTION: &str = r#"
import json
import sqlite3

import raftlog

db = sqlite3.connect("notes.db")
db.executescript("""
    PRAGMA secure_delete = ON;  -- Overwrites deleted rows.
    CREATE TABLE IF NOT EXISTS notes (position INTEGER PRIMARY KEY, subject TEXT, note TEXT);
    CREATE TABLE IF NOT EXISTS progress AS SELECT NULL AS token;
""")


def forget(erasure: dict) -> None:
    delete = "DELETE FROM notes WHERE position BETWEEN ? AND ? AND "
    for field, match in [("subjects", "subject = ?"), ("prefixes", "instr(subject, ?) = 1"), ("indexes", "position = ?")]:
        db.executemany(delete + match, [(erasure["from"], erasure["through"], value) for value in erasure[field]])


def apply(operation: raftlog.Operation) -> None:
    if operation.erased:  # A restore that undoes an erasure leaves a stub with the subject $erase.
        return
    if operation.subject == "$erase":
        forget(json.loads(operation.data))
    else:
        db.execute("INSERT INTO notes VALUES (?, ?, ?)", (operation.index, operation.subject, operation.data.decode()))


(token,) = db.execute("SELECT token FROM progress").fetchone()
with raftlog.Client("127.0.0.1:5001") as client:
    with client.watch("$erase", prefixes="customers/", resume_token=token, follow=False) as watch:
        for operation in watch:
            with db:  # One transaction stores the change and the token.
                apply(operation)
                db.execute("UPDATE progress SET token = ?", (operation.resume_token,))
print([note for (note,) in db.execute("SELECT note FROM notes ORDER BY position")])
"#;

/// Runs the command of the page that has these words, with the directories of this test.
async fn run_documented_command(
    cluster: &TestCluster,
    words: &str,
    directories: &[(&str, &str)],
) -> FinishedProcess {
    let blocks = manual::blocks(PAGE, "shell").concat().replace("\\\n", "");
    let line = blocks.lines().find(|line| line.contains(words)).expect(words);
    let mut line = line
        .replace("s3://backups/raftlog", &url(cluster))
        .replace("s3://backups/old", &url(cluster))
        .replace("s3://backups/new", &format!("{}-new", url(cluster)));
    for (in_page, in_test) in directories {
        line = line.replace(in_page, in_test);
    }
    cluster
        .raftctl(&line.split_whitespace().skip(1).collect::<Vec<_>>())
        .await
}

/// A program that has this database, with the address and the directory of this test.
fn program(cluster: &TestCluster, source: &str, database: &str) -> String {
    source
        .replace("127.0.0.1:5001", &cluster.address(1).to_string())
        .replace(
            database,
            &cluster.directory().join(database).display().to_string(),
        )
}

/// The files below a path that have one of these byte strings.
fn files_containing(path: &Path, needles: &[Vec<u8>]) -> Vec<PathBuf> {
    if path.is_dir() {
        let entries = fs::read_dir(path).unwrap();
        return entries
            .flat_map(|entry| files_containing(&entry.unwrap().path(), needles))
            .collect();
    }
    // Most of a log is zeros that were written ahead. No needle has a block of them.
    let mut bytes = Vec::new();
    let mut is_after_zeros = false;
    for block in fs::read(path).unwrap().chunks(512) {
        let is_zeros = block == [0; 512];
        if !(std::mem::replace(&mut is_after_zeros, is_zeros) && is_zeros) {
            bytes.extend_from_slice(block);
        }
    }
    let has = |needle: &Vec<u8>| bytes.windows(needle.len()).any(|window| window == needle);
    Vec::from_iter(needles.iter().any(has).then(|| path.to_owned()))
}

fn data_directories(cluster: &mut TestCluster) -> Vec<PathBuf> {
    let of = |node| {
        [
            cluster.node(node).directory().to_owned(),
            cluster.replicator(node).directory().to_owned(),
        ]
    };
    [1, 2].map(of).concat()
}

async fn watched(cluster: &TestCluster) -> Vec<Value> {
    let text = cluster
        .raftctl(&["watch", "--from=1", "-o", "json"])
        .await
        .expect(0, &[])
        .text();
    text.lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect()
}

/// Appends 8 operations. The secret is in the data of the operations 2, 4 and 7, which the executor and a consumer park, and in a header,
/// an idempotency key and the error of a worker. Returns that consumer.
async fn leak(cluster: &TestCluster) -> ConsumerHttpClient {
    let http = TestHttpClient::at(cluster.address(1));
    let consumer = ConsumerHttpClient::new(&http, "mailer")
        .create(value!({"start": "first"}))
        .await;
    let rejected = format!("bad\n{SECRET}");
    cluster
        .wait_until_executed(http.append("orders/1", "placed").await)
        .await;
    assert_eq!(consumer.consume(1).await, [1]);
    let header = format!("--header=token={SECRET}");
    let flags = [
        "submit",
        "--subject",
        SUBJECT,
        &header,
        "--idempotency-key",
        SECRET,
        &rejected,
    ];
    cluster.raftctl(&flags).await.expect(0, &[]);
    let lease = consumer.lease("").await;
    assert!(
        consumer
            .end(&lease, value!({"action": "park", "error": SECRET}))
            .await
    );
    consumer.flush_acks(9).await;
    let atomic = [
        ("orders/1", "paid"),
        (SUBJECT, SECRET),
        ("customers/421", "stays"),
    ];
    events::append(
        cluster.address(1),
        events::request([events::submission(&atomic, &[])]),
    )
    .await
    .unwrap();
    http.append("orders/2", "placed").await;
    assert_eq!(http.append("orders/2", rejected).await, INDEX);
    cluster
        .wait_until_executed(http.append("orders/3", "placed").await)
        .await;
    consumer
}

#[test_support::test]
async fn an_erased_secret_is_in_no_byte_of_the_new_cluster_and_its_archive() {
    let scratch = tempfile::tempdir().unwrap();
    let options = parked::options(1, scratch.path(), "leader");
    let mut cluster = TestCluster::start(options).await;
    let consumer = leak(&cluster).await;
    let original = watched(&cluster).await;
    let logged = events::log(cluster.replicator_address(1)).await;
    let old = cluster.status(1).await.unwrap();
    run_documented_command(&cluster, "--to s3://backups/old", &[])
        .await
        .expect(0, &["up to 8"]);
    run_documented_command(&cluster, "verify --from s3://backups/old", &[])
        .await
        .expect(0, &[]);
    cluster.kill_all().await;

    // The control: the search finds the secret and the hashes where they are.
    let secret = vec![SECRET.as_bytes().to_vec()];
    let hashes = logged[1..]
        .iter()
        .flat_map(|operation| [operation.running_hash, operation.attributes_hash]);
    let forms = |hash: u64| {
        let digits = |hash: u64| format!("{hash:016x}").into_bytes();
        [
            hash.to_le_bytes().to_vec(),
            digits(hash),
            digits(hash.swap_bytes()),
        ]
    };
    let hashes: Vec<_> = hashes.flat_map(forms).collect();
    let old_archive = cluster
        .directory()
        .join(format!("archive/{:016x}", old.cluster_id));
    for path in [
        cluster.node(1).directory().to_owned(),
        cluster.replicator(1).directory().to_owned(),
        old_archive.join("level3"),
        old_archive.join("snapshots"),
    ] {
        assert!(
            !files_containing(&path, &secret).is_empty() && !files_containing(&path, &hashes).is_empty(),
            "{}",
            path.display()
        );
    }
    let traces = [secret, hashes].concat();

    let node = lose_all_data(&mut cluster).await;
    let replicator = cluster.replicator(1).directory().display().to_string();
    let directories = [
        ("new/node1", node.as_str()),
        ("new/replicator1", replicator.as_str()),
    ];
    run_documented_command(&cluster, "new/node1 --id 1 --dry-run", &directories)
        .await
        .expect(0, &["Erased: the data and headers of 3 operations"]);
    // With that flag the history would be compressed, which could hide the secret from the search below.
    let uncompressed = [
        ("new/node1", node.as_str()),
        ("--replicator-data-dir new/replicator1", ""),
    ];
    run_documented_command(&cluster, "new/node1 --id 1 --yes", &uncompressed)
        .await
        .expect(0, &[]);
    cluster.start_all();
    cluster.wait_until_ready().await;
    let second = cluster.start_new_node().await;
    cluster
        .raftctl(&["member", "add", &cluster.address(second).to_string()])
        .await
        .expect(0, &[]);
    cluster.wait_until_executed(8).await;
    expect_only_the_erasure(&cluster, &original).await;

    consumer
        .request("POST /retry", value!({"all": true}))
        .await
        .json(200);
    let mut others = consumer.consume(4).await;
    others.sort_unstable();
    assert_eq!(others, [3, 5, 6, 8]);
    consumer.wait_for(value!({"parked": 0, "pending": 0})).await;
    let old_url = url(&cluster);
    let status = cluster.raftctl(&["erase", "status", "--archive", &old_url]).await;
    status.expect(1, &["predecessor"]);

    run_documented_command(&cluster, "--to s3://backups/new", &[])
        .await
        .expect(0, &["up to 8"]);
    let new_url = format!("{}-new", url(&cluster));
    let read = cluster
        .raftctl(&["archive", "read", &new_url, "-o", "json"])
        .await
        .expect(0, &[])
        .text();
    assert!(read.lines().count() == 8 && !read.contains(SECRET), "{read}");
    cluster.kill_all().await;
    let mut paths = data_directories(&mut cluster);
    paths.push(cluster.directory().join("archive-new"));
    for path in &paths {
        assert!(
            !files_with(path, b"customers/421").is_empty(),
            "{}",
            path.display()
        );
    }

    // The consumers now come from the snapshot, which has their errors.
    fs::remove_dir_all(old_archive.join("consumers")).unwrap();
    paths.push(scratch.path().join("again"));
    let again = format!("--data-dir={}/again", scratch.path().display());
    let flags = [
        "restore",
        "--erase-subject",
        SUBJECT,
        "--erase-index=7",
        &again,
        "--id=1",
        "--yes",
        "-o",
        "json",
    ];
    assert_eq!(json(&archive(&cluster, &flags).await)["erased"], 3);
    for path in paths {
        assert_eq!(files_containing(&path, &traces), [""; 0].map(PathBuf::from));
        // Objects with tombstones are compressed.
        assert_eq!(files_with(&path, SECRET.as_bytes()), [""; 0].map(PathBuf::from));
    }
}

/// Compares the operations with those before the erasure, and tries their tokens.
async fn expect_only_the_erasure(cluster: &TestCluster, original: &[Value]) {
    let restored = watched(cluster).await;
    assert_eq!(restored.len(), original.len());
    for (before, after) in original.iter().zip(&restored) {
        let mut expected = before.clone();
        let index = before["index"].as_u64().unwrap();
        if before["subject"] == SUBJECT || index == INDEX {
            expected["operation"] = value!("erased");
            expected["data"] = value!("erased");
            expected["headers"] = value!({"erased": "true"});
            expected["erased"] = value!(true);
        }
        expected["resume_token"] = after["resume_token"].clone();
        assert_eq!(*after, expected);
    }
    let token_at = |at: usize| original[at]["resume_token"].as_str().unwrap().to_owned();
    let resume = async |token: String| {
        cluster
            .raftctl(&["watch", "--resume", &token, "-o", "json"])
            .await
    };
    assert_eq!(resume(token_at(0)).await.expect(0, &[]).text().lines().count(), 7);
    // The form that a client gets if it is limited to prefixes. The time 0 matches every operation.
    let without_hash = format!("2.{}{:016x}", &token_at(7)[2..34], 0);
    for token in [token_at(1), token_at(7), without_hash] {
        let refused = resume(token).await;
        assert!(
            refused.code == 1 && refused.stdout.is_empty(),
            "{:?}",
            refused.stderr
        );
    }
}

#[test_support::test]
async fn a_projection_forgets_what_the_running_cluster_erases() {
    let mut command = PythonInterpreter::find().launcher();
    let options = TestClusterConfig::quick()
        .of(1)
        .with_node_flags(&["--allow-erasure"]);
    let cluster = TestCluster::start(options).await;
    command.extend(["-c".to_owned(), program(&cluster, PROJECTION, "notes.db")]);
    let expect_notes = async |notes: &str| {
        let ran = process::run("/usr/bin/env".as_ref(), &command, b"").await;
        assert_eq!(ran.expect(0, &[]).text().trim_end(), notes);
    };
    let http = TestHttpClient::at(cluster.address(1));
    for (subject, note) in [
        ("customers/7", "Lovelace"),
        ("customers/70", "Turing"),
        ("customers/70", "Hopper"),
        ("customers/8/calls", "Liskov"),
        ("visits/1", "today"),
    ] {
        cluster
            .wait_until_executed(http.append(subject, note).await)
            .await;
    }
    expect_notes("['Lovelace', 'Turing', 'Hopper', 'Liskov']").await;
    let database = cluster.directory().join("notes.db");
    let erased = ["Lovelace", "Hopper", "Liskov"].map(|note| note.as_bytes().to_vec());
    assert!(!files_containing(&database, &erased).is_empty());

    run_documented_command(&cluster, "--to s3://backups/old", &[])
        .await
        .expect(0, &["up to 5"]);
    for (words, output) in [
        ("customers/7 --dry-run", "matches 1 operation of 1 subject"),
        ("customers/7 --archive", "Erasure 6 is committed"),
        ("--before 30d", "matches nothing"),
    ] {
        run_documented_command(&cluster, words, &[])
            .await
            .expect(0, &[output]);
    }
    run_documented_command(&cluster, "erase status --wait", &[])
        .await
        .expect(1, &["not done in archive", "--archive URL"]);
    run_documented_command(&cluster, "erase status --archive", &[])
        .await
        .expect(1, &["not done in archive"]);
    cluster
        .raftctl(&["erase", "--prefix=customers/8/", "--index=3", "--yes"])
        .await
        .expect(0, &[]);
    cluster
        .wait_until_executed(http.append("customers/7", "returned").await)
        .await;
    expect_notes("['Turing', 'returned']").await;
    assert!(files_containing(&database, &erased).is_empty());

    // A new projection gets tombstones, and comes to the same result.
    fs::remove_file(&database).unwrap();
    expect_notes("['Turing', 'returned']").await;
}

#[test_support::test]
async fn events_of_a_customer_are_unreadable_once_the_key_is_destroyed() {
    let python = PythonInterpreter::find();
    let mut cluster = TestCluster::start(TestClusterConfig::quick().of(1)).await;
    let keys = cluster.directory().join("keys.db");
    let source = manual::blocks("docs/guides/encryption.md", "python").concat();
    let script = program(&cluster, &source, "keys.db");
    let mut command = python.launcher();
    command.extend(["-c".to_owned(), script.clone()]);
    let ran = process::run("/usr/bin/env".as_ref(), &command, b"").await;
    let prints = script
        .lines()
        .filter(|line| line.trim_start().starts_with("print("));
    let promised: Vec<_> = prints.map(|line| line.split_once("  # ").unwrap().1).collect();
    assert_eq!(promised.len(), 3);
    assert_eq!(ran.expect(0, &[]).text().lines().collect::<Vec<_>>(), promised);
    cluster.kill_all().await;
    let log = cluster.node(1).directory();
    assert!(
        !files_containing(log, &[SUBJECT.into()]).is_empty()
            && files_containing(log, &[b"Ada Lovelace".to_vec()]).is_empty()
    );
    assert!(
        !files_containing(&keys, &[b"customers/43".to_vec()]).is_empty()
            && files_containing(&keys, &[SUBJECT.into()]).is_empty()
    );
}
