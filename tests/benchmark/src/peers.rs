//! Starts the members of etcd, NATS and `umadb`, whose binaries are on PATH. The Go load generator waits until they have a leader.

use std::{
    ffi::OsString,
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, Result};
use test_support::requirements::find_on_path;

use crate::server::{BenchServers, PortPurpose, flag};

/// Large operations exceed etcd's default of 2 GiB.
const QUOTA_BYTES: u64 = 64 << 30;

/// When JetStream fsyncs.
#[derive(Clone, Copy, Debug)]
pub(crate) enum JetStreamFsyncPolicy {
    /// Before each acknowledgement.
    Always,
    /// Every two minutes.
    Default,
}

pub(crate) fn start_etcd(servers: &mut BenchServers) -> Result<()> {
    let binary = find("etcd")?;
    let cluster: Vec<String> = servers
        .members()
        .map(|member| {
            format!(
                "etcd{member}=http://{}",
                servers.address(PortPurpose::Internal, member)
            )
        })
        .collect();
    for member in servers.members() {
        let name = format!("etcd{member}");
        let url = |purpose| format!("http://{}", servers.address(purpose, member));
        let arguments = [
            flag("name", &name),
            flag("data-dir", servers.directory().join(&name).display()),
            flag("listen-client-urls", url(PortPurpose::Clients)),
            flag("advertise-client-urls", url(PortPurpose::Clients)),
            flag("listen-peer-urls", url(PortPurpose::Internal)),
            flag("initial-advertise-peer-urls", url(PortPurpose::Internal)),
            flag("initial-cluster", cluster.join(",")),
            flag("initial-cluster-state", "new"),
            flag("quota-backend-bytes", QUOTA_BYTES),
            // A warning for each slow request would cost CPU time.
            flag("log-level", "error"),
        ];
        servers.start(name, &binary, arguments)?;
    }
    Ok(())
}

pub(crate) fn start_nats(servers: &mut BenchServers, fsync: JetStreamFsyncPolicy) -> Result<()> {
    let binary = find("nats-server")?;
    let interval = match fsync {
        JetStreamFsyncPolicy::Always => "sync_interval: always",
        JetStreamFsyncPolicy::Default => "",
    };
    let routes: Vec<String> = servers
        .members()
        .map(|member| format!("\"nats://{}\"", servers.address(PortPurpose::Internal, member)))
        .collect();
    for member in servers.members() {
        // The load generator finds the leader by this name.
        let name = format!("nats{member}");
        let mut configuration = format!(
            "server_name: {name}\nlisten: \"{}\"\njetstream {{\n  store_dir: \"{}\"\n  {interval}\n}}\n",
            servers.address(PortPurpose::Clients, member),
            servers.directory().join(&name).display()
        );
        if routes.len() > 1 {
            configuration += &format!(
                "cluster {{\n  name: benchmark\n  listen: \"{}\"\n  routes: [{}]\n}}\n",
                servers.address(PortPurpose::Internal, member),
                routes.join(", ")
            );
        }
        let path = servers.directory().join(format!("{name}.conf"));
        fs::write(&path, configuration).with_context(|| format!("cannot write {}", path.display()))?;
        servers.start(name, &binary, [flag("config", path.display())])?;
    }
    Ok(())
}

/// Starts the one server, which fsyncs before each acknowledgement.
pub(crate) fn start_umadb(servers: &mut BenchServers, flags: &[String]) -> Result<()> {
    let binary = find("umadb")?;
    let arguments = [
        flag("listen", servers.address(PortPurpose::Clients, 1)),
        flag("db-path", servers.directory().join("uma.db").display()),
    ];
    let further = flags.iter().filter(|flag| !flag.is_empty()).map(OsString::from);
    servers.start("umadb".to_owned(), &binary, arguments.into_iter().chain(further))
}

/// Finds a binary, and prints its version.
fn find(name: &str) -> Result<PathBuf> {
    let binary = find_on_path(name);
    let binary =
        binary.with_context(|| format!("{name} is not on PATH: install it, or measure without it"))?;
    print_version(&binary)?;
    Ok(binary)
}

pub(crate) fn print_version(binary: &Path) -> Result<()> {
    let output = Command::new(binary).arg("--version").output();
    let output = output.with_context(|| format!("cannot run {}", binary.display()))?;
    let version = String::from_utf8_lossy(&output.stdout);
    eprintln!("{}", version.lines().next().unwrap_or_default());
    Ok(())
}
