//! The hosts of members, as users type them.

use std::{
    fmt,
    net::{IpAddr, Ipv6Addr},
};

use anyhow::bail;
use raftlog_tls::ca::is_host_name;

/// The port of a node without `--listen`.
pub(super) const DEFAULT_PORT: u16 = 5001;
/// The ends of the names of other files in the folder.
const FILE_ENDS: [&str; 3] = [".crt", ".key", ".yaml"];

/// The address of a member. Two spellings of an address are equal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct MemberAddress {
    /// An IP address without brackets, or a DNS name in lower case. It is also the name of the host's directory.
    pub(super) host: String,
    pub(super) port: u16,
}

impl MemberAddress {
    /// Parses `HOST` or `HOST:PORT`.
    pub(super) fn parse(text: &str) -> anyhow::Result<Self> {
        let text = text.trim();
        let has_no_port = text.ends_with(']') || text.parse::<Ipv6Addr>().is_ok();
        let (host, port) = match text.rsplit_once(':') {
            Some((host, port)) if !has_no_port => (host, port.parse().ok().filter(|port| *port != 0)),
            _ => (text, Some(DEFAULT_PORT)),
        };
        let (Some(host), Some(port)) = (canonical(host), port) else {
            bail!(
                "must be the name or IP address at which others reach one host, such as node1.example, 10.0.0.1:5001 or [fd00::1]:5001"
            );
        };
        Ok(Self { host, port })
    }

    /// The host as it stands before a colon.
    pub(super) fn bracketed_host(&self) -> String {
        if self.host.contains(':') {
            format!("[{}]", self.host)
        } else {
            self.host.clone()
        }
    }
}

fn canonical(host: &str) -> Option<String> {
    let bracketed = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
    if let Ok(address) = bracketed.unwrap_or(host).parse::<IpAddr>() {
        return (!address.is_unspecified()).then(|| address.to_string());
    }
    let name = host.strip_suffix('.').unwrap_or(host).to_ascii_lowercase();
    let is_file = FILE_ENDS.iter().any(|end| name.ends_with(end));
    (is_host_name(&name) && !name.ends_with('.') && !is_file).then_some(name)
}

impl fmt::Display for MemberAddress {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}:{}", self.bracketed_host(), self.port)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_has_one_spelling_that_is_safe_as_a_directory() {
        for (text, expected) in [
            ("10.0.0.1", "10.0.0.1:5001"),
            (" 10.0.0.1:7000", "10.0.0.1:7000"),
            ("Node1.Example.", "node1.example:5001"),
            ("FD00:0::1", "[fd00::1]:5001"),
            ("[fd00::1]", "[fd00::1]:5001"),
            ("[::1]:7000", "[::1]:7000"),
        ] {
            assert_eq!(MemberAddress::parse(text).unwrap().to_string(), expected);
        }
        let refused = ". .. a.. ../x /x a/b admin.crt Access.YAML *.example -a a: a:0 a:65536 :5001 5001 10.0.0.256 0.0.0.0 [::]:5001 \
                       [a] https://a 1=a:5001 fe80::1%eth0 é.example a;b";
        for text in refused.split(' ').chain(["", "a b", "a\nb", &"a".repeat(64)]) {
            assert!(MemberAddress::parse(text).is_err(), "{text:?}");
        }
    }
}
