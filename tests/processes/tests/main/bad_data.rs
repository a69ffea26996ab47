//! Data directories that are in use, corrupt, or of another member.

use processes::binaries;
use processes::cluster::{TestCluster, TestClusterConfig};
use processes::process::{self, FinishedProcess};
use processes::seed;
use rand::RngExt;
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use tempfile::TempDir;

/// Runs a stopped process again with its flags. It is expected to fail.
async fn restart(cluster: &mut TestCluster, program: &str, node: u32) -> FinishedProcess {
    let arguments = match program {
        "raft-node" => cluster.node(node).arguments().to_vec(),
        _ => cluster.replicator(node).arguments().to_vec(),
    };
    process::run(binaries::path(program), &arguments, b"").await
}

#[test_support::test]
async fn a_directory_in_use_is_refused_with_the_process_that_uses_it() {
    let mut cluster = TestCluster::start(TestClusterConfig::quick().of(1)).await;
    let mut rejections = Vec::new();
    for (program, spare_ports) in [("raft-node", [0, 1]), ("raft-replicator", [2, 3])] {
        let running = if program == "raft-node" {
            cluster.node(1)
        } else {
            cluster.replicator(1)
        };
        let holder = running.process().id().to_string();
        let directory = running.directory().display().to_string();
        // The second process has different ports, so that only the directory is shared.
        let mut arguments = running.arguments().to_vec();
        let free = spare_ports.map(|number| format!("127.0.0.1:{}", cluster.spare_port(number)));
        for (flag, address) in ["--listen", "--http-listen"].into_iter().zip(free) {
            let position = arguments
                .iter()
                .position(|argument| argument == flag)
                .expect("the flag is given");
            arguments[position + 1] = address;
        }
        rejections.push(async move {
            let second = process::run(binaries::path(program), &arguments, b"").await;
            second.expect(1, &[&directory, &holder]);
        });
    }
    // Each first waits for the holder to end.
    futures::future::join_all(rejections).await;
    cluster
        .submit(1, "still here")
        .await
        .expect("the holder is not disturbed");
}

/// Flips a byte at a random position in the fsynced log. The node neither reads it as data nor truncates the log, however
/// often it is started. It works again after the byte is restored or, as a new member, with an empty directory after
/// `member replace`.
#[test_support::test]
async fn a_corrupt_directory_is_refused_with_file_and_offset() {
    let (seed, mut random) = seed::announce("bad_data::a_corrupt_directory_is_refused_with_file_and_offset");
    let mut cluster = TestCluster::start(TestClusterConfig::quick().of(3)).await;
    let load = cluster.load("corrupt", 8, seed);
    load.wait_for_acknowledgements(300).await;
    let history = load.stop().await;
    cluster.settled_logs(&cluster.numbers()).await;
    let victim = random.random_range(1..=3);
    cluster.node(victim).kill().await;
    let needle = format!(
        "corrupt-{}/{}",
        random.random_range(1..=8),
        random.random_range(1..=3)
    );
    let (file, offset) = find(cluster.node(victim).directory(), needle.as_bytes());
    flip(&file, offset);

    let name = file.file_name().expect("a file").to_string_lossy().into_owned();
    let rejected = restart(&mut cluster, "raft-node", victim).await;
    rejected.expect(1, &[&name, "offset"]);

    // The byte is restored, so the node works again.
    flip(&file, offset);
    cluster.node(victim).start();
    cluster.wait_until_ready().await;
    cluster.check_history(&history).await;

    cluster.node(victim).kill().await;
    flip(&file, offset);
    let corrupt = contents(cluster.node(victim).directory());
    for _ in 0..2 {
        let rejected = restart(&mut cluster, "raft-node", victim).await;
        rejected.expect(1, &[&name, "offset", "move its data directory away"]);
    }
    assert_eq!(
        contents(cluster.node(victim).directory()),
        corrupt,
        "the data are unchanged"
    );
    let aside = cluster.directory().join("aside");
    fs::rename(cluster.node(victim).directory(), aside).expect("directories can be renamed");
    cluster.node(victim).start();
    cluster
        .wait_until_unready(victim, &["does not list member"])
        .await;
    let replaced = cluster.raftctl(&["member", "replace", &victim.to_string()]).await;
    replaced.expect(0, &[]);
    cluster.wait_until_ready().await;
    cluster.check_history(&history).await;
}

/// The contents of all files except for the lock file, which contains the ID of the last process.
fn contents(directory: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    let data = files(directory)
        .into_iter()
        .filter(|path| !path.ends_with("LOCK"));
    let read = |path: PathBuf| {
        let content = fs::read(&path).expect("data can be read");
        (path, content)
    };
    data.map(read).collect()
}

/// A torn last batch was never acknowledged by this node, and the other nodes have it.
#[test_support::test]
async fn a_torn_end_is_repaired_from_the_other_nodes() {
    let mut cluster = TestCluster::start(TestClusterConfig::quick().of(3)).await;
    let load = cluster.load("torn", 8, 9);
    load.wait_for_acknowledgements(100).await;
    let mut history = load.stop().await;
    let leader = cluster.leader().await;
    let victim = cluster.others(&[leader])[0];
    cluster.settled_logs(&cluster.numbers()).await;
    let last = cluster
        .submit(leader, "the very last")
        .await
        .expect("the cluster works");
    cluster.settled_logs(&cluster.numbers()).await;
    cluster.node(victim).kill().await;
    let (file, offset) = find(cluster.node(victim).directory(), b"the very last");
    flip(&file, offset);
    cluster.node(victim).start();
    cluster.wait_until_ready().await;
    let log = cluster.check_history(&history).await;
    assert_eq!(log.last().map(|logged| logged.index), Some(last.index));
    history.clear();
}

#[test_support::test]
async fn another_members_directory_is_refused() {
    let mut cluster = TestCluster::start(TestClusterConfig::quick().of(3)).await;
    cluster
        .submit(1, "something to hold")
        .await
        .expect("the cluster works");
    cluster.settled_logs(&cluster.numbers()).await;
    cluster.kill_all().await;
    let one = cluster.node(1).directory().to_owned();
    let two = cluster.node(2).directory().to_owned();
    let aside = cluster.directory().join("aside");
    swap(&one, &two, &aside);
    let rejected = restart(&mut cluster, "raft-node", 1).await;
    rejected.expect(
        1,
        &[&one.display().to_string(), "belongs to node 2, not to node 1"],
    );
    swap(&one, &two, &aside);
    cluster.start_all();
    cluster.wait_until_ready().await;
}

/// The data directories of another cluster, which has one operation, `theirs`, and no longer runs.
async fn another_clusters_directories(nodes: u32) -> TempDir {
    let mut foreign = TestCluster::start(TestClusterConfig::quick().of(nodes)).await;
    foreign.submit(1, "theirs").await.expect("the cluster works");
    foreign.settled_logs(&foreign.numbers()).await;
    // A replicator delays its writes, so a kill could leave its directory empty.
    assert!(foreign.replicator(1).terminate().await.success());
    foreign.kill_all().await;
    let kept = tempfile::tempdir().expect("cannot make a temporary directory");
    let directories = [
        foreign.node(1).directory().to_owned(),
        foreign.replicator(1).directory().to_owned(),
    ];
    for directory in directories {
        let name = directory.file_name().expect("a directory has a name");
        fs::rename(&directory, kept.path().join(name)).expect("directories can be renamed");
    }
    kept
}

/// The replicator keeps its log and accepts nothing from a node of another cluster, and both report it.
#[test_support::test]
async fn another_clusters_replicator_directory_is_refused() {
    let foreign = another_clusters_directories(1).await;
    let mut cluster = TestCluster::start(TestClusterConfig::quick().of(1)).await;
    cluster.submit(1, "ours").await.expect("the cluster works");
    cluster.settled_logs(&[1]).await;
    cluster.kill_all().await;
    let ours = cluster.replicator(1).directory().to_owned();
    let theirs = foreign.path().join("q4node1");
    let aside = cluster.directory().join("aside");
    swap(&ours, &theirs, &aside);
    cluster.start_all();
    cluster.wait_until_unready(1, &["q4node1"]).await;
    let told = |line: &str| line.contains("this replicator's data folder to cluster");
    cluster
        .node(1)
        .process()
        .wait_for_line_after(0, "the cluster of the data directory", told)
        .await;
    cluster
        .replicator(1)
        .process()
        .wait_for_line_after(0, "the cluster of the data directory", told)
        .await;
    cluster.kill_all().await;
    swap(&ours, &theirs, &aside);
    cluster.start_all();
    cluster.wait_until_ready().await;
    let log = cluster.check_history(&[]).await;
    assert_eq!(log.len(), 1);
}

/// A node with the directory of another cluster does not find its peers. This cluster does not accept it, and is not
/// affected.
#[test_support::test]
async fn a_node_with_another_clusters_directory_does_not_join() {
    let foreign = another_clusters_directories(3).await;
    let mut cluster = TestCluster::start(TestClusterConfig::quick().of(3)).await;
    cluster.submit(1, "ours").await.expect("the cluster works");
    cluster.node(1).kill().await;
    let ours = cluster.node(1).directory().to_owned();
    let theirs = foreign.path().join("node1");
    let aside = cluster.directory().join("aside");
    swap(&ours, &theirs, &aside);
    cluster.node(1).start();
    cluster.wait_until_unready(1, &["q4node1"]).await;
    let told = |line: &str| line.contains("this replicator's data folder to cluster");
    cluster
        .node(1)
        .process()
        .wait_for_line_after(0, "the cluster of its replicator", told)
        .await;
    let leader = cluster.leader_among(&[2, 3]).await.node;
    let rejected = format!("Node {leader} is refused by Node 1");
    cluster
        .node(leader)
        .process()
        .wait_for_line_after(0, &rejected, |line| line.contains("cluster"))
        .await;
    cluster
        .submit(2, "still ours")
        .await
        .expect("two of three are a majority");
    cluster.wait_until_unready(1, &["q4node1"]).await;
    cluster.node(1).kill().await;
    swap(&ours, &theirs, &aside);
    cluster.start_all();
    cluster.wait_until_ready().await;
    let log = cluster.check_history(&[]).await;
    let held: Vec<&[u8]> = log.iter().map(|logged| logged.data.as_ref()).collect();
    assert_eq!(held, [&b"ours"[..], b"still ours"]);
}

/// For example, a mount point contains `lost+found`.
#[test_support::test]
async fn other_files_in_a_data_directory_are_ignored() {
    let mut cluster = TestCluster::prepare(TestClusterConfig::quick().of(1)).await;
    for directory in [
        cluster.node(1).directory().to_owned(),
        cluster.replicator(1).directory().to_owned(),
    ] {
        fs::create_dir_all(directory.join("lost+found")).expect("the temporary directory can be written");
        fs::write(directory.join("NOTE"), "do not delete").expect("the temporary directory can be written");
    }
    cluster.start_all();
    cluster.wait_until_ready().await;
    cluster.submit(1, "here").await.expect("the cluster works");
    assert!(cluster.node(1).directory().join("NOTE").exists());
}

/// Directories of a newer version have another error than corrupt directories, and neither is overwritten.
#[test_support::test]
async fn an_unreadable_identity_is_refused() {
    let mut cluster = TestCluster::start(TestClusterConfig::quick().of(1)).await;
    cluster
        .submit(1, "something to hold")
        .await
        .expect("the cluster works");
    cluster.settled_logs(&[1]).await;
    cluster.kill_all().await;
    for program in ["raft-node", "raft-replicator"] {
        let running = if program == "raft-node" {
            cluster.node(1)
        } else {
            cluster.replicator(1)
        };
        let file = running.directory().join("identity");
        let good = fs::read_to_string(&file).expect("the identity is a text");
        let newer = good.replace("format = 1", "format = 2");
        let shorter = good[..good.len() / 2].to_owned();
        for (bad, named) in [(newer, "version"), (shorter, "offset"), (String::new(), "offset")] {
            fs::write(&file, &bad).expect("data can be written");
            restart(&mut cluster, program, 1)
                .await
                .expect(1, &["identity", named]);
            assert_eq!(
                fs::read_to_string(&file).expect("it is still there"),
                bad,
                "the data are unchanged"
            );
        }
        fs::write(&file, good).expect("data can be written");
    }
    cluster.start_all();
    cluster.wait_until_ready().await;
    cluster.check_history(&[]).await;
}

/// A member without a log is corrupt, and must not start as an empty node.
#[test_support::test]
async fn a_missing_log_is_refused_as_corruption() {
    let mut cluster = TestCluster::start(TestClusterConfig::quick().of(1)).await;
    cluster
        .submit(1, "something to hold")
        .await
        .expect("the cluster works");
    cluster.kill_all().await;
    let directory = cluster.node(1).directory().to_owned();
    let mut removed = 0;
    for file in files(&directory) {
        let formed = fs::read(&file).expect("data can be read");
        if find_in(&formed, b"something to hold").is_some() {
            fs::remove_file(&file).expect("data can be removed");
            removed += 1;
        }
    }
    assert_eq!(removed, 1, "the operation is in one file");
    restart(&mut cluster, "raft-node", 1)
        .await
        .expect(1, &[&directory.display().to_string()]);
}

fn swap(one: &Path, other: &Path, aside: &Path) {
    for (from, to) in [(one, aside), (other, one), (aside, other)] {
        fs::rename(from, to).expect("directories can be renamed");
    }
}

fn files(directory: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    let mut directories = vec![directory.to_owned()];
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(directory).expect("a data directory can be listed") {
            let path = entry.expect("a data directory can be listed").path();
            if path.is_dir() {
                directories.push(path);
            } else {
                found.push(path);
            }
        }
    }
    found.sort();
    found
}

/// Returns the first file and offset with `needle`.
fn find(directory: &Path, needle: &[u8]) -> (PathBuf, u64) {
    for file in files(directory) {
        let content = fs::read(&file).expect("data can be read");
        if let Some(position) = find_in(&content, needle) {
            return (file, position as u64);
        }
    }
    panic!(
        "{} is nowhere in {}",
        String::from_utf8_lossy(needle),
        directory.display()
    );
}

fn find_in(content: &[u8], needle: &[u8]) -> Option<usize> {
    content.windows(needle.len()).position(|window| window == needle)
}

fn flip(file: &Path, offset: u64) {
    let file = File::options()
        .read(true)
        .write(true)
        .open(file)
        .expect("data can be opened");
    let mut byte = [0];
    file.read_exact_at(&mut byte, offset).expect("data can be read");
    file.write_all_at(&[byte[0] ^ 0x01], offset)
        .expect("data can be written");
}
