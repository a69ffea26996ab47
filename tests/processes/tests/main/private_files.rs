//! Other users of the host can read neither data directories nor saved snapshots.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use processes::binaries;
use processes::cluster::{TestCluster, TestClusterConfig};
use processes::process;
use processes::wait::eventually;
use raftlog_client::testing::DevServer;

fn mode(path: &Path) -> u32 {
    let found = fs::metadata(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    found.permissions().mode() & 0o777
}

#[test_support::test]
async fn data_directories_and_saved_snapshots_are_private_and_archives_keep_the_umask() {
    let mut cluster = TestCluster::prepare(TestClusterConfig::quick().of(1)).await;
    let prepared = cluster.node(1).directory().to_owned();
    fs::create_dir_all(&prepared).unwrap();
    fs::set_permissions(&prepared, Permissions::from_mode(0o755)).unwrap();
    cluster.start_all();
    cluster.wait_until_ready().await;
    assert_eq!(mode(&prepared), 0o700);
    assert_eq!(mode(cluster.replicator(1).directory()), 0o700);

    let index = cluster.submit(1, "a").await.unwrap().index;
    cluster.wait_until_executed(index).await;
    let paths = ["saved", "restored", "archive", "usual"].map(|name| cluster.directory().join(name));
    let [saved, restored, archive, usual] = paths.each_ref().map(|path| path.to_str().unwrap());
    cluster
        .raftctl(&["snapshot", "save", "--state-only", saved])
        .await
        .expect(0, &[]);
    assert_eq!(mode(saved.as_ref()), 0o600);
    let restore = [
        "snapshot",
        "restore",
        saved,
        "--data-dir",
        restored,
        "--id",
        "1",
        "--yes",
    ];
    process::run(binaries::path("raftctl"), &restore, b"")
        .await
        .expect(0, &[]);
    assert_eq!(mode(restored.as_ref()), 0o700);

    fs::create_dir(usual).unwrap();
    let _archiver = cluster.start_raftctl("archiver", &["archive", "--to", &format!("file://{archive}")]);
    eventually("the archive", async || {
        fs::metadata(archive).map_err(|error| error.to_string())
    })
    .await;
    assert_eq!(mode(archive.as_ref()), mode(usual.as_ref()));
}

#[test_support::test]
fn the_directory_of_dev_is_private() {
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("data");
    let flags = ["--data-dir", data.to_str().unwrap()];
    let _server = DevServer::start_binary(binaries::path("raftctl"), &flags).unwrap();
    assert_eq!(mode(&data), 0o700);
}
