//! Bounds the relayed calls. The replicator's places cannot do that: it frees a place when it has sent everything, and does not see the
//! connections of the node's clients.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use raftlog_proto::{error, reason};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tonic::{Code, Status};

use super::upstream::Lane;

/// Places for calls of any kind.
const COMMON: u32 = 4_096;
/// Places that only one kind of call can take, as at the replicator.
const RESERVED: [(Kind, u32); 3] = [(Kind::Finite, 128), (Kind::Single, 32), (Kind::Archiver, 16)];
/// The number of all places.
pub(crate) const CALLS_MAX: u32 = COMMON + RESERVED[0].1 + RESERVED[1].1 + RESERVED[2].1;
/// This many calls at a time use [`Lane::Wide`].
const WIDE_MAX: usize = 64;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// A watch that does not end by itself.
    Following,
    /// A read, or a watch up to the current end of the log.
    Finite,
    /// A read of one operation.
    Single,
    Archiver,
}

raftlog_metrics::declare! {
    struct Metrics {
        /// Clients that watch or read operations through this node
        connected: Gauge = "raftlog_node_watchers",
        /// Watches and reads that this node refused because it had too many; its replicator counts its own refusals
        refused: Counter = "raftlog_node_watchers_refused",
        /// Bytes of watches and reads that this node has received from its replicator, and not yet written to their clients
        buffered: Gauge = "raftlog_node_watch_buffer_bytes",
    }
}

#[derive(Debug)]
pub(super) struct Places {
    common: Arc<Semaphore>,
    reserved: [(Kind, Arc<Semaphore>); RESERVED.len()],
    wide: Arc<Semaphore>,
    /// The number of common places of each connection that has any; at most `connections_max` connections.
    connections: Mutex<BTreeMap<SocketAddr, usize>>,
    connections_max: usize,
    metrics: Metrics,
}

/// The place of a call, until this is dropped.
#[derive(Debug)]
pub(super) struct Place {
    of: Arc<Places>,
    _permit: OwnedSemaphorePermit,
    wide: Option<OwnedSemaphorePermit>,
    /// The connection, if the place counts for it.
    connection: Option<SocketAddr>,
}

impl Places {
    /// Common places are on at most half of the connections of the port.
    pub(super) fn new(port_connections_max: usize) -> Self {
        let places = |count: u32| Arc::new(Semaphore::new(count as usize));
        Self {
            common: places(COMMON),
            reserved: RESERVED.map(|(kind, count)| (kind, places(count))),
            wide: Arc::new(Semaphore::new(WIDE_MAX)),
            connections: Mutex::default(),
            connections_max: (port_connections_max / 2).max(1),
            metrics: Metrics::default(),
        }
    }

    pub(super) fn register(&self, registry: &mut Registry) {
        self.metrics.register(registry);
    }

    /// Takes a place for a call on the connection from `address`.
    pub(super) fn take(self: &Arc<Self>, kind: Kind, address: Option<SocketAddr>) -> Result<Place, Status> {
        let own = self.reserved.iter().find(|(of, _)| *of == kind);
        let (permit, connection) =
            match own.and_then(|(_, places)| Arc::clone(places).try_acquire_owned().ok()) {
                Some(permit) => (permit, None),
                None => (self.take_common(address)?, address),
            };
        self.metrics.connected.inc();
        Ok(Place {
            of: Arc::clone(self),
            _permit: permit,
            wide: Arc::clone(&self.wide).try_acquire_owned().ok(),
            connection,
        })
    }

    fn take_common(&self, address: Option<SocketAddr>) -> Result<OwnedSemaphorePermit, Status> {
        let refuse = |why: String| {
            self.metrics.refused.inc();
            let message =
                format!("too many clients: {why}; try again later, or ask another node or a replicator");
            error::status(Code::ResourceExhausted, reason::BACKPRESSURE, message)
        };
        let permit = Arc::clone(&self.common).try_acquire_owned();
        let permit = permit.map_err(|_| refuse(format!("{COMMON} watch or read through this node")))?;
        if let Some(address) = address {
            let mut connections = self.connections.lock().unwrap_or_else(PoisonError::into_inner);
            if connections.len() >= self.connections_max && !connections.contains_key(&address) {
                return Err(refuse(format!(
                    "watches have {} connections, half of what the limit of open files allows this port",
                    connections.len()
                )));
            }
            *connections.entry(address).or_default() += 1;
        }
        Ok(permit)
    }
}

impl Place {
    pub(super) fn lane(&self) -> Lane {
        if self.wide.is_some() {
            Lane::Wide
        } else {
            Lane::Narrow
        }
    }

    /// The metric of the bytes that all calls hold.
    pub(super) fn buffered(&self) -> &Gauge {
        &self.of.metrics.buffered
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.of.metrics.connected.dec();
        let mut connections = self.of.connections.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(Entry::Occupied(mut places)) = self.connection.map(|address| connections.entry(address)) {
            *places.get_mut() -= 1;
            if *places.get() == 0 {
                places.remove();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn watches_take_half_of_the_connections_and_no_reserved_place() {
        let places = Arc::new(Places::new(4));
        let take = |kind, port| {
            places
                .take(kind, Some(SocketAddr::from(([127, 0, 0, 1], port))))
                .ok()
        };
        let (first, _second) = (
            take(Kind::Following, 1).unwrap(),
            take(Kind::Following, 2).unwrap(),
        );
        assert!(take(Kind::Following, 3).is_none());
        drop(first);
        let watches: Vec<Place> = std::iter::from_fn(|| take(Kind::Following, 3)).collect();
        assert_eq!(watches.len() + 1, COMMON as usize);
        let wide = watches.iter().filter(|place| place.lane() == Lane::Wide);
        assert_eq!(wide.count() + 1, WIDE_MAX);
        for (kind, count) in RESERVED {
            let others: Vec<Place> = std::iter::from_fn(|| take(kind, 4)).collect();
            assert_eq!(others.len(), count as usize);
        }
    }
}
