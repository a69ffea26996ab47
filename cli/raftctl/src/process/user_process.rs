//! Runs a user's state machine. A command such as `go run .` starts further processes, so all signals go to a process group.

use std::{
    ffi::OsString,
    io,
    os::unix::{fs::PermissionsExt as _, process::CommandExt as _},
    path::PathBuf,
    process::Stdio,
};

use raftlog_storage::{PRIVATE_DIRECTORY_MODE, create_private_directory};
use rustix::process::{Pid, Signal, WaitOptions};
use tempfile::TempDir;
use tokio::process::{Child, Command};

use crate::terminal::failure::CliError;

/// Kills a process group when its standard input is closed, so also when raftctl is killed.
const GUARD: &str = r#"read -r _; kill -s KILL -- "-$1""#;

/// The command and the settings that start an instance of a state machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct StateMachineProcessSpec {
    /// The binary and its arguments.
    pub(crate) command: Vec<OsString>,
    /// An absolute path.
    pub(crate) socket: PathBuf,
    pub(crate) data: PathBuf,
}

impl StateMachineProcessSpec {
    /// The value of `STATE_MACHINE_LISTEN`.
    pub(crate) fn url(&self) -> String {
        format!("unix://{}", self.socket.display())
    }

    pub(crate) fn binary(&self) -> String {
        let binary = self.command.first();
        binary.map_or_else(String::new, |binary| binary.display().to_string())
    }

    pub(crate) async fn is_listening(&self) -> bool {
        tokio::net::UnixStream::connect(&self.socket).await.is_ok()
    }

    pub(crate) fn spawn(&self, stdout: Stdio, stderr: Stdio) -> io::Result<(Child, ProcessGroupGuard)> {
        let (binary, arguments) = self.command.split_first().ok_or(io::ErrorKind::InvalidInput)?;
        create_private_directory(&self.data)?;
        // An earlier instance may have left it.
        let _ = std::fs::remove_file(&self.socket);
        // Orphans become children of this process, so that it can wait for them.
        #[cfg(target_os = "linux")]
        rustix::process::set_child_subreaper(Some(rustix::process::getpid()))?;
        let child = Command::new(binary)
            .args(arguments)
            .env("STATE_MACHINE_LISTEN", self.url())
            .env("STATE_MACHINE_DATA_DIR", std::path::absolute(&self.data)?)
            // Python holds back what it prints to a pipe.
            .env("PYTHONUNBUFFERED", "1")
            .stdin(Stdio::null())
            .stdout(stdout)
            .stderr(stderr)
            .process_group(0)
            .spawn()?;
        let id = child.id().and_then(|id| Pid::from_raw(id.try_into().ok()?));
        let id = id.expect("a process that nobody has waited for has an ID");
        let guard = std::process::Command::new("/bin/sh")
            .args(["-c", GUARD, "raftctl-guard", &id.as_raw_nonzero().to_string()])
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .process_group(0)
            .spawn()
            .ok();
        Ok((child, ProcessGroupGuard { id, guard }))
    }
}

/// All processes of a command. When this is dropped, they are killed, and have released their files.
#[derive(Debug)]
pub(crate) struct ProcessGroupGuard {
    id: Pid,
    /// `None` on a host without a shell.
    guard: Option<std::process::Child>,
}

impl ProcessGroupGuard {
    pub(crate) fn signal(&self, signal: Signal) {
        // An error means that all processes have ended.
        let _ = rustix::process::kill_process_group(self.id, signal);
    }
}

impl Drop for ProcessGroupGuard {
    fn drop(&mut self) {
        self.signal(Signal::KILL);
        if let Some(mut guard) = self.guard.take() {
            let _ = guard.kill();
            let _ = guard.wait();
        }
        while let Ok(_) | Err(rustix::io::Errno::INTR) =
            rustix::process::waitpgid(self.id, WaitOptions::empty())
        {}
    }
}

/// Makes temporary directories that other users cannot enter.
pub(crate) fn private_temporary(prefix: &str) -> tempfile::Builder<'_, 'static> {
    let mut builder = tempfile::Builder::new();
    let private = std::fs::Permissions::from_mode(PRIVATE_DIRECTORY_MODE);
    builder.prefix(prefix).permissions(private);
    builder
}

/// A directory for sockets, whose paths have at most 107 bytes. Other users cannot enter it: whoever connects can change the state.
pub(crate) fn private_directory() -> Result<TempDir, CliError> {
    const PARENT_BYTES_MAX: usize = 64;
    let parent = Some(std::env::temp_dir())
        .filter(|parent| parent.is_absolute() && parent.as_os_str().len() <= PARENT_BYTES_MAX)
        .unwrap_or_else(|| "/tmp".into());
    private_temporary("raftctl-")
        .tempdir_in(&parent)
        .map_err(|error| {
            CliError::failed(format!(
                "cannot create a directory in {}: {error}; set TMPDIR to another directory",
                parent.display()
            ))
        })
}
