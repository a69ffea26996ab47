//! The settings of every command that uses a cluster: its addresses, the credentials, and the format of the output.

use std::{net::SocketAddr, ops::Deref, time::Duration};

use raftlog_client::{Client, Credentials, Endpoint, OperationLog, Options};
use raftlog_net::address;

use crate::terminal::{failure::CliError, output::OutputFormat};

/// Client port of the first node of a demo.
const FIRST_PORT: u16 = 5001;

/// The origin of the endpoints of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EndpointOrigin {
    /// The user has chosen them.
    Chosen,
    /// The default ports of this host. Some may be unused, and several may belong to the same node.
    Default,
    /// Port-forwards to all pods. The addresses that nodes report cannot be reached from here.
    Forwarded,
}

/// The cluster of a command, and the format of its output.
#[derive(Clone, Debug)]
pub(crate) struct CommandContext {
    pub(crate) endpoints: EndpointList,
    pub(crate) origin: EndpointOrigin,
    /// `None` if the nodes have to report them.
    pub(crate) replicators: Option<EndpointList>,
    pub(crate) credentials: Credentials,
    /// These credentials are not expected to have the permission read, so a command leaves out calls that it can do without.
    pub(crate) lacks_read: bool,
    pub(crate) output: OutputFormat,
    /// The name under which the cluster is saved, if any.
    pub(crate) name: Option<String>,
}

impl CommandContext {
    /// A cluster on this host, as `raftctl demo` starts it. The volume of a pod is for another cluster.
    pub(crate) fn on_localhost(output: OutputFormat) -> Result<Self, CliError> {
        Ok(Self {
            endpoints: EndpointList::on_localhost(FIRST_PORT).map_err(CliError::usage)?,
            origin: EndpointOrigin::Default,
            replicators: None,
            credentials: Credentials::default().without_volume(),
            lacks_read: false,
            output,
            name: None,
        })
    }

    pub(crate) fn client(&self, options: Options) -> Result<Client, CliError> {
        self.client_of(self.endpoints.to_vec(), options)
    }

    /// A client with the default options, but for their time limit.
    pub(crate) fn client_with_timeout(&self, timeout: Duration) -> Result<Client, CliError> {
        self.client(Options {
            timeout,
            ..Options::default()
        })
    }

    /// A client of these nodes.
    pub(crate) fn client_of(&self, nodes: Vec<Endpoint>, options: Options) -> Result<Client, CliError> {
        let options = Options {
            follow_leader: options.follow_leader && self.origin != EndpointOrigin::Forwarded,
            ..options
        };
        Ok(Client::with_credentials(
            nodes,
            options,
            self.for_all_connections(),
        )?)
    }

    /// A reader of these replicators.
    pub(crate) fn log_of(
        &self,
        replicators: Vec<Endpoint>,
        options: Options,
    ) -> Result<OperationLog, CliError> {
        let credentials = self.for_all_connections();
        Ok(OperationLog::with_credentials(replicators, options, credentials)?)
    }

    /// The credentials for all connections. The addresses that nodes report have no scheme, and are used like the given ones.
    pub(crate) fn for_all_connections(&self) -> Credentials {
        let replicators = self.replicators.as_deref().unwrap_or_default();
        self.credentials
            .clone()
            .with_schemes_of(&self.endpoints)
            .with_schemes_of(replicators)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct EndpointList(pub(crate) Vec<Endpoint>);

impl EndpointList {
    /// Parses a comma-separated list; `PORT` is the default port.
    pub(crate) fn parse<const PORT: u16>(text: &str) -> anyhow::Result<Self> {
        let items: Vec<String> = text.split(',').map(|item| with_port(item, PORT)).collect();
        Endpoint::parse_list(&items.join(","))
            .map(Self)
            .map_err(anyhow::Error::msg)
    }

    /// The nodes or replicators of a cluster on this host, as `raftctl demo` starts them: five ports from `first` on.
    pub(crate) fn on_localhost(first: u16) -> anyhow::Result<Self> {
        let address = SocketAddr::new(address::loopback(), first);
        Endpoint::parse_list(&format!("{address}..{}", first.saturating_add(4)))
            .map(Self)
            .map_err(anyhow::Error::msg)
    }
}

impl Deref for EndpointList {
    type Target = [Endpoint];

    fn deref(&self) -> &[Endpoint] {
        &self.0
    }
}

/// Parses the client address of a node.
pub(crate) fn node_address(text: &str) -> anyhow::Result<Endpoint> {
    Endpoint::parse(&with_port(text, 5001)).map_err(anyhow::Error::msg)
}

/// Appends the port to a host that has no port. A lone number is a port without a host, and stays invalid.
fn with_port(address: &str, port: u16) -> String {
    let bare = address.trim().trim_end_matches('/');
    let host = bare.split_once("://").map_or(bare, |(_, host)| host);
    let has_port = host.contains(':') && !host.ends_with(']');
    if has_port || host.bytes().all(|byte| byte.is_ascii_digit()) {
        address.to_owned()
    } else {
        format!("{bare}:{port}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_have_a_default_port() {
        for (text, expected) in [
            ("a", &["a:5001"][..]),
            ("a,b:7, http://c/", &["a:5001", "b:7", "c:5001"]),
            ("demo-0.demo-peers", &["demo-0.demo-peers:5001"]),
            ("127.0.0.1,[::1]", &["127.0.0.1:5001", "[::1]:5001"]),
            ("a:1..2,", &["a:1", "a:2"]),
            ("https://a,https://b:7/", &["a:5001", "b:7"]),
        ] {
            let parsed = EndpointList::parse::<5001>(text).unwrap();
            let parsed: Vec<&str> = parsed.iter().map(Endpoint::as_str).collect();
            assert_eq!(parsed, expected, "{text}");
        }
        for text in ["", "5001", "::1", "a:", "not an address"] {
            assert!(EndpointList::parse::<5001>(text).is_err(), "{text}");
        }
    }
}
