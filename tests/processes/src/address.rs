//! Addresses of services.

use raftlog_client::Endpoint;
use std::fmt;
use std::net::{Ipv4Addr, SocketAddr};

/// A port on localhost, or an address on another host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ServiceAddress(SocketAddr);

impl From<u16> for ServiceAddress {
    fn from(port: u16) -> Self {
        Self::from((Ipv4Addr::LOCALHOST, port))
    }
}

impl From<(Ipv4Addr, u16)> for ServiceAddress {
    fn from(address: (Ipv4Addr, u16)) -> Self {
        Self(address.into())
    }
}

impl ServiceAddress {
    /// The address for a client.
    ///
    /// # Panics
    /// Never: addresses are endpoints.
    pub fn endpoint(self) -> Endpoint {
        Endpoint::parse(&self.to_string()).expect("addresses are endpoints")
    }
}

impl From<ServiceAddress> for SocketAddr {
    fn from(address: ServiceAddress) -> Self {
        address.0
    }
}

impl fmt::Display for ServiceAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
