//! Starts PostgreSQL. Member 1 is the primary, and commits when it and one of the standbys have fsynced.

use std::{
    fs,
    os::unix::{fs::chown, process::CommandExt as _},
    path::Path,
    process::Command,
};

use anyhow::{Context as _, Result};
use rustix::process::Signal;
use test_support::requirements::{find_postgres, is_root};

use crate::{
    peers::print_version,
    server::{BenchServers, PortPurpose, flag},
    tool,
};

/// The ID of the user and the group `nobody`.
const NOBODY: u32 = 65_534;

const SETTINGS: [(&str, &str); 11] = [
    ("listen_addresses", "127.0.0.1"),
    ("unix_socket_directories", ""),
    ("fsync", "on"),
    ("synchronous_commit", "on"),
    ("synchronous_standby_names", "ANY 1 (*)"),
    // The buffers hold the default number of subjects, but not ten times as many.
    ("shared_buffers", "256MB"),
    ("random_page_cost", "1.1"),
    // After a checkpoint, a short measurement would log a whole page for most inserts.
    ("checkpoint_timeout", "1d"),
    ("max_wal_size", "64GB"),
    // The load generator waits until the standbys report that they have replayed everything.
    ("wal_receiver_status_interval", "1s"),
    ("jit", "off"),
];

pub(crate) async fn start(servers: &mut BenchServers) -> Result<()> {
    let binaries = find_postgres()
        .context("/usr/lib/postgresql has no server: install postgresql, or choose other --systems")?;
    print_version(&binaries.join("postgres"))?;
    let directory = servers.directory().to_owned();
    let data = |member: u16| directory.join(format!("postgres{member}"));
    if is_root() {
        chown(&directory, Some(NOBODY), Some(NOBODY))?;
    }
    let mut initdb = unprivileged(&binaries.join("initdb"));
    initdb.args(["--username=benchmark", "--auth=trust", "--no-locale", "--no-sync"]);
    initdb.arg(data(1));
    tool::run(initdb)
        .await
        .context("cannot create a database; as root, choose a --directory that the user nobody can reach")?;
    for standby in servers.members().skip(1) {
        let mut copy = Command::new("cp");
        copy.arg("-a").arg(data(1)).arg(data(standby));
        tool::run(copy).await?;
        let signal = data(standby).join("standby.signal");
        fs::write(&signal, "").with_context(|| format!("cannot write {}", signal.display()))?;
    }
    let primary = servers.address(PortPurpose::Clients, 1);
    for member in servers.members() {
        let mut command = unprivileged(&binaries.join("postgres"));
        command.arg("-D").arg(data(member));
        command.args(SETTINGS.map(|(name, value)| flag(name, value)));
        command.args([
            flag("port", servers.port(PortPurpose::Clients, member)),
            flag("primary_conninfo", format_args!("postgres://benchmark@{primary}")),
            // A standby may be up before the primary.
            flag("wal_retrieve_retry_interval", "100ms"),
        ]);
        // SIGKILL would leave its shared memory behind, and its children, which have process groups of their own.
        servers.start_command(format!("postgres{member}"), command, Signal::QUIT)?;
    }
    Ok(())
}

/// PostgreSQL does not run as root.
fn unprivileged(binary: &Path) -> Command {
    let mut command = Command::new(binary);
    command.current_dir("/");
    if is_root() {
        command.uid(NOBODY).gid(NOBODY);
    }
    command
}
