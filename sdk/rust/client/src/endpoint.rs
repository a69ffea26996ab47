//! Addresses of nodes and replicators.

use std::cmp::Ordering;
use std::fmt;
use std::hash::{Hash, Hasher};

use raftlog_tls::secrets::redacted_value;

/// Maximum number of endpoints in a list.
pub const ENDPOINTS_MAX: usize = 256;

/// The address of a node or a replicator: `HOST:PORT`. Endpoints are equal if their addresses are, with or without TLS.
#[derive(Clone, Debug)]
pub struct Endpoint {
    address: String,
    scheme: EndpointScheme,
}

/// The prefix of an address. If an address is given twice, the later variant counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum EndpointScheme {
    Omitted,
    Http,
    Https,
}

impl Endpoint {
    /// Parses `HOST:PORT`. An IPv6 address needs brackets. The prefix `https://` asks for TLS, and `http://` keeps a client from using
    /// [the volume of its pod](crate::Credentials).
    pub fn parse(text: &str) -> Result<Self, String> {
        let (scheme, host, port) = split(text)?;
        let port = parse_port(text, port)?;
        Ok(Self::new(host, port, scheme))
    }

    fn new(host: &str, port: u16, scheme: EndpointScheme) -> Self {
        let address = format!("{host}:{port}");
        Self { address, scheme }
    }

    /// Parses a comma-separated list of at most [`ENDPOINTS_MAX`] endpoints. A range of ports stands for an endpoint per
    /// port, as in `127.0.0.1:5001..5003,other:5001`. Duplicates are removed.
    pub fn parse_list(text: &str) -> Result<Vec<Self>, String> {
        // This check comes before the text is split, because a password may contain a comma.
        refuse_secrets(text)?;
        let mut endpoints: Vec<Self> = Vec::new();
        for item in text.split(',').map(str::trim).filter(|item| !item.is_empty()) {
            let (scheme, host, ports) = split(item)?;
            let (first, last) = match ports.split_once("..") {
                Some((first, last)) => (parse_port(item, first)?, parse_port(item, last)?),
                None => (parse_port(item, ports)?, parse_port(item, ports)?),
            };
            if first > last {
                return Err(format!(
                    "{item:?} is an empty range of ports: write the lower port first"
                ));
            }
            for port in first..=last {
                let endpoint = Self::new(host, port, scheme);
                match endpoints.iter_mut().find(|known| **known == endpoint) {
                    Some(known) => known.scheme = known.scheme.max(scheme),
                    None => endpoints.push(endpoint),
                }
                if endpoints.len() > ENDPOINTS_MAX {
                    return Err(format!(
                        "{text:?} has more than {ENDPOINTS_MAX} endpoints: give fewer"
                    ));
                }
            }
        }
        if endpoints.is_empty() {
            return Err("the list of endpoints is empty: give at least one HOST:PORT".to_owned());
        }
        Ok(endpoints)
    }

    /// The address as `HOST:PORT`.
    pub fn as_str(&self) -> &str {
        &self.address
    }

    /// Whether the endpoint was given as `https://HOST:PORT`. A client uses TLS for all connections if this is true of any endpoint.
    pub fn is_tls(&self) -> bool {
        self.scheme == EndpointScheme::Https
    }

    /// Whether the endpoint was given as `http://HOST:PORT`.
    pub(crate) fn is_http(&self) -> bool {
        self.scheme == EndpointScheme::Http
    }

    /// The address with the prefix that it was given with, if any.
    pub fn with_scheme(&self) -> String {
        let prefix = match self.scheme {
            EndpointScheme::Omitted => "",
            EndpointScheme::Http => "http://",
            EndpointScheme::Https => "https://",
        };
        format!("{prefix}{}", self.address)
    }

    /// The URI for a gRPC channel. It is the same with TLS, which the connector adds.
    pub(crate) fn uri(&self) -> String {
        format!("http://{}", self.address)
    }

    pub(crate) fn host_and_port(&self) -> (&str, u16) {
        let parts = self.address.rsplit_once(':');
        let parts = parts.and_then(|(host, port)| Some((host, port.parse().ok()?)));
        parts.expect("an endpoint is HOST:PORT")
    }
}

impl PartialEq for Endpoint {
    fn eq(&self, other: &Self) -> bool {
        self.address == other.address
    }
}

impl Eq for Endpoint {}

impl PartialOrd for Endpoint {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Endpoint {
    fn cmp(&self, other: &Self) -> Ordering {
        self.address.cmp(&other.address)
    }
}

impl Hash for Endpoint {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.address.hash(state);
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.address)
    }
}

/// Splits an address into its scheme, the host, and the text after the last colon.
fn split(text: &str) -> Result<(EndpointScheme, &str, &str), String> {
    refuse_secrets(text)?;
    let invalid = || not_an_address(text);
    let (scheme, bare) = match text.trim().split_once("://") {
        Some(("https", bare)) => (EndpointScheme::Https, bare),
        Some(("http", bare)) => (EndpointScheme::Http, bare),
        _ => (EndpointScheme::Omitted, text.trim()),
    };
    let bare = bare.trim_end_matches('/');
    let (host, port) = bare.rsplit_once(':').ok_or_else(invalid)?;
    let bracketed = host.starts_with('[') && host.ends_with(']');
    let inner = if bracketed { &host[1..host.len() - 1] } else { host };
    let allowed = |byte: u8| {
        byte.is_ascii_alphanumeric()
            || matches!(byte, b'-' | b'_' | b'.')
            || (bracketed && matches!(byte, b':' | b'%'))
    };
    if inner.is_empty() || !inner.bytes().all(allowed) {
        return Err(invalid());
    }
    Ok((scheme, host, port))
}

/// Fails without quoting the text if it may contain a secret. This has to come first, because other errors quote parts of the text.
fn refuse_secrets(text: &str) -> Result<(), String> {
    let shown = redacted_value(text);
    if shown == text {
        Ok(())
    } else {
        Err(not_an_address(&shown))
    }
}

fn not_an_address(text: &str) -> String {
    format!("{text:?} is not HOST:PORT, for example 127.0.0.1:5001")
}

fn parse_port(item: &str, port: &str) -> Result<u16, String> {
    match port.parse() {
        Ok(0) | Err(_) => Err(format!("{item:?}: {port:?} is not a port between 1 and 65535")),
        Ok(port) => Ok(port),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn strings(endpoints: &[Endpoint]) -> Vec<&str> {
        endpoints.iter().map(Endpoint::as_str).collect()
    }

    #[test]
    fn lists_are_parsed() {
        for (text, expected) in [
            ("127.0.0.1:5001", vec!["127.0.0.1:5001"]),
            (
                "127.0.0.1:5001..5003",
                vec!["127.0.0.1:5001", "127.0.0.1:5002", "127.0.0.1:5003"],
            ),
            ("a:1, b:2,,", vec!["a:1", "b:2"]),
            ("a:1..2,a:2..3", vec!["a:1", "a:2", "a:3"]),
            (
                "http://demo-0.demo-peers.default.svc:5001/",
                vec!["demo-0.demo-peers.default.svc:5001"],
            ),
            ("[::1]:5001", vec!["[::1]:5001"]),
            ("a:65535..65535", vec!["a:65535"]),
        ] {
            let endpoints = Endpoint::parse_list(text).unwrap();
            assert_eq!(strings(&endpoints), expected, "{text}");
        }
    }

    #[test]
    fn https_asks_for_tls_and_names_the_same_endpoint() {
        let endpoints = Endpoint::parse_list("a:1,https://b:1..2/,https://a:1").unwrap();
        let tls: Vec<bool> = endpoints.iter().map(Endpoint::is_tls).collect();
        assert_eq!(strings(&endpoints), ["a:1", "b:1", "b:2"]);
        assert_eq!(tls, [true, true, true]);
        assert_eq!(Endpoint::parse("https://b:1"), Endpoint::parse("http://b:1"));
        assert!(Endpoint::parse("https://b").is_err());
    }

    #[test]
    fn an_endpoint_keeps_its_scheme() {
        for text in ["a:1", "http://a:1", "https://a:1"] {
            assert_eq!(Endpoint::parse(text).unwrap().with_scheme(), text);
        }
    }

    #[test]
    fn invalid_lists_are_rejected() {
        for text in [
            "", ",", "a", "a:", ":1", "a:0", "a:65536", "a:x", "a:3..2", "a:1..", "a:..2", "a b:1",
            "::1:5001", "a/b:1", "é:1", "a:1..300", "[]:1",
        ] {
            let error = Endpoint::parse_list(text).unwrap_err();
            assert!(!error.contains('\n') && !error.is_empty(), "{text}: {error}");
        }
        assert!(
            Endpoint::parse("a:1..2").is_err(),
            "a single endpoint has one port"
        );
    }
}
