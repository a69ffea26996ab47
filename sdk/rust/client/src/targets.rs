//! Selects the endpoint for the next attempt. Pure.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use crate::endpoint::Endpoint;

/// An unusable leader address is not tried again for this time.
const AVOID_FOR: Duration = Duration::from_secs(30);

/// Maximum number of unusable addresses to remember.
const AVOIDED_MAX: usize = 64;

/// The endpoints and the current target. Every node forwards to the leader; a direct connection to the leader saves this hop.
#[derive(Clone, Debug)]
pub(crate) struct EndpointSelector {
    endpoints: Vec<Endpoint>,
    cursor: usize,
    leader: Option<Endpoint>,
    /// Unusable leader addresses, and when they failed.
    avoided: BTreeMap<Endpoint, Instant>,
    follow: bool,
}

impl EndpointSelector {
    /// `endpoints` must not be empty. Without `follow` the leader's address is ignored.
    pub(crate) fn new(endpoints: Vec<Endpoint>, follow: bool) -> Self {
        assert!(!endpoints.is_empty(), "a client needs at least one endpoint");
        Self {
            endpoints,
            cursor: 0,
            leader: None,
            avoided: BTreeMap::new(),
            follow,
        }
    }

    /// Number of endpoints that attempts can use.
    pub(crate) fn count(&self) -> usize {
        self.endpoints.len() + usize::from(self.leader.is_some())
    }

    /// The endpoints that were passed to [`EndpointSelector::new`].
    pub(crate) fn endpoints(&self) -> &[Endpoint] {
        &self.endpoints
    }

    /// The endpoint for the next attempt.
    pub(crate) fn current(&self) -> Endpoint {
        self.leader
            .clone()
            .unwrap_or_else(|| self.endpoints[self.cursor % self.endpoints.len()].clone())
    }

    /// Selects the next endpoint after a failure of `target`, unless a concurrent call has already done so.
    pub(crate) fn failed(&mut self, target: &Endpoint) {
        if self.current() == *target {
            self.advance();
        }
    }

    /// Selects the next endpoint in turn.
    pub(crate) fn advance(&mut self) {
        if self.leader.take().is_none() {
            self.cursor = (self.cursor + 1) % self.endpoints.len();
        }
    }

    /// Processes a response from `leader` that arrived through `target`. Returns the leader's address if a connection should be tried.
    pub(crate) fn on_response(&self, target: &Endpoint, leader: &str, now: Instant) -> Option<Endpoint> {
        if !self.follow || *target != self.current() || leader.is_empty() {
            return None;
        }
        let leader = Endpoint::parse(leader).ok()?;
        let is_avoided = self
            .avoided
            .get(&leader)
            .is_some_and(|since| now.duration_since(*since) < AVOID_FOR);
        (leader != *target && !is_avoided).then_some(leader)
    }

    /// Uses the leader's address, which is confirmed to work, until it fails.
    pub(crate) fn follow_leader(&mut self, leader: Endpoint) {
        if let Some(position) = self.endpoints.iter().position(|endpoint| *endpoint == leader) {
            self.cursor = position;
            self.leader = None;
        } else {
            self.leader = Some(leader);
        }
    }

    /// Ignores a leader address for some time, because it is unreachable or does not lead this cluster.
    pub(crate) fn avoid(&mut self, leader: Endpoint, now: Instant) {
        self.avoided
            .retain(|_, since| now.duration_since(*since) < AVOID_FOR);
        if self.avoided.len() < AVOIDED_MAX {
            self.avoided.insert(leader, now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn endpoint(text: &str) -> Endpoint {
        Endpoint::parse(text).unwrap()
    }

    fn targets(follow: bool) -> EndpointSelector {
        EndpointSelector::new(Endpoint::parse_list("a:1,b:1,c:1").unwrap(), follow)
    }

    #[test]
    fn failures_rotate_through_the_endpoints() {
        let mut targets = targets(true);
        let mut seen = Vec::new();
        for _ in 0..4 {
            let target = targets.current();
            targets.failed(&target);
            seen.push(target.to_string());
        }
        assert_eq!(seen, ["a:1", "b:1", "c:1", "a:1"]);
    }

    #[test]
    fn concurrent_failures_of_an_endpoint_advance_once() {
        let mut targets = targets(true);
        let target = targets.current();
        targets.failed(&target);
        targets.failed(&target);
        assert_eq!(targets.current(), endpoint("b:1"));
    }

    #[test]
    fn only_a_different_valid_leader_address_is_tried() {
        let now = Instant::now();
        for (follow, leader, expected) in [
            (true, "b:1", Some("b:1")),
            (true, "elsewhere:5001", Some("elsewhere:5001")),
            (true, "a:1", None),
            (true, "", None),
            (true, "not an address", None),
            (false, "b:1", None),
        ] {
            let candidate = targets(follow).on_response(&endpoint("a:1"), leader, now);
            assert_eq!(candidate, expected.map(endpoint), "{follow} {leader}");
        }
    }

    #[test]
    fn leader_is_used_until_it_fails() {
        let mut targets = targets(true);
        targets.follow_leader(endpoint("elsewhere:5001"));
        assert_eq!(targets.current(), endpoint("elsewhere:5001"));
        assert_eq!(targets.count(), 4);
        targets.failed(&endpoint("elsewhere:5001"));
        assert_eq!(
            targets.current(),
            endpoint("a:1"),
            "the endpoint before the leader"
        );
        targets.follow_leader(endpoint("c:1"));
        assert_eq!(targets.current(), endpoint("c:1"));
        assert_eq!(targets.count(), 3);
    }

    #[test]
    fn unusable_leader_address_is_avoided_temporarily() {
        let now = Instant::now();
        let mut targets = targets(true);
        targets.avoid(endpoint("b:1"), now);
        assert_eq!(targets.on_response(&endpoint("a:1"), "b:1", now), None);
        assert_eq!(
            targets.on_response(&endpoint("a:1"), "b:1", now + AVOID_FOR),
            Some(endpoint("b:1"))
        );
    }

    #[test]
    fn number_of_avoided_addresses_is_limited() {
        let now = Instant::now();
        let mut targets = targets(true);
        for port in 1..=200 {
            targets.avoid(endpoint(&format!("x:{port}")), now);
        }
        assert_eq!(targets.avoided.len(), AVOIDED_MAX);
    }
}
