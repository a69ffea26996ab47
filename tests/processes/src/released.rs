//! The binaries of released versions, for tests of upgrades and rollbacks.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Mutex, PoisonError};

use test_support::requirements;

use crate::cluster::{TestCluster, TestClusterConfig};

/// The directory that has each binary as `COMMIT/bin/NAME.xz`.
const RELEASED: &str = "RAFT_TEST_RELEASED";

/// A released version.
#[derive(Debug, Clone, Copy)]
pub enum ReleasedVersion {
    /// The last commit of version 0.1.0, which has feature level 1.
    V0_1,
    /// Version 0.2.0, which has feature level 3.
    V0_2,
    /// Version 0.3.0, which has feature level 4.
    V0_3,
    /// Version 0.4.0, which has feature level 5.
    V0_4,
}

impl ReleasedVersion {
    pub(crate) fn commit(self) -> &'static str {
        match self {
            Self::V0_1 => "93444da",
            Self::V0_2 => "5ddadeb2",
            Self::V0_3 => "18241df4",
            Self::V0_4 => "30e0d606",
        }
    }
}

/// The directory with the unpacked binaries of a version.
pub struct ReleasedBinaries(PathBuf);

impl ReleasedBinaries {
    /// Unpacks `raft-node`, `raft-replicator`, `raftctl` and `key-value` next to the test binary, unless an earlier test has done so. Skips
    /// the test if the host does not have them.
    pub fn unpack(version: ReleasedVersion) -> Self {
        static UNPACKING: Mutex<()> = Mutex::new(());
        let releases = std::env::var_os(RELEASED)
            .unwrap_or_else(|| requirements::skip(&format!("{RELEASED} is not set")));
        let test = std::env::current_exe().expect("the test's own path");
        let directory = test.with_file_name(format!("released-{}", version.commit()));
        let _turn = UNPACKING.lock().unwrap_or_else(PoisonError::into_inner);
        if !directory.exists() {
            unpack_into(
                &directory,
                &Path::new(&releases).join(version.commit()).join("bin"),
            );
        }
        Self(directory)
    }

    /// Starts an upgraded cluster that this version has created. It keeps this version's feature level, so it can still be rolled back.
    pub async fn start_upgraded(&self, options: TestClusterConfig) -> TestCluster {
        let mut cluster = TestCluster::prepare(options).await;
        for node in cluster.numbers() {
            cluster.node(node).install_from(&self.path("raft-node"));
            cluster
                .replicator(node)
                .install_from(&self.path("raft-replicator"));
        }
        cluster.start_all();
        for node in cluster.numbers() {
            cluster
                .wait_for(node, "the feature level of the release", |status| {
                    status.feature_level == status.feature_level_max
                })
                .await;
        }
        upgrade_at_once(&mut cluster).await;
        cluster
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

/// Kills all members, and starts them with the binaries under test.
pub async fn upgrade_at_once(cluster: &mut TestCluster) {
    cluster.kill_all().await;
    for node in cluster.numbers() {
        cluster.node(node).install("raft-node");
        cluster.replicator(node).install("raft-replicator");
    }
    cluster.start_all();
    cluster.wait_until_ready().await;
}
