//! Current faults of the network between pods.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::net::Ipv4Addr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// The direction from one node number to another. It applies to all data that the first node sends, on any connection.
pub type DirectedLink = (u32, u32);

/// The address of a pod.
pub fn pod_address(node: u32) -> Ipv4Addr {
    Ipv4Addr::new(10, 77, 0, host_byte(node))
}

/// The address that other pods use for it.
pub fn peer_address(node: u32) -> Ipv4Addr {
    Ipv4Addr::new(10, 77, 1, host_byte(node))
}

/// The node number of a [`pod_address`].
pub fn node_at(address: Ipv4Addr) -> Option<u32> {
    match address.octets() {
        [10, 77, 0, node @ 1..=9] => Some(node.into()),
        _ => None,
    }
}

fn host_byte(node: u32) -> u8 {
    assert!((1..10).contains(&node), "node numbers go from 1 to 9, not {node}");
    u8::try_from(node).expect("at most 9")
}

/// All links from any of `from` to any of `to`.
pub fn between(from: &BTreeSet<u32>, to: &BTreeSet<u32>) -> Vec<DirectedLink> {
    let links = from
        .iter()
        .flat_map(|&one| to.iter().map(move |&other| (one, other)));
    links.filter(|(one, other)| one != other).collect()
}

/// Links that lose packets.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct InjectedPacketLosses {
    percent: BTreeMap<DirectedLink, u32>,
}

impl InjectedPacketLosses {
    /// Sets the packet loss of a link in percent; 100 cuts the link. A lower loss than before has no effect.
    pub fn lose(&mut self, link: DirectedLink, percent: u32) {
        assert!(percent <= 100, "a loss of {percent} percent is impossible");
        let lost = self.percent.entry(link).or_default();
        *lost = percent.max(*lost);
    }

    /// Rules for `iptables-restore` in the namespace through which all packets between pods pass. The source of a
    /// packet is the sender's own address, and the destination is the address that pods use for the receiver.
    pub fn rules(&self) -> String {
        let mut rules = "*filter\n:INPUT ACCEPT [0:0]\n".to_owned();
        for (&(from, to), &percent) in &self.percent {
            let source = pod_address(from);
            let destination = peer_address(to);
            let chance = match percent {
                100 => String::new(),
                _ => format!(" -m statistic --mode random --probability 0.{percent:02}"),
            };
            writeln!(rules, "-A INPUT -s {source} -d {destination}{chance} -j DROP")
                .expect("a string takes everything");
        }
        rules + "COMMIT\n"
    }
}

/// Returns the number of dropped packets in the output of `iptables-save --counters`: `[PACKETS:BYTES] -A INPUT ... -j
/// DROP`.
pub fn dropped(saved: &str) -> u64 {
    let drops = saved.lines().filter(|line| line.ends_with("-j DROP"));
    let packets = drops.filter_map(|line| line.strip_prefix('[')?.split_once(':')?.0.parse::<u64>().ok());
    packets.sum()
}

/// Current delays of links, shared with the relay.
#[derive(Debug, Clone, Default)]
pub struct InjectedNetworkDelays {
    links: Arc<Mutex<BTreeMap<DirectedLink, Duration>>>,
    late: Arc<AtomicU64>,
}

impl InjectedNetworkDelays {
    /// Sets the delay of a link.
    pub fn set(&self, link: DirectedLink, delay: Duration) {
        self.lock().insert(link, delay);
    }

    /// Removes all delays. Data in transit keep theirs.
    pub fn clear(&self) {
        self.lock().clear();
    }

    /// The number of delayed chunks so far.
    pub fn delayed_chunks(&self) -> u64 {
        self.late.load(Ordering::Relaxed)
    }

    /// Returns the delay of the next chunk on a link.
    pub(crate) fn next(&self, link: DirectedLink) -> Duration {
        let delay = self.of(link);
        if !delay.is_zero() {
            self.late.fetch_add(1, Ordering::Relaxed);
        }
        delay
    }

    fn of(&self, link: DirectedLink) -> Duration {
        self.lock().get(&link).copied().unwrap_or_default()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<DirectedLink, Duration>> {
        self.links.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pod_address_identifies_its_node() {
        for node in 1..10 {
            assert_eq!(node_at(pod_address(node)), Some(node));
            assert_eq!(node_at(peer_address(node)), None);
        }
        assert_eq!(node_at(Ipv4Addr::new(10, 77, 0, 254)), None);
    }

    #[test]
    fn links_between_groups_have_one_direction_and_two_nodes() {
        let group = |nodes: &[u32]| nodes.iter().copied().collect::<BTreeSet<u32>>();
        assert_eq!(between(&group(&[1, 2]), &group(&[3])), vec![(1, 3), (2, 3)]);
        assert_eq!(between(&group(&[1]), &group(&[1, 2])), vec![(1, 2)]);
    }

    #[test]
    fn the_highest_loss_of_a_link_applies() {
        let mut losses = InjectedPacketLosses::default();
        losses.lose((1, 2), 100);
        losses.lose((1, 2), 7);
        losses.lose((3, 1), 7);
        let expected = "*filter\n:INPUT ACCEPT [0:0]\n\
            -A INPUT -s 10.77.0.1 -d 10.77.1.2 -j DROP\n\
            -A INPUT -s 10.77.0.3 -d 10.77.1.1 -m statistic --mode random --probability 0.07 -j DROP\n\
            COMMIT\n";
        assert_eq!(losses.rules(), expected);
        assert_eq!(
            InjectedPacketLosses::default().rules(),
            "*filter\n:INPUT ACCEPT [0:0]\nCOMMIT\n"
        );
    }
}
