//! A local port that leads to a port of a pod, made by `kubectl port-forward`.
//!
//! kubectl ends when the pod is replaced, or refuses a connection. So each port has its own kubectl, which is started again until this
//! process ends.

use std::{
    io::{BufRead as _, BufReader},
    net::{Ipv4Addr, TcpListener},
    process::{Command, Stdio},
    sync::{
        Arc, OnceLock,
        mpsc::{self, Receiver},
    },
    thread,
    time::{Duration, Instant},
};

use super::{arguments::KubectlPluginArgs, not_started};
use crate::terminal::failure::CliError;

/// Time limit for the first start of kubectl, which waits long for a Kubernetes node that is cut off.
const START_TIMEOUT: Duration = Duration::from_secs(15);
/// Pause before kubectl is started again.
const RESTART_INTERVAL: Duration = Duration::from_secs(2);

/// Ends kubectl when the standard input is closed, so also when this process is killed.
const SCRIPT: &str =
    r#"trap '' INT; "$@" < /dev/null 2>&1 & child=$!; exec >&- 2>&-; read -r _; kill "$child""#;

/// A port-forward that is starting.
pub(super) struct PendingPortForward {
    /// The local port. The first kubectl chooses it, unless it fails.
    local: Arc<OnceLock<u16>>,
    /// Why the first attempt has failed, if it has.
    started: Receiver<Option<String>>,
    deadline: Instant,
}

/// A local port.
pub(super) struct ForwardedPort {
    pub(super) number: u16,
    /// The reason if it does not lead to the pod yet.
    pub(super) failure: Option<String>,
}

impl PendingPortForward {
    /// Starts it for a port of a pod, given as `pod/NAME`.
    pub(super) fn start(arguments: &KubectlPluginArgs, pod: String, remote: u16) -> Self {
        let (sender, started) = mpsc::sync_channel(1);
        let local = Arc::new(OnceLock::new());
        let arguments = arguments.clone();
        let chosen = Arc::clone(&local);
        thread::spawn(move || {
            loop {
                let ports = format!("{}:{remote}", chosen.get().map_or_default(u16::to_string));
                let kubectl = arguments.kubectl(&["port-forward", "--address=127.0.0.1", &pod, &ports]);
                // Only the first result is awaited.
                let failure = run(&kubectl, |port| {
                    let is_wanted = *chosen.get_or_init(|| port) == port;
                    let _ = sender.try_send(None);
                    is_wanted
                });
                let _ = sender.try_send(Some(failure));
                thread::sleep(RESTART_INTERVAL);
            }
        });
        Self {
            local,
            started,
            deadline: Instant::now() + START_TIMEOUT,
        }
    }

    /// Waits for the first attempt. A pod that does not run gets a port too, which leads to it later.
    pub(super) fn port(self) -> Result<ForwardedPort, CliError> {
        let started = self
            .started
            .recv_timeout(self.deadline.saturating_duration_since(Instant::now()));
        let failure = started.unwrap_or_else(|_| {
            Some(format!(
                "kubectl port-forward has not connected in {START_TIMEOUT:?}"
            ))
        });
        let number = match self.local.get() {
            Some(&number) => number,
            None => free_port().map(|free| *self.local.get_or_init(|| free))?,
        };
        Ok(ForwardedPort { number, failure })
    }
}

fn free_port() -> Result<u16, CliError> {
    let address = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).and_then(|listener| listener.local_addr());
    address
        .map(|address| address.port())
        .map_err(|error| CliError::failed(format!("cannot listen on 127.0.0.1: {error}; see ulimit -n")))
}

/// Runs kubectl until it ends, or `accept` rejects its port. Returns its last line.
fn run(kubectl: &Command, accept: impl Fn(u16) -> bool) -> String {
    let mut command = Command::new("sh");
    command
        .args(["-c", SCRIPT, "sh"])
        .arg(kubectl.get_program())
        .args(kubectl.get_args());
    let mut child = match command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn() {
        Ok(child) => child,
        Err(error) => return not_started(&error),
    };
    let output = child.stdout.take().into_iter();
    let lines = output.flat_map(|output| BufReader::new(output).lines().map_while(Result::ok));
    let last = lines
        .take_while(|line| forwarded(line).is_none_or(&accept))
        .last();
    // This closes the standard input, so the shell ends at once.
    let _ = child.wait();
    last.unwrap_or_else(|| "kubectl port-forward has ended".to_owned())
}

fn forwarded(line: &str) -> Option<u16> {
    let (local, _) = line
        .strip_prefix("Forwarding from 127.0.0.1:")?
        .split_once(" -> ")?;
    local.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_are_read_from_the_lines_of_kubectl() {
        for (line, expected) in [
            ("Forwarding from 127.0.0.1:41234 -> 5001", Some(41234)),
            ("Forwarding from [::1]:41234 -> 5001", None),
            ("Handling connection for 41234", None),
            ("Forwarding from 127.0.0.1:x -> 5001", None),
        ] {
            assert_eq!(forwarded(line), expected, "{line}");
        }
    }
}
