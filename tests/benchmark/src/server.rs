//! The processes of a system under test.

use std::{
    ffi::OsString,
    fs::{self, File},
    io,
    os::unix::process::CommandExt as _,
    path::{Path, PathBuf},
    process::{Child, Command, ExitStatus, Stdio},
};

use processes::reaper::Registration;
use rustix::process::{Pid, Signal, kill_process_group};

use crate::{failure::Failure, usage::Usage};

/// Environment variables that servers inherit.
const INHERITED_VARIABLES: [&str; 4] = ["PATH", "HOME", "TMPDIR", "JAVA_HOME"];
/// Number of log lines in an error.
const LAST_LINES: usize = 3;

/// The target for the standard output of a server. Standard error always goes to its log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Stdout {
    Null,
    Log,
    /// A separate file.
    File(PathBuf),
}

/// How to start a server.
#[derive(Clone, Debug)]
pub(crate) struct Program<'a> {
    /// Name of the server and its log.
    pub(crate) name: String,
    pub(crate) binary: &'a Path,
    pub(crate) arguments: Vec<OsString>,
    pub(crate) stdout: Stdout,
}

impl<'a> Program<'a> {
    pub(crate) fn new<A: Into<OsString>>(
        name: String,
        binary: &'a Path,
        arguments: impl IntoIterator<Item = A>,
        stdout: Stdout,
    ) -> Self {
        Self {
            name,
            binary,
            arguments: arguments.into_iter().map(Into::into).collect(),
            stdout,
        }
    }
}

/// A process in a separate process group. It is killed with all its children when dropped, or by the reaper if this process ends
/// before that.
#[derive(Debug)]
struct Server {
    name: String,
    child: Child,
    group: Pid,
    log: PathBuf,
    _registration: Registration,
}

impl Server {
    fn start(program: &Program<'_>, directory: &Path) -> Result<Self, Failure> {
        let log = directory.join(format!("{}.log", program.name));
        let started = Self::spawn(program, &log);
        let child = started.map_err(|error| {
            let binary = program.binary.display();
            Failure::new(format!("cannot start {}, {binary}: {error}", program.name))
        })?;
        let id = child.id();
        let group = i32::try_from(id).ok().and_then(Pid::from_raw);
        Ok(Self {
            name: program.name.clone(),
            child,
            group: group.expect("process IDs are positive and fit an i32"),
            log,
            _registration: Registration::new(id),
        })
    }

    fn spawn(program: &Program<'_>, log: &Path) -> io::Result<Child> {
        // Appends, as the server may be restarted.
        let log = File::options().create(true).append(true).open(log)?;
        let stdout = match &program.stdout {
            Stdout::Null => Stdio::null(),
            Stdout::Log => log.try_clone()?.into(),
            Stdout::File(path) => File::create(path)?.into(),
        };
        let mut command = Command::new(program.binary);
        command.args(&program.arguments).env_clear();
        for variable in INHERITED_VARIABLES {
            command.envs(std::env::var_os(variable).map(|value| (variable, value)));
        }
        command.stdin(Stdio::null()).stdout(stdout).stderr(log);
        command.process_group(0).spawn()
    }

    fn id(&self) -> String {
        self.child.id().to_string()
    }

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

impl Drop for Server {
    fn drop(&mut self) {
        // A graceful stop is not necessary, as the data are deleted.
        let _ = kill_process_group(self.group, Signal::KILL);
        let _ = self.child.wait();
    }
}

/// All processes of a system.
#[derive(Debug)]
pub(crate) struct Servers(Vec<Server>);

impl Servers {
    /// Starts the servers, whose logs are in `directory`.
    pub(crate) fn start(programs: &[Program<'_>], directory: &Path) -> Result<Self, Failure> {
        let started = programs.iter().map(|program| Server::start(program, directory));
        started.collect::<Result<_, _>>().map(Self)
    }

    /// Starts another server, or restarts a server that has ended.
    pub(crate) fn add(&mut self, program: &Program<'_>, directory: &Path) -> Result<(), Failure> {
        self.0.push(Server::start(program, directory)?);
        Ok(())
    }

    /// Kills a server with SIGKILL.
    pub(crate) fn kill(&mut self, name: &str) {
        self.0.retain(|server| server.name != name);
    }

    pub(crate) fn signal(&self, name: &str, signal: Signal) -> Result<(), Failure> {
        let server = self.0.iter().find(|server| server.name == name);
        let server = server.ok_or_else(|| Failure::new(format!("{name} is not running")))?;
        kill_process_group(server.group, signal)
            .map_err(|error| Failure::new(format!("cannot send a signal to {name}: {error}")))
    }

    /// Returns the exit status of a server if it has ended, and removes it.
    pub(crate) fn ended(&mut self, name: &str) -> Option<ExitStatus> {
        let at = self.0.iter().position(|server| server.name == name)?;
        let status = self.0.get_mut(at)?.child.try_wait().ok().flatten()?;
        self.0.remove(at);
        Some(status)
    }

    pub(crate) fn group(&self, name: &str) -> Option<Pid> {
        let server = self.0.iter().find(|server| server.name == name)?;
        Some(server.group)
    }

    /// Fails if a server has ended.
    pub(crate) fn check(&mut self) -> Result<(), Failure> {
        for server in &mut self.0 {
            let status = server.child.try_wait();
            if let Some(status) = status.map_err(|error| Failure::new(format!("{}: {error}", server.name)))? {
                let (name, lines) = (&server.name, server.last_log_lines());
                return Err(Failure::new(format!(
                    "{name} ended ({status}); run with --keep and see its log, which ends with: {lines}"
                )));
            }
        }
        Ok(())
    }

    /// The last lines of each log.
    pub(crate) fn last_log_lines(&self) -> String {
        let lines: Vec<String> = self.0.iter().map(Server::last_log_lines).collect();
        lines.join(" || ")
    }

    pub(crate) fn usage(&self) -> Result<Usage, Failure> {
        let each = self.usage_of_each()?.into_iter().map(|(_, usage)| usage);
        Ok(Usage::sum(each.collect()))
    }

    /// The usage of each server with its name.
    pub(crate) fn usage_of_each(&self) -> Result<Vec<(String, Usage)>, Failure> {
        let each = self.0.iter().map(|server| {
            let usage = Usage::of_process(&server.id());
            let usage = usage
                .map_err(|why| Failure::new(format!("cannot read the usage of {}: {why}", server.name)))?;
            Ok((server.name.clone(), usage))
        });
        each.collect()
    }

    /// Resets the peak memory of all servers.
    pub(crate) fn reset_peaks(&self) {
        for server in &self.0 {
            // If the kernel does not allow it, the peak since the start remains, which is never too low.
            let _ = fs::write(format!("/proc/{}/clear_refs", server.id()), "5");
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use super::*;

    fn shell(name: &str, script: &str, stdout: Stdout) -> Program<'static> {
        Program::new(name.to_owned(), Path::new("/bin/sh"), ["-c", script], stdout)
    }

    #[test]
    fn error_names_the_ended_server_and_its_last_log_lines() {
        let directory = tempfile::tempdir().unwrap();
        let programs = [
            shell("first", "exec sleep 3600", Stdout::Null),
            shell(
                "second",
                "echo to stdout; echo to stderr >&2; echo \"  at line 1\" >&2; exit 3",
                Stdout::Log,
            ),
        ];
        let mut servers = Servers::start(&programs, directory.path()).unwrap();
        let deadline = Instant::now() + Duration::from_secs(10);
        let failure = loop {
            match servers.check() {
                Err(failure) => break failure.to_string(),
                Ok(()) => assert!(Instant::now() < deadline, "the server did not end"),
            }
            std::thread::sleep(Duration::from_millis(5));
        };
        for part in [
            "second ended",
            "exit status: 3",
            "to stdout | to stderr",
            "--keep",
        ] {
            assert!(failure.contains(part), "no {part} in: {failure}");
        }
        assert!(!failure.contains("at line 1"), "{failure}");
    }

    #[test]
    fn servers_are_killed_when_dropped() {
        let directory = tempfile::tempdir().unwrap();
        let servers = Servers::start(&[shell("it", "sleep 3600", Stdout::Null)], directory.path()).unwrap();
        let id = servers.0.first().unwrap().child.id();
        assert!(servers.usage().is_ok());
        drop(servers);
        assert!(!Path::new(&format!("/proc/{id}")).exists());
    }

    #[test]
    fn ended_server_can_be_restarted() {
        let directory = tempfile::tempdir().unwrap();
        let program = shell("it", "echo begun >&2; exec sleep 3600", Stdout::Null);
        let mut servers = Servers::start(std::slice::from_ref(&program), directory.path()).unwrap();
        servers.signal("it", Signal::TERM).unwrap();
        let deadline = Instant::now() + Duration::from_secs(10);
        while servers.ended("it").is_none() {
            assert!(Instant::now() < deadline, "the server did not end");
            std::thread::sleep(Duration::from_millis(5));
        }
        assert!(
            servers.signal("it", Signal::TERM).is_err(),
            "the server has ended"
        );
        servers.add(&program, directory.path()).unwrap();
        assert_eq!(servers.usage_of_each().unwrap().len(), 1);
        servers.kill("it");
        assert!(servers.group("it").is_none());
        servers.check().unwrap();
    }

    #[test]
    fn error_names_the_missing_program() {
        let directory = tempfile::tempdir().unwrap();
        let missing = Program::new(
            "it".to_owned(),
            Path::new("/no/such/program"),
            ["x"],
            Stdout::Null,
        );
        let failure = Servers::start(&[missing], directory.path()).unwrap_err();
        assert!(failure.to_string().contains("/no/such/program"), "{failure}");
    }
}
