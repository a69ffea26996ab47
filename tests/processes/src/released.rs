//! The binaries of the last release and the data of every release, for tests of upgrades and rollbacks.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Mutex, PoisonError};

use test_support::requirements;

use crate::binaries;
use crate::cluster::{TestCluster, TestClusterConfig};

/// The directory that has each binary as `COMMIT/bin/NAME.xz`.
const RELEASED: &str = "RAFT_TEST_RELEASED";

/// The commit of the last release, which is version 0.5.0.
pub const LAST_RELEASE: &str = include_str!("../../released/last").trim_ascii_end();

/// The directory with the unpacked binaries of the last release.
pub struct ReleasedBinaries(PathBuf);

impl ReleasedBinaries {
    /// Unpacks `raft-node`, `raft-replicator`, `raftctl` and `key-value` next to the test binary, unless an earlier test has done so. Skips
    /// the test if the host does not have them.
    pub fn unpack() -> Self {
        static UNPACKING: Mutex<()> = Mutex::new(());
        let releases = std::env::var_os(RELEASED)
            .unwrap_or_else(|| requirements::skip(&format!("{RELEASED} is not set")));
        let test = std::env::current_exe().expect("the test's own path");
        let directory = test.with_file_name(format!("released-{LAST_RELEASE}"));
        let _turn = UNPACKING.lock().unwrap_or_else(PoisonError::into_inner);
        if !directory.exists() {
            unpack_into(&directory, &Path::new(&releases).join(LAST_RELEASE).join("bin"));
        }
        Self(directory)
    }

    /// Gives a node and its replicator these binaries, from their next start on.
    pub fn install(&self, cluster: &mut TestCluster, member: u32) {
        cluster.node(member).install_from(&self.path("raft-node"));
        cluster
            .replicator(member)
            .install_from(&self.path("raft-replicator"));
    }

    /// Prepares a cluster with these binaries, without starting it.
    pub async fn prepare(&self, options: TestClusterConfig) -> TestCluster {
        let mut cluster = TestCluster::prepare(options).await;
        for member in cluster.numbers() {
            self.install(&mut cluster, member);
        }
        cluster
    }

    /// Starts a new cluster with these binaries, and waits until it has their highest feature level.
    pub async fn start(&self, options: TestClusterConfig) -> TestCluster {
        let mut cluster = self.prepare(options).await;
        cluster.start_all();
        cluster
            .wait_for_all("the feature level of the release", |status| {
                status.feature_level == status.feature_level_max
            })
            .await;
        cluster.wait_until_ready().await;
        cluster
    }

    /// Starts a cluster of these binaries that keeps its history and stays at feature level 4, and so writes the formats of that level.
    pub async fn start_at_level_4(&self, options: TestClusterConfig) -> TestCluster {
        let options = options
            .with_retain_all()
            .with_node_flags(&["--feature-level-delay=0"]);
        let mut cluster = self.prepare(options).await;
        // Without replicators, the founders stay at level 1. After a restart, they go beyond level 4 only by a command.
        let members = cluster.numbers();
        for &member in &members {
            cluster.node(member).start();
        }
        cluster
            .wait_for_all("the first entry", |status| status.commit_log_index > 0)
            .await;
        for &member in &members {
            cluster.node(member).kill().await;
        }
        cluster.start_all();
        for &member in &members {
            cluster.wait_for_level(member, 4).await;
        }
        cluster.wait_until_ready().await;
        cluster
    }

    /// Starts an upgraded cluster that these binaries have created. It keeps their feature level, so it can still go back.
    pub async fn start_upgraded(&self, options: TestClusterConfig) -> TestCluster {
        let mut cluster = self.start(options).await;
        upgrade_at_once(&mut cluster).await;
        cluster
    }

    /// Kills all members, and starts them with these binaries.
    pub async fn roll_back_at_once(&self, cluster: &mut TestCluster) {
        cluster.kill_all().await;
        for member in cluster.numbers() {
            self.install(cluster, member);
        }
        cluster.start_all();
        cluster.wait_until_ready().await;
    }

    /// Returns the path of a binary, such as `raft-node`.
    pub fn path(&self, name: &str) -> PathBuf {
        self.0.join(name)
    }
}

/// Creates `directory` with all binaries at once, so that a run that is interrupted leaves no incomplete one.
fn unpack_into(directory: &Path, packed: &Path) {
    let xz = requirements::binary("xz");
    let parent = directory.parent().expect("it is next to the test");
    let partial = tempfile::tempdir_in(parent).expect("a temporary directory");
    for name in ["raft-node", "raft-replicator", "raftctl", "key-value"] {
        let binary = partial.path().join(name);
        // xz creates the binary. If this process did, the child of another test could inherit it open for writing: ETXTBSY.
        let copy = binary.with_extension("xz");
        fs::copy(packed.join(name).with_extension("xz"), &copy)
            .unwrap_or_else(|error| panic!("cannot copy {name}.xz from {}: {error}", packed.display()));
        let unpacked = Command::new(&xz).arg("--decompress").arg(copy).status();
        assert!(unpacked.expect("xz starts").success(), "cannot unpack {name}");
        fs::set_permissions(binary, fs::Permissions::from_mode(0o755)).expect("the binary exists");
    }
    // This fails if another test process was quicker.
    let renamed = fs::rename(partial.path(), directory);
    assert!(
        directory.exists(),
        "cannot create {}: {renamed:?}",
        directory.display()
    );
}

/// Gives a node and its replicator the binaries under test, from their next start on.
pub fn install_current(cluster: &mut TestCluster, member: u32) {
    cluster.node(member).install("raft-node");
    cluster.replicator(member).install("raft-replicator");
}

/// Kills all members, and starts them with the binaries under test.
pub async fn upgrade_at_once(cluster: &mut TestCluster) {
    cluster.kill_all().await;
    for member in cluster.numbers() {
        install_current(cluster, member);
    }
    cluster.start_all();
    cluster.wait_until_ready().await;
}

/// The directories `tests/released/COMMIT` that have a file, such as `data.tar.xz`.
pub fn releases_with(file: &str) -> Vec<PathBuf> {
    let entries = fs::read_dir(binaries::workspace().join("tests/released")).expect("it is checked in");
    let mut releases: Vec<_> = entries
        .flatten()
        .map(|entry| entry.path())
        .filter(|release| release.join(file).exists())
        .collect();
    assert!(!releases.is_empty(), "no release has {file}");
    releases.sort();
    releases
}

/// Unpacks stored data, such as `tests/released/COMMIT/data.tar.xz`. Skips the test without tar and xz.
pub fn unpack_data(packed: &Path, directory: &Path) {
    requirements::binary("xz");
    let unpacked = Command::new(requirements::binary("tar"))
        .args(["--extract", "--xz", "--no-same-owner", "--file"])
        .arg(packed)
        .current_dir(directory)
        .status();
    assert!(
        unpacked.expect("tar starts").success(),
        "cannot unpack {}",
        packed.display()
    );
}
