//! Reports only states that persist, because many are transient.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// A state is reported once it has lasted for this time.
const DEBOUNCE_PERIOD: Duration = Duration::from_secs(30);

/// The start of each present state.
#[derive(Debug, Clone)]
pub(in crate::controller) struct StateDebouncer<T> {
    since: BTreeMap<T, Instant>,
}

impl<T> Default for StateDebouncer<T> {
    fn default() -> Self {
        Self {
            since: BTreeMap::new(),
        }
    }
}

impl<T: Ord> StateDebouncer<T> {
    /// Takes all present states; returns the first that has lasted long enough.
    pub(in crate::controller) fn update(
        &mut self,
        states: impl IntoIterator<Item = T>,
        now: Instant,
    ) -> Option<&T> {
        let mut last = std::mem::take(&mut self.since);
        let dated = states.into_iter().map(|state| {
            let since = last.remove(&state).unwrap_or(now);
            (state, since)
        });
        self.since = dated.collect();
        let lasts = |since: Instant| now.saturating_duration_since(since) >= DEBOUNCE_PERIOD;
        self.since
            .iter()
            .find_map(|(state, since)| lasts(*since).then_some(state))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_state_has_a_time_of_its_own() {
        let mut debounce = StateDebouncer::default();
        let start = Instant::now();
        for (seconds, states, expected) in [
            (0, &["a"][..], None),
            (10, &["a", "b"], None),
            (29, &["a", "b"], None),
            (30, &["a", "b"], Some("a")),
            (31, &["b"], None),
            (40, &["a", "b"], Some("b")),
            (41, &[], None),
            (42, &["b"], None),
            (71, &["b"], None),
            (72, &["b"], Some("b")),
        ] {
            let now = start + Duration::from_secs(seconds);
            let permanent = debounce.update(states.iter().copied(), now).copied();
            assert_eq!(permanent, expected, "after {seconds} s");
        }
    }
}
