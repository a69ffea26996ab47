//! The connection slots of a port: which connections it accepts, and which it closes to free a slot. Pure.
//!
//! A part of the slots is reserved for connections of the cluster itself, such as those between nodes, so that clients cannot keep
//! nodes from electing a leader. Only the first call on a connection identifies the caller. So when the slots of clients are taken, a new
//! connection is accepted on trial, in the reserve. It stays if it turns out to be internal, or if a client leaves meanwhile.
//! Otherwise it frees a slot for the next connection.
//!
//! An idle client offers its slot. When clients have no free slot, a new client takes the one that was offered first.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use raftlog_time::MonotonicTime;

/// A connection on trial has at least this long for its first call, however many others arrive. A node calls at once. If many clients
/// connect all the time, a longer time would let fewer of the nodes' attempts in.
const TRIAL_MIN: Duration = Duration::from_millis(100);

/// Connections that manage the cluster are taken into the reserve only while less than half of it is in use, because monitors may hold
/// many such connections.
const MANAGEMENT_DIVISOR: usize = 2;

/// Identifies an accepted connection of a port.
pub(super) type InboundConnectionId = u64;

/// The connections of a port. `S` is a signal to a connection: it is dropped at the end of its trial, or of its offer.
#[derive(Debug)]
pub(super) struct ConnectionSlotTable<S> {
    max: usize,
    reserved: usize,
    next: InboundConnectionId,
    /// Each with its key in `offers`, if it is idle.
    clients: BTreeMap<InboundConnectionId, Option<u64>>,
    /// The idle clients, in the order of their offers.
    offers: BTreeMap<u64, (InboundConnectionId, S)>,
    /// The number of offers that were taken.
    displaced: u64,
    internal: BTreeSet<InboundConnectionId>,
    /// The connections on trial, in the order of their arrival.
    trials: BTreeMap<InboundConnectionId, ConnectionAwaitingAdmission<S>>,
}

#[derive(Debug)]
struct ConnectionAwaitingAdmission<S> {
    /// From this time on, a new connection may take this connection's slot.
    replaceable_at: MonotonicTime,
    _signal: S,
}

/// How a connection was accepted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ConnectionAcceptOutcome {
    /// The connection has the slot of a client.
    Client(InboundConnectionId),
    /// The connection is in the reserve until it is known whose connection it is.
    OnTrial {
        id: InboundConnectionId,
        /// Another connection on trial lost its slot.
        replaced: bool,
    },
}

impl<S> ConnectionSlotTable<S> {
    /// Of `max` slots, clients may take all but `reserved`.
    pub(super) fn new(max: usize, reserved: usize) -> Self {
        Self {
            max,
            reserved: reserved.min(max),
            next: 0,
            clients: BTreeMap::new(),
            offers: BTreeMap::new(),
            displaced: 0,
            internal: BTreeSet::new(),
            trials: BTreeMap::new(),
        }
    }

    /// Accepts a new connection, if there is a slot for it.
    pub(super) fn accept(&mut self, now: MonotonicTime, signal: S) -> Option<ConnectionAcceptOutcome> {
        let id = self.next;
        if (self.open() < self.max && self.has_slot_for_client()) || self.displace() {
            self.clients.insert(id, None);
            self.next += 1;
            return Some(ConnectionAcceptOutcome::Client(id));
        }
        let replaced = self.open() >= self.max;
        if replaced {
            let mut trials = self.trials.iter();
            let (&oldest, _) = trials.find(|(_, trial)| trial.replaceable_at <= now)?;
            self.trials.remove(&oldest);
        }
        let trial = ConnectionAwaitingAdmission {
            replaceable_at: now + TRIAL_MIN,
            _signal: signal,
        };
        self.trials.insert(id, trial);
        self.next += 1;
        Some(ConnectionAcceptOutcome::OnTrial { id, replaced })
    }

    /// The connection is internal to the cluster, and keeps its slot.
    pub(super) fn mark_internal(&mut self, id: InboundConnectionId) {
        if self.remove_client(id) || self.trials.remove(&id).is_some() {
            self.internal.insert(id);
        }
    }

    /// Notes that the connection is used to manage the cluster. Unless it has the slot of a client, it counts as internal if the reserve
    /// has room for it.
    pub(super) fn mark_management(&mut self, id: InboundConnectionId) {
        if !self.clients.contains_key(&id) && self.internal.len() < self.reserved / MANAGEMENT_DIVISOR {
            self.mark_internal(id);
        }
    }

    /// Marks a connection as a client's, and returns whether there is a slot for it. If not, the connection stays on trial, but a new
    /// connection may replace it at once.
    pub(super) fn admit(&mut self, id: InboundConnectionId) -> bool {
        let has_slot = self.trials.contains_key(&id) && (self.has_slot_for_client() || self.displace());
        match self.trials.get_mut(&id) {
            Some(_) if has_slot => {
                self.trials.remove(&id);
                self.clients.insert(id, None);
            }
            Some(trial) => trial.replaceable_at = MonotonicTime(0),
            None => {}
        }
        self.holds(id)
    }

    /// An idle connection offers its slot. Returns false unless it is the slot of a client.
    pub(super) fn offer(&mut self, id: InboundConnectionId, signal: S) -> bool {
        let Some(offer) = self.clients.get_mut(&id) else {
            return false;
        };
        let key = self.offers.last_key_value().map_or(0, |(last, _)| last + 1);
        assert!(
            offer.replace(key).is_none(),
            "a connection has one offer at a time"
        );
        self.offers.insert(key, (id, signal));
        true
    }

    /// The connection is no longer idle. Returns whether it still has its slot.
    pub(super) fn withdraw(&mut self, id: InboundConnectionId) -> bool {
        if let Some(key) = self.clients.get_mut(&id).and_then(Option::take) {
            self.offers.remove(&key);
        }
        self.holds(id)
    }

    /// Whether the connection has a slot that it keeps. A connection on trial has none.
    pub(super) fn holds(&self, id: InboundConnectionId) -> bool {
        self.clients.contains_key(&id) || self.internal.contains(&id)
    }

    /// The connection has ended. Returns whether it still had a slot.
    pub(super) fn release(&mut self, id: InboundConnectionId) -> bool {
        self.remove_client(id) || self.internal.remove(&id) || self.trials.remove(&id).is_some()
    }

    /// Number of connections.
    pub(super) fn open(&self) -> usize {
        self.clients.len() + self.internal.len() + self.trials.len()
    }

    /// Number of connections that are known to be internal to the cluster.
    pub(super) fn internal(&self) -> usize {
        self.internal.len()
    }

    /// Number of idle connections that have lost their slot.
    pub(super) fn displaced(&self) -> u64 {
        self.displaced
    }

    /// Frees the slot that was offered first, if any.
    fn displace(&mut self) -> bool {
        let Some((_, (id, _signal))) = self.offers.pop_first() else {
            return false;
        };
        self.clients.remove(&id);
        self.displaced += 1;
        true
    }

    fn remove_client(&mut self, id: InboundConnectionId) -> bool {
        self.withdraw(id) && self.clients.remove(&id).is_some()
    }

    fn has_slot_for_client(&self) -> bool {
        self.clients.len() < self.max - self.reserved
    }
}

#[cfg(test)]
mod tests {
    use std::rc::Rc;

    use super::*;

    const LATER: MonotonicTime = MonotonicTime(1_000_000);

    fn on_trial(id: InboundConnectionId, replaced: bool) -> ConnectionAcceptOutcome {
        ConnectionAcceptOutcome::OnTrial { id, replaced }
    }

    #[test]
    fn clients_cannot_take_the_reserve_and_nodes_get_in_whatever_clients_hold() {
        let mut slots = ConnectionSlotTable::new(4, 2);
        let now = MonotonicTime(0);
        assert_eq!(slots.accept(now, ()), Some(ConnectionAcceptOutcome::Client(0)));
        assert_eq!(slots.accept(now, ()), Some(ConnectionAcceptOutcome::Client(1)));
        assert_eq!(slots.accept(now, ()), Some(on_trial(2, false)));
        assert_eq!(slots.accept(now, ()), Some(on_trial(3, false)));
        // Both trials have just begun.
        assert_eq!(slots.accept(now, ()), None);
        assert_eq!(slots.accept(LATER, ()), Some(on_trial(4, true)));
        slots.mark_internal(4);
        assert_eq!(slots.accept(LATER, ()), Some(on_trial(5, true)));
        slots.mark_internal(5);
        assert!(slots.holds(4) && slots.holds(5) && !slots.holds(2) && !slots.holds(3));
        // Nothing is left but the slots of connections that are known.
        assert_eq!(slots.accept(LATER, ()), None);
        assert_eq!((slots.open(), slots.internal()), (4, 2));
        // The slot of a node that has disconnected stays reserved.
        assert!(slots.release(4));
        assert_eq!(slots.accept(LATER, ()), Some(on_trial(6, false)));
        assert!(!slots.admit(6));
    }

    #[test]
    fn client_on_trial_stays_only_if_another_client_has_left() {
        let mut slots = ConnectionSlotTable::new(3, 2);
        slots.accept(MonotonicTime(0), ());
        slots.accept(MonotonicTime(0), ());
        assert!(slots.admit(0) && !slots.admit(1));
        // It is known to be a client, so it frees its slot before the trials of the others end.
        assert_eq!(slots.accept(MonotonicTime(0), ()), Some(on_trial(2, false)));
        assert_eq!(slots.accept(MonotonicTime(0), ()), Some(on_trial(3, true)));
        assert!(!slots.release(1), "it has lost its slot before");
        assert!(slots.release(0));
        assert!(slots.admit(2) && slots.holds(2));
        assert!(!slots.admit(3));
    }

    #[test]
    fn node_that_arrived_among_clients_leaves_its_slot_to_them() {
        let mut slots = ConnectionSlotTable::new(3, 1);
        slots.accept(MonotonicTime(0), ());
        slots.mark_internal(0);
        assert_eq!(
            slots.accept(MonotonicTime(0), ()),
            Some(ConnectionAcceptOutcome::Client(1))
        );
        assert_eq!(
            slots.accept(MonotonicTime(0), ()),
            Some(ConnectionAcceptOutcome::Client(2))
        );
        assert_eq!(slots.accept(LATER, ()), None);
        assert_eq!((slots.open(), slots.internal()), (3, 1));
    }

    #[test]
    fn connections_that_manage_the_cluster_leave_slots_for_nodes() {
        let mut slots = ConnectionSlotTable::new(6, 4);
        for id in 0..6 {
            slots.accept(MonotonicTime(0), ());
            slots.mark_management(id);
        }
        assert_eq!((slots.open(), slots.internal()), (6, 2));
        assert_eq!(slots.accept(LATER, ()), Some(on_trial(6, true)));
        slots.mark_internal(6);
        assert!(slots.holds(0) && slots.holds(2) && slots.holds(6) && !slots.holds(4));
    }

    #[test]
    fn end_of_a_trial_drops_its_signal() {
        let mut slots = ConnectionSlotTable::new(3, 3);
        let signals: Vec<Rc<()>> = (0..4).map(|_| Rc::default()).collect();
        for signal in &signals {
            slots.accept(LATER, Rc::clone(signal));
        }
        assert!(signals[..3].iter().all(|signal| Rc::strong_count(signal) == 2));
        slots.mark_internal(0);
        slots.release(1);
        slots.accept(LATER + TRIAL_MIN, Rc::clone(&signals[3]));
        slots.accept(LATER + TRIAL_MIN, Rc::clone(&signals[3]));
        assert!(signals[..3].iter().all(|signal| Rc::strong_count(signal) == 1));
    }

    #[test]
    fn new_clients_take_the_slots_of_idle_clients_in_the_order_of_their_offers() {
        let mut slots = ConnectionSlotTable::new(5, 1);
        for _ in 0..5 {
            slots.accept(MonotonicTime(0), ());
        }
        assert!(!slots.offer(4, ()), "it is on trial");
        assert!([3, 2, 1, 0].into_iter().all(|id| slots.offer(id, ())));
        assert!(slots.withdraw(3) && slots.release(2));
        assert_eq!(
            slots.accept(MonotonicTime(0), ()),
            Some(ConnectionAcceptOutcome::Client(5))
        );
        assert_eq!(slots.displaced(), 0, "a slot was free");
        assert_eq!(
            slots.accept(MonotonicTime(0), ()),
            Some(ConnectionAcceptOutcome::Client(6))
        );
        assert!(!slots.withdraw(1) && slots.holds(0));
        assert!(slots.admit(4) && !slots.holds(0));
        assert_eq!(slots.accept(MonotonicTime(0), ()), Some(on_trial(7, false)));
        assert!(!slots.admit(7) && slots.holds(3));
        assert_eq!((slots.open(), slots.displaced()), (5, 2));
    }

    #[test]
    fn port_without_a_reserve_refuses_connections_beyond_its_limit() {
        let mut slots = ConnectionSlotTable::new(1, 0);
        assert_eq!(
            slots.accept(MonotonicTime(0), ()),
            Some(ConnectionAcceptOutcome::Client(0))
        );
        assert_eq!(slots.accept(LATER, ()), None);
        assert!(slots.release(0));
        assert_eq!(slots.accept(LATER, ()), Some(ConnectionAcceptOutcome::Client(1)));
    }
}
