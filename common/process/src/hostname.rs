//! The number of a node: `--id`, or with `--id-from-hostname` a StatefulSet's ordinal, plus 1.

/// The flags that give a node and its replicator the same number.
#[derive(Debug, Clone, Copy, clap::Args)]
#[group(skip)]
pub struct NodeNumberFlags {
    /// This node's number: 1, 2, 3, ...
    #[arg(long, env = "RAFT_ID", value_name = "N", value_parser = clap::value_parser!(u32).range(1..),
          conflicts_with = "id_from_hostname")]
    id: Option<u32>,

    /// Derive the number from the host name: the ordinal in a StatefulSet, plus 1
    #[arg(long)]
    id_from_hostname: bool,
}

impl NodeNumberFlags {
    /// The number, or `None` if neither flag is given.
    pub fn resolve(self, hostname: &str) -> Result<Option<u32>, HostnameOrdinalError> {
        match self.id {
            None if self.id_from_hostname => node_number(hostname).map(Some),
            id => Ok(id),
        }
    }
}

/// A host name that does not end in an ordinal.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("--id-from-hostname needs a host name that ends in -ORDINAL, but it is '{0}'; give --id N instead")]
pub struct HostnameOrdinalError(String);

/// The node number in a host name such as `demo-0` or `demo-0.demo-peers.default.svc`: the ordinal plus 1.
pub fn node_number(hostname: &str) -> Result<u32, HostnameOrdinalError> {
    let label = hostname.split('.').next().unwrap_or_default();
    label
        .rsplit_once('-')
        .filter(|(name, ordinal)| !name.is_empty() && ordinal.bytes().all(|byte| byte.is_ascii_digit()))
        .and_then(|(_, ordinal)| ordinal.parse::<u32>().ok()?.checked_add(1))
        .ok_or_else(|| HostnameOrdinalError(hostname.to_owned()))
}

/// The name of this host.
pub fn hostname() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_number_is_the_ordinal_plus_one() {
        for (hostname, expected) in [
            ("demo-0", Some(1)),
            ("demo-4", Some(5)),
            ("my-raft-cluster-10.my-raft-cluster-peers.default.svc", Some(11)),
            ("demo", None),
            ("demo-", None),
            ("-3", None),
            ("demo-x1", None),
            ("demo-+1", None),
            ("demo-4294967295", None),
            ("demo-99999999999", None),
            ("", None),
        ] {
            assert_eq!(node_number(hostname).ok(), expected, "{hostname}");
        }
    }
}
