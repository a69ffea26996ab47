//! Network and mount namespaces that exist as long as a process of the test holds them. They have no names, so nothing
//! remains, even if the test is killed.

use crate::reaper::ProcessGroupCleanupGuard;
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use std::fs::File;
use std::io::{BufRead, BufReader, Write};
use std::os::fd::AsFd;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

/// The script of the holder. It prints `ready` once it is in its namespaces, and ends when its stdin is closed.
const HOLDER: &str = "echo ready; exec cat";

/// The namespaces. After the drop, they disappear with the last process in them.
#[derive(Debug)]
pub struct LinuxNamespace {
    holder: Child,
    _registration: ProcessGroupCleanupGuard,
}

impl LinuxNamespace {
    /// Creates a network namespace, in which all devices are down.
    ///
    /// # Errors
    /// When this process may not create it.
    pub fn network() -> Result<Self, String> {
        Self::hold(&["--net"])
    }

    /// Creates a network namespace and a mount namespace.
    ///
    /// # Errors
    /// When this process may not create them.
    pub fn network_and_mounts() -> Result<Self, String> {
        Self::hold(&["--net", "--mount"])
    }

    fn hold(kinds: &[&str]) -> Result<Self, String> {
        let mut holder = Command::new("unshare")
            .args(kinds)
            .args(["sh", "-c", HOLDER])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .process_group(0)
            .spawn()
            .map_err(|error| format!("cannot run unshare: {error}"))?;
        let registration = ProcessGroupCleanupGuard::new(holder.id());
        let mut line = String::new();
        let stdout = holder.stdout.take().expect("stdout is piped");
        BufReader::new(stdout)
            .read_line(&mut line)
            .map_err(|error| format!("cannot read from unshare: {error}"))?;
        if line != "ready\n" {
            return Err(format!(
                "unshare failed: {}",
                stderr_text(
                    &holder
                        .wait_with_output()
                        .map_err(|error| error.to_string())?
                        .stderr
                )
            ));
        }
        Ok(Self {
            holder,
            _registration: registration,
        })
    }

    /// The process ID of the holder.
    pub fn holder(&self) -> u32 {
        self.holder.id()
    }

    /// The root directory, as this process sees it.
    pub fn root(&self) -> PathBuf {
        format!("/proc/{}/root", self.holder()).into()
    }

    /// The launcher that runs a command in the namespaces.
    pub fn launcher(&self) -> Vec<String> {
        let holder = self.holder().to_string();
        ["nsenter", "--target", &holder, "--net", "--mount"]
            .map(str::to_owned)
            .to_vec()
    }

    /// Moves the calling thread into the network namespace. Threads and processes that it starts later are also in it.
    ///
    /// # Errors
    /// When this process may not enter it.
    pub fn enter_network(&self) -> Result<(), String> {
        enter_network_of(self.holder())
    }

    /// Runs `command` in the namespaces with `stdin`, and returns its stdout.
    ///
    /// # Errors
    /// When the command fails, with its stderr.
    pub fn run(&self, command: &[&str], stdin: &str) -> Result<String, String> {
        let launcher = self.launcher();
        let (nsenter, flags) = launcher.split_first().expect("it begins with a command");
        let told = |why: String| format!("{}: {why}", command.join(" "));
        let mut child = Command::new(nsenter)
            .args(flags)
            .args(command)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .map_err(|error| told(error.to_string()))?;
        let mut pipe = child.stdin.take().expect("stdin is piped");
        // A command that fails early does not read its stdin. Its own error is more useful than this error.
        let written = pipe.write_all(stdin.as_bytes());
        drop(pipe);
        let output = child
            .wait_with_output()
            .map_err(|error| told(error.to_string()))?;
        if !output.status.success() {
            return Err(told(stderr_text(&output.stderr)));
        }
        written.map_err(|error| told(error.to_string()))?;
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }
}

impl Drop for LinuxNamespace {
    fn drop(&mut self) {
        let _ = self.holder.kill();
        let _ = self.holder.wait();
    }
}

/// Like [`LinuxNamespace::enter_network`], for the network of any process.
///
/// # Errors
/// When this process may not enter it.
pub fn enter_network_of(process: u32) -> Result<(), String> {
    let file = format!("/proc/{process}/ns/net");
    let namespace = File::open(&file).map_err(|error| format!("cannot open {file}: {error}"))?;
    move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network))
        .map_err(|error| format!("cannot enter {file}: {error}"))
}

fn stderr_text(stderr: &[u8]) -> String {
    String::from_utf8_lossy(stderr).trim().replace('\n', "; ")
}
