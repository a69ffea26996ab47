//! Sends loads to the leader, which need not ask another member for the commit index. Pure.

use std::{
    sync::{Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use crate::endpoint::Endpoint;

/// The leader counts as busy for this time after a load has failed there, or has taken [`SLOW_LOAD`].
const BUSY_FOR: Duration = Duration::from_secs(30);
pub(crate) const SLOW_LOAD: Duration = Duration::from_millis(500);

/// A client learns the leader from its appends, and shares it with its readers.
#[derive(Debug, Default)]
pub(crate) struct ReadRoutingLeaderHint(Mutex<ReadRoutingHintState>);

#[derive(Debug, Default)]
struct ReadRoutingHintState {
    /// This leader has responded to the latest append itself, so it is reachable.
    leader: Option<Endpoint>,
    busy_until: Option<Instant>,
}

impl ReadRoutingLeaderHint {
    /// Takes the leader that the node at `target` has reported.
    pub(crate) fn observe(&self, target: &Endpoint, leader: &str, now: Instant) {
        let mut state = self.lock();
        let is_busy = state.busy_until.is_some_and(|until| now < until);
        state.leader = (target.as_str() == leader && !is_busy).then(|| target.clone());
    }

    /// The leader, if it is known, not busy, and one of these endpoints.
    pub(crate) fn among(&self, endpoints: &[Endpoint]) -> Option<Endpoint> {
        self.lock()
            .leader
            .clone()
            .filter(|leader| endpoints.contains(leader))
    }

    /// Ends the preference for this endpoint.
    pub(crate) fn mark_busy(&self, target: &Endpoint, now: Instant) {
        let mut state = self.lock();
        if state.leader.take_if(|leader| leader == target).is_some() {
            state.busy_until = Some(now + BUSY_FOR);
        }
    }

    fn lock(&self) -> MutexGuard<'_, ReadRoutingHintState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_reachable_and_allowed_leader_that_is_not_busy_is_preferred() {
        let now = Instant::now();
        let endpoints = Endpoint::parse_list("a:1,b:1").unwrap();
        let leader = &endpoints[1];
        let preference = ReadRoutingLeaderHint::default();
        preference.observe(&endpoints[0], "b:1", now);
        assert_eq!(preference.among(&endpoints), None);
        preference.observe(leader, "b:1", now);
        preference.mark_busy(&endpoints[0], now);
        assert_eq!(preference.among(&endpoints).as_ref(), Some(leader));
        assert_eq!(preference.among(&endpoints[..1]), None);

        preference.mark_busy(leader, now);
        preference.observe(leader, "b:1", now);
        assert_eq!(preference.among(&endpoints), None);
        preference.observe(leader, "b:1", now + BUSY_FOR);
        assert_eq!(preference.among(&endpoints).as_ref(), Some(leader));
    }
}
