//! The processes of a system under test, with their directory and ports. All of these end when [`BenchServers`] is dropped.

use std::{
    ffi::OsString,
    fmt::Display,
    fs::{self, File},
    ops::RangeInclusive,
    os::unix::process::CommandExt as _,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, bail, ensure};
use processes::{ports::ReservedPorts, reaper::ProcessGroupCleanupGuard};
use rustix::process::{Pid, Signal, kill_process_group};
use tempfile::TempDir;

use crate::{
    flags::CommonBenchFlags,
    usage::{self, ResourceUsage},
};

/// Time limit for servers, long enough for a host with few cores.
pub(crate) const TIMEOUT: Duration = Duration::from_mins(1);
/// Short, because the time of a restart is measured.
const POLL_INTERVAL: Duration = Duration::from_millis(3);
/// Environment variables that servers inherit.
const INHERITED_VARIABLES: [&str; 3] = ["PATH", "HOME", "TMPDIR"];
/// Number of log lines in an error.
const LAST_LINES: usize = 3;

/// Formats as `--flag=value`.
pub(crate) fn flag(name: &str, value: impl Display) -> OsString {
    format!("--{name}={value}").into()
}

/// Writes all pending data to disk, so that an earlier measurement does not slow down the next.
pub(crate) async fn flush_disks() {
    // A failure does not affect the results.
    let _ = tokio::task::spawn_blocking(rustix::fs::sync).await;
}

/// The purpose of a member's port.
#[derive(Clone, Copy, Debug)]
pub(crate) enum PortPurpose {
    Clients,
    /// The port of a replicator, or the port on which members of etcd or NATS reach each other.
    Internal,
    NodeHttp,
    ReplicatorHttp,
}

/// A process in a separate process group. It is killed with all its children when dropped, or by the reaper if this process ends
/// before that.
#[derive(Debug)]
struct BenchServerProcess {
    name: String,
    child: Child,
    log: PathBuf,
    kill_signal: Signal,
    _registration: ProcessGroupCleanupGuard,
}

impl BenchServerProcess {
    fn last_log_lines(&self) -> String {
        let log = fs::read(&self.log).unwrap_or_default();
        let log = String::from_utf8_lossy(&log);
        // Skips indented lines, such as stack traces.
        let lines = log
            .lines()
            .filter(|line| !line.is_empty() && !line.starts_with(char::is_whitespace));
        let lines: Vec<&str> = lines.collect();
        let last = lines.get(lines.len().saturating_sub(LAST_LINES)..);
        format!("{}: {}", self.name, last.unwrap_or_default().join(" | "))
    }
}

impl Drop for BenchServerProcess {
    fn drop(&mut self) {
        // A graceful stop is not necessary, as the data are deleted.
        let _ = kill_process_group(Pid::from_child(&self.child), self.kill_signal);
        let _ = self.child.wait();
    }
}

/// All processes of a system.
#[derive(Debug)]
pub(crate) struct BenchServers {
    /// The first field, so that the processes end before their directory is deleted.
    running: Vec<BenchServerProcess>,
    directory: TempDir,
    ports: ReservedPorts,
    members: u16,
    keeps_output: bool,
}

impl BenchServers {
    /// Reserves a directory and ports for this number of members.
    pub(crate) async fn new(flags: &CommonBenchFlags, members: u16) -> Result<Self> {
        let create = || {
            fs::create_dir_all(&flags.directory)?;
            let parent = fs::canonicalize(&flags.directory)?;
            let mut builder = tempfile::Builder::new();
            builder
                .prefix("run-")
                .disable_cleanup(flags.keep)
                .tempdir_in(parent)
        };
        let directory = create().with_context(|| {
            format!(
                "cannot use {}; choose another --directory",
                flags.directory.display()
            )
        })?;
        if flags.keep {
            eprintln!("data and logs are in {}", directory.path().display());
        }
        flush_disks().await;
        Ok(Self {
            running: Vec::new(),
            directory,
            ports: ReservedPorts::claim(),
            members,
            keeps_output: false,
        })
    }

    /// Writes the standard output of the servers that start from now on to files, so that printing costs what it costs a user.
    pub(crate) fn keep_output(&mut self) {
        self.keeps_output = true;
    }

    pub(crate) fn directory(&self) -> &Path {
        self.directory.path()
    }

    /// The numbers of the members: 1, 2, ...
    pub(crate) fn members(&self) -> RangeInclusive<u16> {
        1..=self.members
    }

    pub(crate) fn port(&self, purpose: PortPurpose, member: u16) -> u16 {
        self.ports.at(purpose as u16 * 10 + member)
    }

    /// `127.0.0.1:PORT`
    pub(crate) fn address(&self, purpose: PortPurpose, member: u16) -> String {
        format!("127.0.0.1:{}", self.port(purpose, member))
    }

    /// Starts a server. Its standard error goes to a log of its name, and its standard output nowhere, unless that is kept.
    pub(crate) fn start(
        &mut self,
        name: String,
        binary: &Path,
        arguments: impl IntoIterator<Item = OsString>,
    ) -> Result<()> {
        let mut command = Command::new(binary);
        command.args(arguments);
        self.start_command(name, command, Signal::KILL)
    }

    /// Like [`BenchServers::start`], for a server that `kill_signal` ends at once.
    pub(crate) fn start_command(
        &mut self,
        name: String,
        mut command: Command,
        kill_signal: Signal,
    ) -> Result<()> {
        let log = self.directory().join(format!("{name}.log"));
        command.env_clear();
        for variable in INHERITED_VARIABLES {
            command.envs(std::env::var_os(variable).map(|value| (variable, value)));
        }
        // Appends, as the server may be restarted.
        let open = |file: &Path| File::options().create(true).append(true).open(file);
        let stdout = if self.keeps_output {
            open(&log.with_extension("out"))?.into()
        } else {
            Stdio::null()
        };
        command.stdin(Stdio::null()).stdout(stdout).stderr(open(&log)?);
        let child = command.process_group(0).spawn();
        let child =
            child.with_context(|| format!("cannot start {name}, {}", command.get_program().display()))?;
        self.running.push(BenchServerProcess {
            _registration: ProcessGroupCleanupGuard::new(child.id()),
            name,
            child,
            log,
            kill_signal,
        });
        Ok(())
    }

    /// Kills a server with SIGKILL.
    pub(crate) fn kill(&mut self, name: &str) {
        self.running.retain(|server| server.name != name);
    }

    /// Sends a server SIGTERM, and waits until it has ended.
    pub(crate) async fn terminate(&mut self, name: &str) -> Result<()> {
        let position = self.running.iter().position(|server| server.name == name);
        let mut server = self
            .running
            .remove(position.with_context(|| format!("{name} does not run"))?);
        kill_process_group(Pid::from_child(&server.child), Signal::TERM)?;
        let has_ended = async |_: &Self| {
            ensure!(server.child.try_wait()?.is_some(), "it still runs");
            Ok(())
        };
        self.wait_for(&format!("{name} to stop"), has_ended).await
    }

    /// Fails if a server has ended.
    pub(crate) fn check(&mut self) -> Result<()> {
        for server in &mut self.running {
            if let Some(status) = server.child.try_wait()? {
                let name = &server.name;
                let lines = server.last_log_lines();
                bail!("{name} ended ({status}); run with --keep and see its log, which ends with: {lines}");
            }
        }
        Ok(())
    }

    /// Polls `condition` until it returns `Ok`. Fails after [`TIMEOUT`], or at once if a server has ended. `what` completes "waited for".
    pub(crate) async fn wait_for<T>(
        &mut self,
        what: &str,
        mut condition: impl AsyncFnMut(&Self) -> Result<T>,
    ) -> Result<T> {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            self.check()?;
            match condition(self).await {
                Ok(value) => return Ok(value),
                Err(why) => ensure!(
                    Instant::now() < deadline,
                    "waited {TIMEOUT:?} for {what}: {why:#}; run with --keep and see the logs"
                ),
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// The sum over the servers whose name begins with `prefix`.
    pub(crate) fn usage(&self, prefix: &str) -> Result<ResourceUsage> {
        let chosen = self
            .running
            .iter()
            .filter(|server| server.name.starts_with(prefix));
        chosen
            .map(|server| ResourceUsage::of_process(server.child.id()))
            .sum()
    }

    /// The bytes that all servers have written to disks.
    pub(crate) fn written_bytes(&self) -> Result<u64> {
        let servers = self.running.iter();
        servers
            .map(|server| usage::written_bytes(server.child.id()))
            .sum()
    }

    /// Resets the peak memory of all servers.
    pub(crate) fn reset_peaks(&self) {
        for server in &self.running {
            // If the kernel does not allow it, the peak since the start remains, which is never too low.
            let _ = fs::write(format!("/proc/{}/clear_refs", server.child.id()), "5");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn servers(directory: &TempDir) -> BenchServers {
        let flags = CommonBenchFlags {
            rounds: 1,
            programs: None,
            baseline: None,
            directory: directory.path().to_owned(),
            keep: false,
        };
        BenchServers::new(&flags, 1).await.unwrap()
    }

    fn shell(servers: &mut BenchServers, name: &str, script: &str) {
        let arguments = ["-c", script].map(OsString::from);
        servers
            .start(name.to_owned(), Path::new("/bin/sh"), arguments)
            .unwrap();
    }

    #[tokio::test]
    async fn error_names_the_ended_server_and_its_last_log_lines() {
        let directory = tempfile::tempdir().unwrap();
        let mut servers = servers(&directory).await;
        shell(&mut servers, "first", "exec sleep 3600");
        shell(
            &mut servers,
            "second",
            "printf 'one\\ntwo\\n  at line 1\\n' >&2; exit 3",
        );
        let waited = servers.wait_for::<()>("nothing", async |_| bail!("never")).await;
        let error = waited.unwrap_err().to_string();
        for part in ["second ended", "exit status: 3", "one | two", "--keep"] {
            assert!(error.contains(part), "no {part} in: {error}");
        }
        assert!(!error.contains("at line 1"), "{error}");
    }

    #[tokio::test]
    async fn servers_are_killed_when_dropped() {
        let directory = tempfile::tempdir().unwrap();
        let mut servers = servers(&directory).await;
        shell(&mut servers, "it", "sleep 3600");
        let id = servers.running[0].child.id();
        drop(servers);
        assert!(!Path::new(&format!("/proc/{id}")).exists());
    }

    #[tokio::test]
    async fn error_names_the_missing_binary() {
        let directory = tempfile::tempdir().unwrap();
        let mut servers = servers(&directory).await;
        let started = servers.start("it".to_owned(), Path::new("/no/such/binary"), []);
        let error = started.unwrap_err().to_string();
        assert!(error.contains("/no/such/binary"), "{error}");
    }
}
