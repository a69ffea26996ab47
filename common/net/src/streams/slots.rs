//! Bounds the number of responses that stream the log.
//!
//! Each response needs a slot. Every [`StreamSlotKind`] but [`StreamSlotKind::Following`] has reserved slots, so that no number of watches keeps it out. The
//! other slots are common to the kinds.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use raftlog_proto::v1::{ReadRequest, WatchRequest};
use thiserror::Error;

use super::throttle::StreamTaskThrottle;
use crate::budget::ClientFairnessKey;

/// Common slots are on at most half of the connections of a port, so that watches do not keep out other clients.
const CONNECTIONS_DIVISOR: usize = 2;

/// The kind of response that a slot is taken for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum StreamSlotKind {
    /// A watch that does not end by itself.
    Following,
    /// A read, or a watch up to the current end of the log.
    Finite,
    /// A read of one operation, as by `raftctl get`, `explain` and `verify`.
    Single,
    /// A watch of an archiver.
    Archiver,
    /// The hashes of results. These responses are outside of any budget, so they get only their reserved slots.
    Results,
}

/// Why there is no slot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum StreamLimitError {
    /// All slots for [`StreamSlotKind::Results`] are taken.
    #[error("too many clients read results")]
    Results,
    /// All of this many common slots are taken.
    #[error("too many clients: {0} watch or read")]
    Common(u32),
    /// This many other connections have common slots.
    #[error(
        "too many clients: watches have {0} connections, half of what the limit of open files allows this port"
    )]
    Connections(usize),
}

/// The slots of a process.
#[derive(Debug)]
pub struct StreamLimiter {
    common_max: u32,
    connections_max: usize,
    taken: Mutex<StreamSlotUsage>,
    throttle: StreamTaskThrottle,
    connected: Gauge,
    refused: Counter,
}

#[derive(Debug, Default)]
struct StreamSlotUsage {
    reserved: BTreeMap<StreamSlotKind, u32>,
    common: u32,
    /// The number of common slots of each connection that has any.
    connections: BTreeMap<SocketAddr, u32>,
}

/// The slot of a response, until this is dropped.
#[derive(Debug)]
pub struct StreamSlot {
    limiter: Arc<StreamLimiter>,
    pool: StreamSlotPool,
    client: ClientFairnessKey,
}

#[derive(Debug, Clone, Copy)]
enum StreamSlotPool {
    Reserved(StreamSlotKind),
    Common(Option<SocketAddr>),
}

impl StreamSlotKind {
    /// The kind of a watch.
    pub fn of_watch(request: &WatchRequest) -> Self {
        match (request.archiver, request.until_current) {
            (true, _) => Self::Archiver,
            (false, true) => Self::Finite,
            (false, false) => Self::Following,
        }
    }

    /// The kind of a read.
    pub fn of_read(request: &ReadRequest) -> Self {
        if request.to_index == request.from_index.max(1) {
            Self::Single
        } else {
            Self::Finite
        }
    }

    /// The number of slots that only this kind can take.
    pub const fn reserved(self) -> u32 {
        match self {
            Self::Following => 0,
            Self::Finite => 128,
            Self::Single | Self::Results => 32,
            Self::Archiver => 16,
        }
    }
}

impl StreamLimiter {
    /// The number of slots that are reserved for watches and reads of operations.
    pub const RESERVED: u32 = StreamSlotKind::Finite.reserved()
        + StreamSlotKind::Single.reserved()
        + StreamSlotKind::Archiver.reserved();

    /// A table with `common_max` slots beside those that are reserved.
    pub fn new(
        common_max: u32,
        port_connections_max: usize,
        connected: &Gauge,
        rejected: &Counter,
    ) -> Arc<Self> {
        Arc::new(Self {
            common_max,
            connections_max: (port_connections_max / CONNECTIONS_DIVISOR).max(1),
            taken: Mutex::default(),
            throttle: StreamTaskThrottle::default(),
            connected: connected.clone(),
            refused: rejected.clone(),
        })
    }

    /// Whether any common slot is taken.
    pub fn is_watched(&self) -> bool {
        self.taken().common > 0
    }

    /// Takes a slot for a response on the connection from `peer`: a reserved slot, or else a common slot. Without a `peer`, the limit on
    /// connections does not apply. All slots that are taken in this way have the same `ClientFairnessKey`.
    pub fn take(
        self: &Arc<Self>,
        kind: StreamSlotKind,
        peer: Option<SocketAddr>,
    ) -> Result<Arc<StreamSlot>, StreamLimitError> {
        self.take_for(kind, peer, ClientFairnessKey::default())
    }

    /// Like [`Self::take`], for a response that takes turns with those of other clients.
    pub fn take_for(
        self: &Arc<Self>,
        kind: StreamSlotKind,
        peer: Option<SocketAddr>,
        client: ClientFairnessKey,
    ) -> Result<Arc<StreamSlot>, StreamLimitError> {
        let pool = self.count(kind, peer).inspect_err(|_| {
            self.refused.inc();
        })?;
        self.connected.inc();
        Ok(Arc::new(StreamSlot {
            limiter: Arc::clone(self),
            pool,
            client,
        }))
    }

    /// Counts one more slot as taken, and returns the pool that it comes from.
    fn count(
        &self,
        kind: StreamSlotKind,
        peer: Option<SocketAddr>,
    ) -> Result<StreamSlotPool, StreamLimitError> {
        let mut taken = self.taken();
        let reserved = taken.reserved.entry(kind).or_default();
        if *reserved < kind.reserved() {
            *reserved += 1;
            return Ok(StreamSlotPool::Reserved(kind));
        }
        if kind == StreamSlotKind::Results {
            return Err(StreamLimitError::Results);
        }
        if taken.common >= self.common_max {
            return Err(StreamLimitError::Common(self.common_max));
        }
        if let Some(peer) = peer {
            let connections = &mut taken.connections;
            if connections.len() >= self.connections_max && !connections.contains_key(&peer) {
                return Err(StreamLimitError::Connections(connections.len()));
            }
            *connections.entry(peer).or_default() += 1;
        }
        taken.common += 1;
        Ok(StreamSlotPool::Common(peer))
    }

    fn taken(&self) -> MutexGuard<'_, StreamSlotUsage> {
        self.taken.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl StreamSlot {
    /// The client of the response.
    pub fn client(&self) -> ClientFairnessKey {
        self.client
    }

    /// Whether it is one of the reserved slots.
    pub fn is_reserved(&self) -> bool {
        matches!(self.pool, StreamSlotPool::Reserved(_))
    }

    /// Starts a task that works for this response. Only a few tasks of all slots are ready at a time, so they delay no other task much.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.limiter.throttle.spawn(task);
    }
}

impl Drop for StreamSlot {
    fn drop(&mut self) {
        self.limiter.connected.dec();
        let mut taken = self.limiter.taken();
        match self.pool {
            StreamSlotPool::Reserved(kind) => *taken.reserved.entry(kind).or_default() -= 1,
            StreamSlotPool::Common(peer) => {
                taken.common -= 1;
                if let Some(Entry::Occupied(mut slots)) = peer.map(|peer| taken.connections.entry(peer)) {
                    *slots.get_mut() -= 1;
                    if *slots.get() == 0 {
                        slots.remove();
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn slots(common_max: u32, port_connections_max: usize) -> Arc<StreamLimiter> {
        StreamLimiter::new(
            common_max,
            port_connections_max,
            &Gauge::default(),
            &Counter::default(),
        )
    }

    #[test]
    fn watches_take_half_of_the_connections_and_no_reserved_slot() {
        let slots = slots(4_096, 4);
        let take = |kind, port| slots.take(kind, Some(SocketAddr::from(([127, 0, 0, 1], port))));
        let first = take(StreamSlotKind::Following, 1).unwrap();
        let _second = take(StreamSlotKind::Following, 2).unwrap();
        assert_eq!(
            take(StreamSlotKind::Following, 3).unwrap_err(),
            StreamLimitError::Connections(2)
        );
        drop(first);
        let watches: Vec<_> = std::iter::from_fn(|| take(StreamSlotKind::Following, 3).ok()).collect();
        assert_eq!(watches.len() + 1, 4_096);
        for kind in [
            StreamSlotKind::Finite,
            StreamSlotKind::Single,
            StreamSlotKind::Archiver,
        ] {
            let others: Vec<_> = std::iter::from_fn(|| take(kind, 4).ok()).collect();
            assert_eq!(others.len(), kind.reserved() as usize);
        }
    }

    #[test]
    fn a_connection_counts_until_its_last_watch_has_ended() {
        let slots = slots(100, 4);
        let take = |kind, port| slots.take(kind, Some(SocketAddr::from(([127, 0, 0, 1], port))));
        let mut watches = Vec::from([1, 2, 2].map(|port| take(StreamSlotKind::Following, port).unwrap()));
        assert!(take(StreamSlotKind::Finite, 3).is_ok());
        for _ in 0..2 {
            assert!(take(StreamSlotKind::Following, 3).is_err());
            watches.pop();
        }
        assert!(take(StreamSlotKind::Following, 3).is_ok());
    }
}
