//! The addresses of the other members besides those in the configuration, and the members that this node fails to reach.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use raftlog_core::UnreachablePeer;
use raftlog_model::ids::{MemberId, NodeNumber};
use raftlog_model::member::RaftMember;
use raftlog_raft::membership::MembershipConfig;

use crate::peers::connect::PeerDialer;

/// Maximum length of the reason why a member cannot be reached.
const REASON_CHARS_MAX: usize = 300;

/// Shared by everything that connects to other members.
#[derive(Debug, Default)]
pub(crate) struct PeerAddressBook {
    /// The addresses in this node's flag `--peer`, which may be newer than the configuration.
    from_flags: BTreeMap<NodeNumber, String>,
    pub(crate) dialer: PeerDialer,
    state: Mutex<AddressBookState>,
}

#[derive(Debug, Default)]
struct AddressBookState {
    members: BTreeMap<MemberId, PeerReachability>,
    /// The latest configuration. A link or a lookup may still report a member that it does not list.
    configuration: Option<MembershipConfig>,
    /// The members with a failure in the order of their node numbers, for the status.
    unreachable: Arc<[UnreachablePeer]>,
}

#[derive(Debug, Default)]
struct PeerReachability {
    /// The address that the member has announced.
    announced: Option<String>,
    /// Why no connection to the member works.
    connection_failure: Option<UnreachablePeer>,
    /// Why the name in its address cannot be resolved.
    dns_failure: Option<UnreachablePeer>,
}

impl PeerAddressBook {
    /// `from_flags` are the addresses of the flag `--peer`.
    pub(crate) fn new(from_flags: BTreeMap<NodeNumber, String>, dialer: PeerDialer) -> Self {
        Self {
            from_flags,
            dialer,
            state: Mutex::default(),
        }
    }

    /// The addresses at which a member may be, without duplicates. The address in the configuration is the first.
    pub(crate) fn candidates(&self, member: &RaftMember) -> Vec<String> {
        let state = self.state();
        let announced = state
            .members
            .get(&member.id)
            .and_then(|known| known.announced.as_ref());
        let mut candidates = vec![member.peer_address.clone()];
        for address in announced.into_iter().chain(self.from_flags.get(&member.node)) {
            if !candidates.contains(address) {
                candidates.push(address.clone());
            }
        }
        candidates
    }

    /// A member has announced that address, at which it was found.
    pub(crate) fn announced(&self, id: MemberId, address: String) {
        self.state().members.entry(id).or_default().announced = Some(address);
    }

    /// A member has responded, or nothing tries to reach it any more.
    pub(crate) fn clear(&self, id: MemberId) {
        self.set(id, |known| known.connection_failure = None);
    }

    /// No connection to a member works, for that reason.
    pub(crate) fn failed(&self, member: &RaftMember, why: &str) {
        let failure = unreachable(member, why);
        self.set(member.id, |known| known.connection_failure = Some(failure));
    }

    /// The name in a member's address was resolved, or not.
    pub(crate) fn resolved(&self, member: &RaftMember, result: anyhow::Result<()>) {
        let failure = result.err().map(|why| unreachable(member, &why.to_string()));
        self.set(member.id, |known| known.dns_failure = failure);
    }

    /// Forgets everything about members that left the cluster.
    pub(crate) fn retain(&self, configuration: &MembershipConfig) {
        let mut state = self.state();
        state.members.retain(|&id, _| configuration.member(id).is_some());
        state.configuration = Some(configuration.clone());
        state.publish();
    }

    /// The members that this node fails to reach, or whose names cannot be resolved.
    pub(crate) fn unreachable(&self) -> Arc<[UnreachablePeer]> {
        Arc::clone(&self.state().unreachable)
    }

    fn set(&self, id: MemberId, change: impl FnOnce(&mut PeerReachability)) {
        let mut state = self.state();
        change(state.members.entry(id).or_default());
        state.publish();
    }

    fn state(&self) -> MutexGuard<'_, AddressBookState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl AddressBookState {
    fn publish(&mut self) {
        let failures = self.members.values();
        let failures =
            failures.filter_map(|known| known.connection_failure.as_ref().or(known.dns_failure.as_ref()));
        let mut unreachable: Vec<UnreachablePeer> = failures.cloned().collect();
        if let Some(configuration) = &self.configuration {
            unreachable.retain(|failure| configuration.member(failure.member_id).is_some());
        }
        unreachable.sort_by_key(|member| member.node);
        self.unreachable = unreachable.into();
    }
}

fn unreachable(member: &RaftMember, why: &str) -> UnreachablePeer {
    UnreachablePeer {
        member_id: member.id,
        node: member.node,
        peer_address: member.peer_address.clone(),
        why: raftlog_text::one_line(why, REASON_CHARS_MAX),
    }
}

#[cfg(test)]
mod tests {
    use raftlog_model::ids::LogIndex;

    use super::*;

    fn member(id: u64) -> RaftMember {
        RaftMember {
            id: MemberId::new(id).unwrap(),
            node: NodeNumber::try_from(id).unwrap(),
            peer_address: format!("old{id}:1"),
            client_address: format!("old{id}:1"),
            voter: true,
        }
    }

    #[test]
    fn address_in_the_configuration_comes_before_announced_and_given_addresses() {
        let from_flags = [(1, "old1:1"), (2, "new2:1")].map(|(node, address)| (node, address.to_owned()));
        let addresses = PeerAddressBook::new(from_flags.into(), PeerDialer::default());
        addresses.announced(member(1).id, "announced1:1".to_owned());
        for (id, expected) in [
            (1, &["old1:1", "announced1:1"][..]),
            (2, &["old2:1", "new2:1"]),
            (3, &["old3:1"]),
        ] {
            assert_eq!(addresses.candidates(&member(id)), expected);
        }
        addresses.retain(&MembershipConfig::new(LogIndex(1), vec![member(2)]));
        assert_eq!(addresses.candidates(&member(1)), ["old1:1"]);
    }

    #[test]
    fn members_are_unreachable_until_they_respond_and_their_names_resolve() {
        let addresses = PeerAddressBook::default();
        let told = || -> Vec<String> {
            let unreachable = addresses.unreachable();
            let lines = unreachable
                .iter()
                .map(|member| format!("{}: {}", member.node, member.why));
            lines.collect()
        };
        addresses.resolved(&member(1), Ok(()));
        addresses.resolved(&member(2), Err(anyhow::anyhow!("no such name")));
        assert_eq!(told(), ["2: no such name"]);
        addresses.failed(&member(2), "refused\nby a stranger");
        assert_eq!(told(), ["2: refused by a stranger"]);
        addresses.clear(member(2).id);
        assert_eq!(told(), ["2: no such name"]);
        addresses.retain(&MembershipConfig::new(LogIndex(1), vec![member(1)]));
        assert!(told().is_empty());
        addresses.failed(&member(2), "refused");
        addresses.resolved(&member(2), Err(anyhow::anyhow!("no such name")));
        assert!(told().is_empty(), "member 2 was removed");
    }
}
