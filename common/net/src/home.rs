//! The home of a member on Kubernetes: the `RaftCluster` that the address of its pod names. Data outside their home are a copy.

use std::fmt;

/// The namespace and the name of a `RaftCluster`. Its text is `shop/demo`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NamespacedRaftClusterName {
    /// The namespace.
    pub namespace: String,
    /// The name.
    pub name: String,
}

impl NamespacedRaftClusterName {
    /// The key in the termination message of a node whose data are a copy. Its value is the home of the original.
    pub const COPY_OF: &str = "copyOf";

    /// The home in an address that the operator gives one of its pods, such as `demo-0.demo-peers.shop.svc:5001`.
    pub fn of_address(address: &str) -> Option<Self> {
        let name = crate::address::raft_cluster(address)?;
        let namespace = address.split('.').nth(2)?;
        Some(Self::new(namespace, name))
    }

    /// Parses its text.
    pub fn parse(text: &str) -> Option<Self> {
        let (namespace, name) = text.split_once('/')?;
        Some(Self::new(namespace, name))
    }

    /// The home with this namespace and name.
    pub fn new(namespace: &str, name: &str) -> Self {
        Self {
            namespace: namespace.to_owned(),
            name: name.to_owned(),
        }
    }
}

impl fmt::Display for NamespacedRaftClusterName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.namespace, self.name)
    }
}
