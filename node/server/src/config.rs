//! The configuration of a node: its flags, checked and with defaults filled in.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use anyhow::{anyhow, bail};
use raftlog_access::{ExposureError, Protection, ServerAddress, ServerAddresses, ServerSecurity};
use raftlog_core::{ExpiryPolicy, SnapshotPolicy};
use raftlog_model::feature::FeatureLevelRange;
use raftlog_model::ids::NodeNumber;
use raftlog_model::member::RaftMember;
use raftlog_net::address;
use raftlog_raft::config::ELECTION_TIMEOUT_MAX;
use raftlog_replicate_log::expiry::ExpiryRules;
use raftlog_replicate_log::expiry::slips::SlipPolicy;
use raftlog_telemetry::logging::LogFormat;
use raftlog_tls::secrets::redacted_value;
use raftlog_trace::OtlpEndpoint;

use crate::flags::NodeFlags;
use crate::peers::connect::call_interval_max;

/// The port of the default of `--listen`.
const PORT: u16 = 5001;
/// The port of the default of `--replicator`.
const REPLICATOR_PORT: u16 = 6001;
/// Lowest minimum election timeout: below it, scheduling delays alone would cause elections.
const ELECTION_TIMEOUT_MIN: Duration = Duration::from_millis(20);
/// Shortest heartbeat interval: below it, a leader would be busy with heartbeats alone.
const HEARTBEAT_MIN: Duration = Duration::from_millis(10);
/// Longest `HOST:PORT`: a DNS name and a port.
const ADDRESS_BYTES_MAX: usize = 260;
/// Maximum number of initial voters.
const PEERS_MAX: usize = 9;

/// The configuration of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct NodeServerConfig {
    pub(crate) node: NodeNumber,
    pub(crate) listen: SocketAddr,
    /// `None` if one port serves clients and peers.
    pub(crate) peer_listen: Option<SocketAddr>,
    /// Peer addresses of the initial voters, including this node; empty if the node waits to be bootstrapped or added.
    pub(crate) peers: BTreeMap<NodeNumber, String>,
    /// How long a founder listens for the members of an earlier cluster; `None` if it ignores them, as in a demo.
    pub(crate) formation_wait: Option<Duration>,
    /// `HOST:PORT` at which peers reach this node.
    pub(crate) peer_address: String,
    /// `HOST:PORT` at which clients reach this node.
    pub(crate) client_address: String,
    /// The flag `--advertise` is given. Without it and `--peer`, the addresses are guesses.
    pub(crate) is_advertised: bool,
    pub(crate) replicator: String,
    pub(crate) replicator_name: String,
    pub(crate) data_dir: PathBuf,
    pub(crate) election_timeout_min: Duration,
    pub(crate) election_timeout_max: Duration,
    pub(crate) heartbeat_interval: Duration,
    pub(crate) snapshots: SnapshotPolicy,
    /// `None` if the flag is not given: the node then uses the value that its data directory remembers.
    pub(crate) retain_all: Option<bool>,
    pub(crate) allow_erasure: bool,
    pub(crate) expiry: ExpiryPolicy,
    /// Its rules replace those of `expiry`.
    pub(crate) expire_file: Option<PathBuf>,
    pub(crate) expiry_slips: SlipPolicy,
    pub(crate) lease_reads: bool,
    /// The feature levels that this binary supports. There is no flag for them.
    pub(crate) supports: FeatureLevelRange,
    pub(crate) http_listen: SocketAddr,
    /// `None` if the HTTP API is off.
    pub(crate) http_api: Option<raftlog_http_api::HttpApiConfig>,
    pub(crate) log_format: LogFormat,
    pub(crate) otlp_endpoint: Option<OtlpEndpoint>,
    pub(crate) security: ServerSecurity,
}

impl NodeServerConfig {
    /// `HOST:PORT` at which clients reach the replicator, which serves them on `port`; empty if the port is not known. A replicator that
    /// this node reaches by a unix socket or on loopback has the host of the node.
    pub(crate) fn replicator_address(&self, port: u16) -> String {
        if port == 0 {
            return String::new();
        }
        let remote = web_address(&self.replicator).filter(|authority| !address::is_loopback(authority));
        format!("{}:{port}", host(remote.unwrap_or(&self.client_address)))
    }

    /// Checks the flags; the error is one line that says how to correct them.
    pub(crate) fn from_flags(flags: NodeFlags, hostname: &str) -> anyhow::Result<Self> {
        let Some(node) = flags.number.resolve(hostname)? else {
            bail!("the node number is missing: give --id N or --id-from-hostname");
        };
        let peers = parse_peers(&flags.peers)?;
        let own = peers.get(&node);
        if !peers.is_empty() && own.is_none() {
            let listed: Vec<String> = peers.keys().map(ToString::to_string).collect();
            bail!(
                "--peer lists nodes {} but not this node, {node}; add {node}=HOST:PORT",
                listed.join(", ")
            );
        }
        if let Some(advertise) = &flags.advertise {
            check_address("--advertise", advertise)?;
        }
        let (election_timeout_min, election_timeout_max) = parse_range(&flags.election_timeout)?;
        check_heartbeat(flags.heartbeat_interval, election_timeout_min)?;
        let replicator = flags.replicator.unwrap_or_else(|| {
            let scheme = if flags.security.has_directory() {
                "https"
            } else {
                "http"
            };
            format!(
                "{scheme}://{}",
                SocketAddr::new(address::loopback(), REPLICATOR_PORT)
            )
        });
        check_replicator(&replicator)?;
        let protection = flags.security.protection();
        let given = own.or(flags.advertise.as_ref());
        let listen = flags.listen.unwrap_or_else(|| default_listen(protection, given));
        let peer_listen = flags
            .peer_listen
            .filter(|&peers| !address::includes(listen, peers));
        // The name of the host does not lead to a node on loopback.
        let loopback = (protection == Protection::Loopback).then(|| listen.to_string());
        let own_host = loopback.as_deref().map_or(hostname, host);
        let advertise = flags.advertise.as_deref();
        let (peer_address, client_address) = addresses(own, advertise, listen, peer_listen, own_host);
        let exposed = exposed(listen, flags.listen.is_some(), peer_listen, &peers, advertise);
        let mut security = flags.security.resolve(&exposed)?;
        security.files.peer_host = given.map(|_| host(&peer_address).to_owned());
        security.files.client_hosts = vec![host(&client_address).to_owned()];
        let mut http_api = raftlog_http_api::HttpApiConfig {
            cors_origins: parse_list("--cors-origin", &flags.cors_origins)?,
            hosts: parse_list("--http-api-host", &flags.http_api_hosts)?,
        };
        let own_hosts = [host(&peer_address), host(&client_address)].into_iter();
        http_api
            .hosts
            .extend(own_hosts.filter_map(|name| name.parse().ok()));
        let expiry_slips = SlipPolicy::of_flag(flags.force_expire);
        Ok(Self {
            node,
            listen,
            peer_listen,
            peer_address,
            client_address,
            is_advertised: flags.advertise.is_some(),
            formation_wait: (!flags.throwaway_cluster)
                .then(|| call_interval_max(election_timeout_min, election_timeout_max)),
            peers,
            replicator,
            replicator_name: flags.replicator_name.unwrap_or_else(|| format!("q4node{node}")),
            data_dir: flags
                .data_dir
                .unwrap_or_else(|| PathBuf::from(format!("./data/node{node}"))),
            election_timeout_min,
            election_timeout_max,
            heartbeat_interval: flags.heartbeat_interval,
            snapshots: SnapshotPolicy {
                every_operations: flags.snapshot_every_operations,
                every_bytes: flags.snapshot_every_bytes,
            },
            retain_all: flags.retain_all,
            allow_erasure: flags.allow_erasure.unwrap_or(false),
            expire_file: flags.expire_file.clone(),
            expiry_slips,
            expiry: ExpiryPolicy {
                rules: parse_expiry_rules(&flags.expire, expiry_slips)?,
                grace: flags.expire_grace,
            },
            lease_reads: flags.lease_reads,
            supports: FeatureLevelRange::default(),
            http_listen: flags.http_listen,
            http_api: flags.http_api.then_some(http_api),
            log_format: flags.log_format,
            otlp_endpoint: flags.otlp_endpoint,
            security,
        })
    }

    /// Checks that the members in the node's data can reach it. Addresses in the flags replace theirs, and are checked already.
    pub(crate) fn check_stored_members(&self, members: &[RaftMember]) -> Result<(), ExposureError> {
        if !self.peers.is_empty() || self.is_advertised {
            return Ok(());
        }
        members.iter().try_for_each(|member| {
            let address = ServerAddress::new("a member in the data directory", &member.peer_address);
            self.security.protection().check(&address)
        })
    }

    /// Whether the flags say that this node is at other addresses than the cluster's configuration, which lists it as `listed`.
    pub(crate) fn has_moved_from(&self, listed: &RaftMember) -> bool {
        let has_same_client_address = listed.client_address == self.client_address;
        if self.peers.contains_key(&self.node) {
            return !has_same_client_address || listed.peer_address != self.peer_address;
        }
        // Without --peer, the peer address is derived from --advertise. A node that was once started with --peer may be listed at another
        // peer address. That is no move, unless the client address or the port of --peer-listen has changed.
        let port = |address: &str| split_address(address).map(|(_, port)| port);
        let has_other_port =
            self.peer_listen.is_some() && port(&listed.peer_address) != port(&self.peer_address);
        self.is_advertised && (!has_same_client_address || has_other_port)
    }
}

/// The default of `--listen`. Loopback has many addresses, so it follows the node's `own` address in the flags.
fn default_listen(protection: Protection, own: Option<&String>) -> SocketAddr {
    let own = own.and_then(|own| own.parse::<SocketAddr>().ok());
    let own = own.map(|own| own.ip().to_canonical());
    let loopback = own.filter(|own| protection == Protection::Loopback && own.is_loopback());
    SocketAddr::new(loopback.unwrap_or_else(|| protection.default_address()), PORT)
}

/// The addresses that decide whether a node is in the network.
fn exposed(
    listen: SocketAddr,
    has_listen_flag: bool,
    peer_listen: Option<SocketAddr>,
    peers: &BTreeMap<NodeNumber, String>,
    advertise: Option<&str>,
) -> ServerAddresses {
    let listen = ServerAddress::new("--listen", &listen);
    let peer_listen = peer_listen.map(|address| ServerAddress::new("--peer-listen", &address));
    let mut all = vec![listen.clone()];
    all.extend(peer_listen.clone());
    all.extend(
        peers
            .values()
            .map(|address| ServerAddress::new("--peer", address)),
    );
    all.extend(advertise.map(|address| ServerAddress::new("--advertise", &address)));
    ServerAddresses {
        all,
        for_members: peer_listen.or(Some(listen)),
        has_listen_flag,
    }
}

/// Whether this is a valid `HOST:PORT`.
pub(crate) fn is_address(address: &str) -> bool {
    check_address("", address).is_ok()
}

/// The values of a flag that may be repeated, without empty ones. If a value contains a user or password, the error does not quote any
/// value, and gives only the `advice`.
fn flag_values<'a>(flag: &str, given: &'a [String], advice: &str) -> anyhow::Result<Vec<&'a str>> {
    // A password that contains a comma is split over several entries, so no entry may be quoted.
    if given.iter().any(|entry| entry.contains('@')) {
        bail!("{flag} has a user or password: {advice}");
    }
    let trimmed = given.iter().map(|entry| entry.trim());
    Ok(trimmed.filter(|entry| !entry.is_empty()).collect())
}

fn parse_list<T: FromStr<Err = &'static str>>(flag: &str, given: &[String]) -> anyhow::Result<Vec<T>> {
    let parse = |entry: &str| {
        entry
            .parse()
            .map_err(|why| anyhow!("{flag} '{}' {why}", redacted_value(entry)))
    };
    let entries = flag_values(flag, given, "leave them out")?;
    entries.into_iter().map(parse).collect()
}

fn parse_peers(given: &[String]) -> anyhow::Result<BTreeMap<NodeNumber, String>> {
    let mut peers = BTreeMap::new();
    for entry in flag_values("--peer", given, "give N=HOST:PORT, for example 1=node1:5001")? {
        let (node, address) = entry.split_once('=').ok_or_else(|| {
            anyhow!(
                "--peer '{}' is not N=HOST:PORT, for example 1=node1:5001",
                redacted_value(entry)
            )
        })?;
        let node = node
            .parse::<NodeNumber>()
            .ok()
            .filter(|&node| node > 0)
            .ok_or_else(|| {
                anyhow!(
                    "--peer '{}': '{}' is not a node number: 1, 2, 3, ...",
                    redacted_value(entry),
                    redacted_value(node)
                )
            })?;
        check_address("--peer", address)?;
        if let Some((other, _)) = peers.iter().find(|&(_, at)| at == address) {
            bail!("--peer gives {address} to both node {other} and node {node}");
        }
        if peers.insert(node, address.to_owned()).is_some() {
            bail!("--peer lists node {node} twice");
        }
    }
    if peers.len() > PEERS_MAX {
        bail!(
            "--peer lists {} nodes; a cluster starts with at most {PEERS_MAX}",
            peers.len()
        );
    }
    Ok(peers)
}

fn check_address(flag: &str, address: &str) -> anyhow::Result<()> {
    let shown = redacted_value(address);
    let (host, port) = split_address(address)
        .ok_or_else(|| anyhow!("{flag} '{shown}' is not HOST:PORT, for example node1:5001"))?;
    // In a URL, these bytes would end the authority or change its meaning.
    let invalid = |byte: u8| {
        byte.is_ascii_whitespace() || byte.is_ascii_control() || b"/@?#\\\"<>{}|^`%".contains(&byte)
    };
    let bare_v6 = host.contains(':') && !(host.starts_with('[') && host.ends_with(']'));
    if port == 0
        || bare_v6
        || !host.is_ascii()
        || host.bytes().any(invalid)
        || address.len() > ADDRESS_BYTES_MAX
    {
        bail!("{flag} '{shown}' is not HOST:PORT, for example node1:5001 or [::1]:5001");
    }
    Ok(())
}

fn split_address(address: &str) -> Option<(&str, u16)> {
    let (host, port) = address.rsplit_once(':')?;
    let digits = !port.is_empty() && port.bytes().all(|byte| byte.is_ascii_digit());
    if !digits || host.is_empty() {
        return None;
    }
    Some((host, port.parse().ok()?))
}

fn parse_range(text: &str) -> anyhow::Result<(Duration, Duration)> {
    let bad =
        |why: &str| anyhow!("--election-timeout '{text}' {why}; give MIN..MAX, for example 1500ms..3000ms");
    let (min, max) = text.split_once("..").ok_or_else(|| bad("is not a range"))?;
    let parse = |part: &str| {
        humantime::parse_duration(part).map_err(|error| bad(&format!("has a bad duration ({error})")))
    };
    let min = parse(min)?;
    let max = parse(max)?;
    if min >= max {
        return Err(bad("has a MIN that is not below its MAX"));
    }
    if min < ELECTION_TIMEOUT_MIN || max > ELECTION_TIMEOUT_MAX {
        return Err(bad("is out of bounds (20ms to 1h)"));
    }
    Ok((min, max))
}

fn check_heartbeat(interval: Duration, election_min: Duration) -> anyhow::Result<()> {
    if interval < HEARTBEAT_MIN || interval >= election_min {
        bail!(
            "--heartbeat-interval {} must be at least {} and below the minimum election timeout, {}",
            humantime::format_duration(interval),
            humantime::format_duration(HEARTBEAT_MIN),
            humantime::format_duration(election_min)
        );
    }
    Ok(())
}

/// The host of an address `HOST:PORT`.
pub(crate) fn host(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host)
}

/// The address in an URL of HTTP, with or without TLS.
fn web_address(url: &str) -> Option<&str> {
    let address = url
        .strip_prefix("http://")
        .or_else(|| url.strip_prefix("https://"))?;
    Some(address.strip_suffix('/').unwrap_or(address))
}

fn check_replicator(url: &str) -> anyhow::Result<()> {
    let bad = || {
        anyhow!(
            "--replicator '{}' is none of http://HOST:PORT, https://HOST:PORT and unix:///PATH",
            redacted_value(url)
        )
    };
    if let Some(path) = url.strip_prefix("unix://") {
        return if path.starts_with('/') && path.len() > 1 {
            Ok(())
        } else {
            Err(bad())
        };
    }
    let authority = web_address(url).ok_or_else(bad)?;
    check_address("--replicator", authority).map_err(|_| bad())
}

/// The addresses at which peers and clients reach this node. With two ports, `--peer` gives the peer address and `--advertise` the
/// client address; if either is missing, it has the host of the other and the port of its own listener.
fn addresses(
    own: Option<&String>,
    advertise: Option<&str>,
    listen: SocketAddr,
    peer_listen: Option<SocketAddr>,
    hostname: &str,
) -> (String, String) {
    let with_port = |address: &str, port: u16| {
        let host = split_address(address).map_or(address, |(host, _)| host);
        format!("{host}:{port}")
    };
    match (own.map(String::as_str), advertise, peer_listen) {
        (Some(own), Some(advertise), _) => (own.into(), advertise.into()),
        (Some(own), None, None) => (own.into(), own.into()),
        (Some(own), None, Some(_)) => (own.into(), with_port(own, listen.port())),
        (None, Some(advertise), None) => (advertise.into(), advertise.into()),
        (None, Some(advertise), Some(peer)) => (with_port(advertise, peer.port()), advertise.into()),
        (None, None, peer) => {
            let peer_port = peer.map_or(listen.port(), |peer| peer.port());
            (
                format!("{hostname}:{peer_port}"),
                format!("{hostname}:{}", listen.port()),
            )
        }
    }
}

/// Skips empty texts, which come from an empty variable or from its last line break.
pub(crate) fn parse_expiry_rules(texts: &[String], slips: SlipPolicy) -> anyhow::Result<ExpiryRules> {
    let texts = || texts.iter().filter(|text| !text.is_empty());
    let parse = |text: &String| {
        text.parse()
            .map_err(|why| anyhow!("--expire {text:?} is invalid: {why}"))
    };
    let rules = texts().map(parse).collect::<anyhow::Result<_>>()?;
    let rules = ExpiryRules::new(rules).map_err(|why| anyhow!("--expire is invalid: {why}"))?;
    slips.check_rules(texts()).map_err(|why| anyhow!(why))?;
    Ok(rules)
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;
    use raftlog_model::ids::MemberId;

    use super::*;

    fn config(flags: &str) -> Result<NodeServerConfig, String> {
        exactly(&format!("--insecure {flags}"))
    }

    fn exactly(flags: &str) -> Result<NodeServerConfig, String> {
        let arguments = std::iter::once("raft-node").chain(flags.split_whitespace());
        let flags = NodeFlags::try_parse_from(arguments).map_err(|error| error.to_string())?;
        NodeServerConfig::from_flags(flags, "demo-2").map_err(|error| error.to_string())
    }

    #[test]
    fn defaults_are_as_documented() {
        let config = config("--id 2 --peer 1=a:5001,2=b:5002 --peer 3=c:5003").unwrap();
        assert_eq!(config.node, 2);
        assert_eq!(config.listen.to_string(), "[::]:5001");
        assert_eq!(config.http_listen.to_string(), "[::]:8001");
        assert_eq!(
            (config.peer_address.as_str(), config.client_address.as_str()),
            ("b:5002", "b:5002")
        );
        assert_eq!(config.peers.len(), 3);
        assert_eq!(config.replicator, "http://127.0.0.1:6001");
        assert_eq!(config.replicator_name, "q4node2");
        assert_eq!(config.data_dir, PathBuf::from("./data/node2"));
        assert_eq!(config.election_timeout_min, Duration::from_millis(1_500));
        assert_eq!(config.election_timeout_max, Duration::from_secs(3));
        assert_eq!(config.heartbeat_interval, Duration::from_secs(1));
        assert_eq!(config.snapshots, SnapshotPolicy::default());
        assert!(!config.lease_reads);
        assert_eq!(config.log_format, LogFormat::Plain);
        assert_eq!(config.peer_listen, None);
    }

    #[test]
    fn node_without_certificates_or_insecure_stays_on_loopback() {
        for (flags, listen, peer_address) in [
            ("", "127.0.0.1:5001", "127.0.0.1:5001"),
            ("--peer 1=localhost:5001", "127.0.0.1:5001", "localhost:5001"),
            ("--peer 1=[::1]:5001", "[::1]:5001", "[::1]:5001"),
            ("--advertise 127.0.0.2:5001", "127.0.0.2:5001", "127.0.0.2:5001"),
            ("--listen [::1]:7", "[::1]:7", "[::1]:7"),
            ("--tls-dir d", "[::]:5001", "demo-2:5001"),
        ] {
            let config = exactly(&format!("--id 1 {flags}")).unwrap();
            assert_eq!(
                (config.listen.to_string(), config.peer_address),
                (listen.into(), peer_address.into())
            );
        }
        for flags in [
            "--listen [::]:5001",
            "--peer-listen 0.0.0.0:5002",
            "--peer 1=127.0.0.1:5001,2=b:5001",
            "--advertise 10.0.0.1:5001",
        ] {
            let error = exactly(&format!("--id 1 --access rules {flags}")).unwrap_err();
            let (flag, _) = flags.split_once(' ').unwrap();
            assert!(error.starts_with(&format!("{flag} has ")), "{error}");
        }
    }

    #[test]
    fn member_of_a_cluster_in_the_network_does_not_fall_back_to_loopback() {
        let members = [RaftMember {
            id: MemberId::new(1).unwrap(),
            node: 2,
            peer_address: "10.0.0.2:5001".to_owned(),
            client_address: "10.0.0.2:5001".to_owned(),
            voter: true,
        }];
        for (flags, starts) in [
            ("", false),
            ("--insecure", true),
            ("--tls-dir d", true),
            ("--peer 1=localhost:1", true),
        ] {
            let config = exactly(&format!("--id 1 {flags}")).unwrap();
            assert_eq!(config.check_stored_members(&members).is_ok(), starts, "{flags}");
        }
    }

    #[test]
    fn missing_addresses_are_derived_from_the_others() {
        for (flags, peer, client) in [
            ("--peer 3=c:7", "c:7", "c:7"),
            ("--peer 3=c:7 --advertise x:8", "c:7", "x:8"),
            ("--peer 3=c:7 --peer-listen 0.0.0.0:5002", "c:7", "c:5001"),
            (
                "--peer 3=[::1]:7 --peer-listen 0.0.0.0:5002",
                "[::1]:7",
                "[::1]:5001",
            ),
            // The default address for clients includes it.
            ("--peer 3=c:7 --peer-listen 0.0.0.0:5001", "c:7", "c:7"),
            ("--advertise x:8", "x:8", "x:8"),
            ("--advertise x:8 --peer-listen 0.0.0.0:5002", "x:5002", "x:8"),
            ("", "demo-2:5001", "demo-2:5001"),
            (
                "--listen 127.0.0.1:9 --peer-listen 127.0.0.1:10",
                "demo-2:10",
                "demo-2:9",
            ),
            (
                "--listen 127.0.0.1:9 --peer-listen 127.0.0.1:9",
                "demo-2:9",
                "demo-2:9",
            ),
        ] {
            let config = config(&format!("--id-from-hostname {flags}")).unwrap();
            assert_eq!(
                (config.peer_address.as_str(), config.client_address.as_str()),
                (peer, client),
                "{flags}"
            );
        }
    }

    #[test]
    fn only_given_addresses_differ_from_those_in_the_configuration() {
        for (flags, peer, client, has_moved) in [
            ("--peer 3=c:7", "c:7", "c:7", false),
            ("--peer 3=c:7", "old:7", "old:7", true),
            ("--peer 3=c:7", "old:7", "c:7", true),
            ("--peer 3=c:7 --advertise x:8", "c:7", "old:8", true),
            ("--advertise x:8", "x:8", "x:8", false),
            ("--advertise x:8", "old:8", "old:8", true),
            ("--advertise x:8", "c:7", "x:8", false),
            (
                "--advertise x:8 --peer-listen 0.0.0.0:5002",
                "c:5002",
                "x:8",
                false,
            ),
            (
                "--advertise x:8 --peer-listen 0.0.0.0:5002",
                "x:5003",
                "x:8",
                true,
            ),
            ("", "old:7", "old:7", false),
        ] {
            let config = config(&format!("--id-from-hostname {flags}")).unwrap();
            let listed = RaftMember {
                id: MemberId::new(1).unwrap(),
                node: 3,
                peer_address: peer.to_owned(),
                client_address: client.to_owned(),
                voter: true,
            };
            assert_eq!(
                config.has_moved_from(&listed),
                has_moved,
                "{flags}: {peer} {client}"
            );
        }
    }

    #[test]
    fn invalid_flags_are_refused_with_one_line_that_names_the_flag() {
        for (flags, names) in [
            ("", "--id"),
            ("--id 1 --tls-cert x", "--tls-key"),
            ("--id 1 --serving-key x", "--serving-cert"),
            ("--id 1 --peer 2=b:1", "not this node, 1"),
            ("--id 1 --peer 1=a:1,1=b:1", "twice"),
            ("--id 1 --peer 1=a:1,2=a:1", "both node 1 and node 2"),
            ("--id 1 --peer a:1", "N=HOST:PORT"),
            ("--id 1 --peer 0=a:1", "node number"),
            ("--id 1 --peer x=a:1", "node number"),
            ("--id 1 --peer 1=a", "HOST:PORT"),
            ("--id 1 --peer 1=a:", "HOST:PORT"),
            ("--id 1 --peer 1=:5", "HOST:PORT"),
            ("--id 1 --peer 1=a:0", "HOST:PORT"),
            ("--id 1 --peer 1=a:65536", "HOST:PORT"),
            ("--id 1 --peer 1=::1:5001", "HOST:PORT"),
            ("--id 1 --peer 1=http://a:5001", "HOST:PORT"),
            ("--id 1 --advertise a", "--advertise"),
            (
                "--id 1 --peer 1=a:1,2=a:2,3=a:3,4=a:4,5=a:5,6=a:6,7=a:7,8=a:8,9=a:9,10=a:10",
                "at most 9",
            ),
            ("--id 1 --election-timeout 3s", "MIN..MAX"),
            ("--id 1 --election-timeout 3s..3s", "not below"),
            ("--id 1 --election-timeout 3s..1s", "not below"),
            ("--id 1 --election-timeout 3..5", "bad duration"),
            ("--id 1 --election-timeout 1ms..5s", "out of bounds"),
            ("--id 1 --heartbeat-interval 1500ms", "--heartbeat-interval"),
            ("--id 1 --heartbeat-interval 0s", "at least 10ms"),
            ("--id 1 --heartbeat-interval 1ns", "at least 10ms"),
            ("--id 1 --heartbeat-interval 9999us", "at least 10ms"),
            ("--id 1 --replicator localhost:6001", "--replicator"),
            ("--id 1 --replicator ftp://a:6001", "--replicator"),
            ("--id 1 --replicator unix://", "--replicator"),
            ("--id 1 --replicator unix://relative", "--replicator"),
        ] {
            let error = config(flags).expect_err(flags);
            assert!(error.contains(names), "{flags}: {error}");
            assert!(!error.contains('\n'), "{flags}: {error}");
        }
    }

    #[test]
    fn shortest_heartbeat_interval_fits_the_shortest_election_timeout() {
        let config = config("--id 1 --election-timeout 20ms..40ms --heartbeat-interval 10ms").unwrap();
        assert_eq!(config.heartbeat_interval, HEARTBEAT_MIN);
    }

    #[test]
    fn lease_reads_can_be_enabled() {
        assert!(config("--id 1 --lease-reads true").unwrap().lease_reads);
        assert!(
            config("--id 1 --lease-reads never")
                .unwrap_err()
                .contains("--lease-reads")
        );
    }

    #[test]
    fn replicator_has_the_host_of_its_node_unless_it_is_elsewhere() {
        for (flags, expected) in [
            (
                "--id 1 --replicator unix:///run/r.sock --advertise n1:5001",
                "n1:6001",
            ),
            (
                "--id 1 --replicator http://127.0.0.1:6001 --advertise n1:5001",
                "n1:6001",
            ),
            (
                "--id 1 --replicator http://[::1]:6001 --advertise [fd00::1]:5001",
                "[fd00::1]:6001",
            ),
            (
                "--id 1 --replicator http://r1:7001/ --advertise n1:5001",
                "r1:6001",
            ),
        ] {
            let config = config(flags).unwrap();
            assert_eq!(config.replicator_address(6001), expected, "{flags}");
            assert_eq!(config.replicator_address(0), "");
        }
    }

    #[test]
    fn replicator_may_be_a_unix_socket() {
        assert_eq!(
            config("--id 1 --replicator unix:///run/r.sock")
                .unwrap()
                .replicator,
            "unix:///run/r.sock"
        );
        assert!(config("--id 1 --replicator http://[::1]:6001/").is_ok());
    }
}
