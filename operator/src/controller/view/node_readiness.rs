//! Measures for how long nodes have reported themselves ready. The kubelet learns that only at its next probe.

use std::collections::BTreeMap;
use std::time::Instant;

use super::pod::ObservedKubePod;

/// Follows the nodes of one cluster.
#[derive(Debug, Default)]
pub struct NodeReadinessTracker {
    /// By the UID of the pod.
    ready_since: BTreeMap<String, Instant>,
}

impl NodeReadinessTracker {
    /// Sets `node_ready_seconds` of the pods whose nodes are ready.
    pub fn update(&mut self, pods: &mut BTreeMap<u32, ObservedKubePod>, now: Instant) {
        let last = std::mem::take(&mut self.ready_since);
        for pod in pods.values_mut() {
            let is_ready = pod.node.as_ref().is_some_and(|status| status.ready);
            let since = is_ready.then(|| last.get(&pod.uid).copied().unwrap_or(now));
            pod.node_ready_seconds = since.map(|since| now.saturating_duration_since(since).as_secs());
            self.ready_since
                .extend(since.map(|since| (pod.uid.clone(), since)));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::controller::fixture::RaftClusterFixture;

    #[test]
    fn the_time_begins_again_whenever_a_node_becomes_ready() {
        let mut world = RaftClusterFixture::formed(1);
        let mut tracker = NodeReadinessTracker::default();
        let start = Instant::now();
        for (seconds, is_ready, expected) in [
            (0, true, Some(0)),
            (7, true, Some(7)),
            (8, false, None),
            (9, true, Some(0)),
        ] {
            world.status(1, |status| status.ready = is_ready);
            tracker.update(&mut world.observed.pods, start + Duration::from_secs(seconds));
            assert_eq!(world.pod(1).node_ready_seconds, expected, "after {seconds} s");
        }
    }
}
