//! The processes of a demo and their command lines. Pure.

use std::{
    ffi::OsString,
    net::{IpAddr, SocketAddr},
    path::Path,
    time::Duration,
};

use raftlog_proto::ReportedExecutorKind;

use super::certificates::DemoCertificates;
use crate::process::{binary::MulticallBinaryKind, user_process::StateMachineProcessSpec};

/// Distance of a replicator's port from the port of its node.
const REPLICATOR_OFFSET: u16 = 1000;
/// Distance of a node's HTTP port from its port.
const NODE_HTTP_OFFSET: u16 = 3000;
/// Distance of a replicator's HTTP port from the port of its node.
const REPLICATOR_HTTP_OFFSET: u16 = 4000;

/// Distance of the web UI's port from the port of the first node.
const WEB_UI_OFFSET: u16 = 2999;

/// The session of the demo's test client.
const CLIENT_ID: &str = "demo";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DemoProcessRole {
    Node,
    /// With the number of its node.
    Replicator(u16),
    StateMachine,
    Client,
}

impl DemoProcessRole {
    /// Position in the shutdown, starting at 1. A process stops before those that it uses.
    pub(super) fn stop_order(self) -> u8 {
        match self {
            Self::Client => 1,
            Self::Node => 2,
            Self::Replicator(_) => 3,
            Self::StateMachine => 4,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct DemoProcessSpec {
    /// Prefix of its log lines.
    pub(super) name: String,
    pub(super) role: DemoProcessRole,
    /// Number of its node; 0 for the client.
    pub(super) number: u16,
    pub(super) command: DemoProcessCommand,
    /// Ports that it listens on.
    pub(super) ports: Vec<u16>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum DemoProcessCommand {
    /// A binary that raftctl contains, and its arguments.
    Builtin(MulticallBinaryKind, Vec<OsString>),
    User(StateMachineProcessSpec),
}

/// The user's state machine.
#[derive(Clone, Copy, Debug)]
pub(super) struct DemoStateMachine<'a> {
    pub(super) command: &'a [OsString],
    /// The directory of its sockets.
    pub(super) sockets: &'a Path,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct DemoConfig<'a> {
    pub(super) nodes: u16,
    /// The address that all processes listen on.
    pub(super) host: IpAddr,
    pub(super) base_port: u16,
    pub(super) state_machine: Option<DemoStateMachine<'a>>,
    pub(super) data: &'a Path,
    pub(super) interval: Duration,
    pub(super) operations: Option<u64>,
    pub(super) retain_all: Option<bool>,
    /// The value of `--executor` for replicators without a state machine.
    pub(super) executor: Option<ReportedExecutorKind>,
    pub(super) node_flags: &'a [OsString],
    /// `None` without TLS.
    pub(super) certificates: Option<&'a DemoCertificates>,
}

impl DemoConfig<'_> {
    /// Whether replicators print a line for each operation that they execute.
    pub(super) fn prints_operations(&self) -> bool {
        self.state_machine.is_none() && self.executor != Some(ReportedExecutorKind::None)
    }
}

/// All processes in the order of their start: each before those that connect to it.
pub(super) fn processes(options: &DemoConfig<'_>) -> Vec<DemoProcessSpec> {
    let numbers = || 1..=options.nodes;
    // A state machine would not understand the operations of the test client, so it gets them only on request.
    let has_client = options.state_machine.is_none() || options.operations.is_some();
    numbers()
        .filter_map(|number| state_machine(options, number))
        .chain(numbers().map(|number| replicator(options, number)))
        .chain(numbers().map(|number| node(options, number)))
        .chain(has_client.then(|| client(options)))
        .collect()
}

fn port(options: &DemoConfig<'_>, number: u16, offset: u16) -> u16 {
    let port = options
        .base_port
        .checked_add(offset)
        .and_then(|base| base.checked_add(number - 1));
    port.expect("--base-port is low enough for all ports")
}

/// The address of a port, with brackets for IPv6.
fn address(options: &DemoConfig<'_>, port: u16) -> SocketAddr {
    SocketAddr::new(options.host, port)
}

/// The command that starts the state machine of a member, if the demo has one.
pub(super) fn launch(options: &DemoConfig<'_>, number: u16) -> Option<StateMachineProcessSpec> {
    let DemoStateMachine { command, sockets } = options.state_machine?;
    Some(StateMachineProcessSpec {
        command: command.to_vec(),
        socket: sockets.join(format!("machine{number}.sock")),
        data: options.data.join(format!("machine{number}")),
    })
}

fn state_machine(options: &DemoConfig<'_>, number: u16) -> Option<DemoProcessSpec> {
    Some(DemoProcessSpec {
        name: format!("machine{number}"),
        role: DemoProcessRole::StateMachine,
        number,
        command: DemoProcessCommand::User(launch(options, number)?),
        ports: Vec::new(),
    })
}

fn replicator(options: &DemoConfig<'_>, number: u16) -> DemoProcessSpec {
    let name = format!("q4node{number}");
    let listen = port(options, number, REPLICATOR_OFFSET);
    let http = port(options, number, REPLICATOR_HTTP_OFFSET);
    let mut arguments = vec![
        "--id".into(),
        number.to_string().into(),
        "--name".into(),
        name.clone().into(),
        "--listen".into(),
        address(options, listen).to_string().into(),
        "--http-listen".into(),
        address(options, http).to_string().into(),
        "--data-dir".into(),
        options.data.join(&name).into(),
    ];
    arguments.extend(member_flags(options, number));
    if let Some(launch) = launch(options, number) {
        arguments.extend(["--executor", "state-machine", "--state-machine", &launch.url()].map(Into::into));
    } else if let Some(executor) = options.executor {
        arguments.extend(["--executor", executor.name()].map(Into::into));
    }
    DemoProcessSpec {
        name,
        role: DemoProcessRole::Replicator(number),
        number,
        command: DemoProcessCommand::Builtin(MulticallBinaryKind::RaftReplicator, arguments),
        ports: vec![listen, http],
    }
}

/// The name of a node's process, and of its data directory.
pub(super) fn node_name(number: u16) -> String {
    format!("node{number}")
}

fn node(options: &DemoConfig<'_>, number: u16) -> DemoProcessSpec {
    let name = node_name(number);
    let listen = port(options, number, 0);
    let http = port(options, number, NODE_HTTP_OFFSET);
    let peers: Vec<String> = (1..=options.nodes)
        .map(|peer| format!("{peer}={}", address(options, port(options, peer, 0))))
        .collect();
    let replicator = address(options, port(options, number, REPLICATOR_OFFSET));
    let scheme = if options.certificates.is_some() {
        "https"
    } else {
        "http"
    };
    let mut arguments = vec![
        "--id".into(),
        number.to_string().into(),
        "--listen".into(),
        address(options, listen).to_string().into(),
        "--peer".into(),
        peers.join(",").into(),
        "--replicator".into(),
        format!("{scheme}://{replicator}").into(),
        "--replicator-name".into(),
        format!("q4node{number}").into(),
        "--http-listen".into(),
        address(options, http).to_string().into(),
        "--data-dir".into(),
        options.data.join(&name).into(),
    ];
    arguments.extend(member_flags(options, number));
    arguments.extend_from_slice(options.node_flags);
    DemoProcessSpec {
        name,
        role: DemoProcessRole::Node,
        number,
        command: DemoProcessCommand::Builtin(MulticallBinaryKind::RaftNode, arguments),
        ports: vec![listen, http],
    }
}

/// The flags that a node and its replicator share.
fn member_flags(options: &DemoConfig<'_>, number: u16) -> Vec<OsString> {
    let certificates = options.certificates;
    let mut flags = certificates.map_or_else(Vec::new, |certificates| certificates.flags_of_member(number));
    let retain_all = options.retain_all.map(|is_on| format!("--retain-all={is_on}"));
    flags.extend(retain_all.map(OsString::from));
    flags
}

/// The port of the web UI that shows the cluster.
pub(super) fn web_ui_port(options: &DemoConfig<'_>) -> u16 {
    port(options, 1, WEB_UI_OFFSET)
}

/// The addresses of all nodes, for `--endpoints`.
pub(super) fn all_nodes(options: &DemoConfig<'_>) -> String {
    let first = port(options, 1, 0);
    let last = port(options, options.nodes, 0);
    format!("{}..{last}", address(options, first))
}

fn client(options: &DemoConfig<'_>) -> DemoProcessSpec {
    let mut arguments = vec!["--endpoints".into(), all_nodes(options).into()];
    if let Some(certificates) = options.certificates {
        arguments.extend(certificates.flags_of_client());
    }
    arguments.extend([
        "client".into(),
        "--interval".into(),
        humantime::format_duration(options.interval).to_string().into(),
        "--client-id".into(),
        CLIENT_ID.into(),
    ]);
    if let Some(operations) = options.operations {
        arguments.extend(["--count".into(), operations.to_string().into()]);
    }
    DemoProcessSpec {
        name: "client".to_owned(),
        role: DemoProcessRole::Client,
        number: 0,
        command: DemoProcessCommand::Builtin(MulticallBinaryKind::Raftctl, arguments),
        ports: Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::net::{Ipv4Addr, Ipv6Addr};

    use super::*;

    fn options(nodes: u16, base_port: u16) -> DemoConfig<'static> {
        let data = Path::new("/data");
        DemoConfig {
            nodes,
            host: Ipv4Addr::LOCALHOST.into(),
            base_port,
            state_machine: None,
            data,
            interval: Duration::from_millis(1500),
            operations: Some(3),
            retain_all: None,
            executor: None,
            node_flags: &[],
            certificates: None,
        }
    }

    fn line(process: &DemoProcessSpec) -> String {
        let DemoProcessCommand::Builtin(binary, arguments) = &process.command else {
            panic!("{process:?} is a state machine");
        };
        let arguments: Vec<&str> = arguments
            .iter()
            .map(|argument| argument.to_str().unwrap())
            .collect();
        format!("{} {}", binary.name(), arguments.join(" "))
    }

    #[test]
    fn processes_have_ordinary_command_lines() {
        let processes = processes(&options(2, 5001));
        let names: Vec<&str> = processes.iter().map(|process| process.name.as_str()).collect();
        assert_eq!(names, ["q4node1", "q4node2", "node1", "node2", "client"]);
        assert_eq!(
            line(&processes[1]),
            "raft-replicator --id 2 --name q4node2 --listen 127.0.0.1:6002 --http-listen 127.0.0.1:9002 --data-dir /data/q4node2"
        );
        assert_eq!(
            line(&processes[2]),
            "raft-node --id 1 --listen 127.0.0.1:5001 --peer 1=127.0.0.1:5001,2=127.0.0.1:5002 --replicator \
             http://127.0.0.1:6001 --replicator-name q4node1 --http-listen 127.0.0.1:8001 --data-dir /data/node1"
        );
        assert_eq!(
            line(&processes[4]),
            "raftctl --endpoints 127.0.0.1:5001..5002 client --interval 1s 500ms --client-id demo --count 3"
        );
    }

    #[test]
    fn replicators_get_the_executor() {
        let silent = DemoConfig {
            executor: Some(ReportedExecutorKind::None),
            ..options(1, 5001)
        };
        assert!(line(&processes(&silent)[0]).ends_with("/data/q4node1 --executor none"));
        assert!(!silent.prints_operations() && options(1, 5001).prints_operations());
    }

    #[test]
    fn all_processes_have_certificates_with_tls() {
        let certificates = DemoCertificates("/data/tls".into());
        let processes = processes(&DemoConfig {
            certificates: Some(&certificates),
            ..options(2, 5001)
        });
        for (slot, directory) in [(1, "q4node2"), (3, "node2")] {
            let expected = format!(
                " --data-dir /data/{directory} --tls-cert /data/tls/node2.crt --tls-key /data/tls/node2.key --tls-ca /data/tls/peer-ca.crt \
                 --client-ca /data/tls/client-ca.crt --tls-peers require --tls-clients require"
            );
            assert!(
                line(&processes[slot]).ends_with(&expected),
                "{}",
                line(&processes[slot])
            );
        }
        let expected =
            "--cacert /data/tls/peer-ca.crt --cert /data/tls/client.crt --key /data/tls/client.key client ";
        assert!(line(&processes[4]).contains(expected));
    }

    #[test]
    fn addresses_of_ipv6_have_brackets() {
        let options = DemoConfig {
            host: Ipv6Addr::LOCALHOST.into(),
            ..options(2, 5001)
        };
        let processes = processes(&options);
        assert!(
            line(&processes[2]).contains("--peer 1=[::1]:5001,2=[::1]:5002 --replicator http://[::1]:6001 ")
        );
        assert!(line(&processes[4]).starts_with("raftctl --endpoints [::1]:5001..5002 client "));
    }

    #[test]
    fn ports_are_distinct_for_all_base_ports() {
        for base_port in [1, 5001, 61_000] {
            let ports: Vec<u16> = processes(&options(9, base_port))
                .into_iter()
                .flat_map(|process| process.ports)
                .collect();
            assert!(!ports.contains(&web_ui_port(&options(9, base_port))));
            assert_eq!(
                ports.iter().collect::<BTreeSet<_>>().len(),
                36,
                "{base_port}: {ports:?}"
            );
        }
    }
}
