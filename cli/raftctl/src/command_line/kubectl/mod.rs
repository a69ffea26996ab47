//! `kubectl raft`: runs commands of raftctl for a `RaftCluster`, or a `RaftConsumer`, given its name. kubectl calls raftctl as `kubectl-raft`.

mod arguments;
mod certificates;
mod consumer;
mod forward;
mod resource;

use std::{
    ffi::OsString,
    io::{IsTerminal as _, Write as _},
    process::{Command, ExitCode, Stdio},
};

use crate::{
    command_line::run::{self, PortForwardOptions},
    terminal::failure::{CliError, ErrorDestination},
};
use anyhow::{anyhow, bail};
use arguments::{KubectlPluginArgs, USAGE};
use certificates::KubectlCertificates;
use forward::{ForwardedPort, PendingPortForward};
use resource::RaftClusterJson;

/// Ports of a node and its replicator for clients.
const NODE_PORT: u16 = 5001;
const REPLICATOR_PORT: u16 = 6001;

/// Runs `kubectl raft`, given the arguments after this name.
pub(crate) fn main(arguments: impl Iterator<Item = OsString>) -> ExitCode {
    let result = match KubectlPluginArgs::parse(arguments) {
        Ok(Some(arguments)) => call(&arguments),
        Ok(None) => {
            // A closed stdout is not an error.
            let _ = writeln!(std::io::stdout(), "{USAGE}");
            Ok(ExitCode::SUCCESS)
        }
        Err(problem) => Err(CliError::usage(format!("{problem}; see `kubectl raft --help`"))),
    };
    result.unwrap_or_else(|failure| failure.report(ErrorDestination::Stderr))
}

fn call(arguments: &KubectlPluginArgs) -> Result<ExitCode, CliError> {
    if arguments.is_consumer {
        return consumer::call(arguments);
    }
    let resource = RaftClusterJson::get(arguments)?;
    // A pod that is stopping still has its log.
    if arguments.command == "logs" {
        return logs(arguments);
    }
    // `explain` prints the operator's report, which may name a fault too.
    if resource.hibernates() && arguments.command != "explain" {
        return Err(CliError::failed(format!(
            "RaftCluster {} hibernates, so no member answers: remove spec.hibernate to wake it",
            arguments.cluster
        )));
    }
    if arguments.runs_in_a_pod() {
        run_in_a_pod(arguments)
    } else {
        run_here(arguments, &resource)
    }
}

/// Runs raftctl in this process, with port-forwards to all pods.
fn run_here(arguments: &KubectlPluginArgs, resource: &RaftClusterJson) -> Result<ExitCode, CliError> {
    let forward = |port| -> Vec<PendingPortForward> {
        let pods = (0..resource.pods()).map(|ordinal| format!("pod/{}-{ordinal}", arguments.cluster));
        pods.map(|pod| PendingPortForward::start(arguments, pod, port))
            .collect()
    };
    let nodes = forward(NODE_PORT);
    let replicators = arguments.uses_replicators().then(|| forward(REPLICATOR_PORT));
    // Nodes do not know why a pod cannot be scheduled or started.
    if let Some(problem) = resource.problem().filter(|_| arguments.command == "explain") {
        let _ = writeln!(std::io::stderr(), "The operator reports: {problem}\n");
    }
    let nodes = ports(nodes)?;
    let failures: Option<Vec<&str>> = nodes.iter().map(|port| port.failure.as_deref()).collect();
    if let Some(failures) = failures {
        return Err(CliError::failed(format!(
            "no pod of RaftCluster {0} can be reached: {1}; see `kubectl describe raft {0}`",
            arguments.cluster,
            failures.first().unwrap_or(&"it has none")
        )));
    }
    let mut call: Vec<OsString> = vec!["raftctl".into(), "--endpoints".into(), addresses(&nodes)];
    // An import also reads, to find out where it continues.
    let permission = if arguments.command == "import" && resource.allows_anonymous("submit") {
        Some("read")
    } else {
        arguments.permission()
    };
    let (certificates, replicators) = match KubectlCertificates::find(arguments, resource, permission) {
        // The nodes explain most of it. Replicators would reject the call, and record that in the audit log.
        Err(_) if arguments.command == "explain" => {
            (KubectlCertificates::find(arguments, resource, None)?, None)
        }
        // Anonymous clients may still manage their own consumers.
        Err(_) if arguments.permission() == Some("admin") && resource.allows_anonymous("consume") => {
            (KubectlCertificates::find(arguments, resource, None)?, None)
        }
        found => (found?, replicators),
    };
    if let Some(replicators) = replicators {
        call.extend(["--replicators".into(), addresses(&ports(replicators)?)]);
    }
    call.extend(certificates.flags());
    call.push(arguments.command.clone().into());
    if arguments.command == "ui" {
        call.extend(["--name".into(), arguments.cluster.clone().into()]);
    }
    call.extend(arguments.rest.iter().cloned());
    let lacks_read = !certificates.has_identity && !resource.allows_anonymous("read");
    Ok(run::main(
        call.into_iter(),
        Some(PortForwardOptions { lacks_read }),
    ))
}

fn ports(forwards: Vec<PendingPortForward>) -> Result<Vec<ForwardedPort>, CliError> {
    forwards.into_iter().map(PendingPortForward::port).collect()
}

fn addresses(ports: &[ForwardedPort]) -> OsString {
    let addresses = ports.iter().map(|port| format!("127.0.0.1:{}", port.number));
    addresses.collect::<Vec<_>>().join(",").into()
}

/// Prints the log lines of all nodes and replicators.
fn logs(arguments: &KubectlPluginArgs) -> Result<ExitCode, CliError> {
    let selector = arguments.selector();
    let mut command = arguments.kubectl(&[
        "logs",
        "-l",
        &selector,
        "--all-containers",
        "--prefix",
        "--max-log-requests=64",
        // With a selector, kubectl prints only ten lines of each container by default.
        "--tail=-1",
    ]);
    status_of(command.args(&arguments.rest))
}

/// Runs raftctl in a pod of the cluster, where it has all permissions and reaches all ports.
fn run_in_a_pod(arguments: &KubectlPluginArgs) -> Result<ExitCode, CliError> {
    if arguments.command == "snapshot" && !["-", "-h", "--help"].iter().any(|word| arguments.has_flag(word)) {
        return Err(CliError::usage(format!(
            "snapshot runs in a pod, without the files of this host: use `kubectl raft snapshot {} save - > FILE`, with \
             --state-only if the events need no backup",
            arguments.cluster
        )));
    }
    let pods = format!("statefulset/{}", arguments.cluster);
    let mut command = arguments.kubectl(&["exec", "--stdin", &pods, "--container=node"]);
    // A terminal in the pod would change the line ends of redirected output, and mix errors into it.
    if std::io::stdin().is_terminal() && std::io::stdout().is_terminal() {
        command.arg("--tty");
    }
    command.args(["--", "/raftctl", &arguments.command]);
    status_of(command.args(&arguments.rest))
}

/// Runs a command with the terminal of this process, and returns its exit code.
fn status_of(command: &mut Command) -> Result<ExitCode, CliError> {
    let status = command
        .status()
        .map_err(|error| CliError::failed(not_started(&error)))?;
    let code = status.code().and_then(|code| u8::try_from(code).ok());
    Ok(ExitCode::from(code.unwrap_or(1)))
}

/// The object of this kind that the arguments name.
fn get_object(arguments: &KubectlPluginArgs, kind: &str) -> anyhow::Result<serde_json::Value> {
    let text = output_of(arguments.kubectl(&["get", kind, &arguments.cluster, "-o", "json"]))?;
    Ok(serde_json::from_str(&text)?)
}

/// The output of kubectl, or the last line of its error.
fn output_of(mut command: Command) -> anyhow::Result<String> {
    let output = command
        .stdin(Stdio::null())
        .output()
        .map_err(|error| anyhow!(not_started(&error)))?;
    if !output.status.success() {
        let error = String::from_utf8_lossy(&output.stderr);
        bail!("{}", error.trim().lines().last().unwrap_or("kubectl failed"));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

fn not_started(error: &std::io::Error) -> String {
    format!("cannot start kubectl, which has to be on PATH: {error}")
}

/// The arguments that raftctl gets for those of `kubectl raft`; `None` if it does not run.
#[cfg(test)]
pub(crate) fn raftctl_arguments(
    arguments: impl Iterator<Item = OsString>,
) -> anyhow::Result<Option<Vec<OsString>>> {
    let arguments = KubectlPluginArgs::parse(arguments)?.filter(|arguments| arguments.command != "logs");
    Ok(arguments.map(|arguments| {
        if arguments.is_consumer {
            consumer::in_the_pod(&arguments.rest, "default.name")
        } else {
            [vec![arguments.command.into()], arguments.rest].concat()
        }
    }))
}
