//! Polls nodes and replicators for the access rules that they apply, until they apply the wanted rules. This happens in the background.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use serde_json::Value;
use tokio::task::JoinSet;

use super::status_page;
use crate::controller::view::pod::ObservedKubePod;
use crate::resources::names::{NODE_HTTP_PORT, REPLICATOR_HTTP_PORT};

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// For this time after a change, a pod is queried at every update.
const FAST_POLL_PERIOD: Duration = Duration::from_secs(30);
/// Pause between two requests after that.
const INTERVAL: Duration = Duration::from_secs(10);

/// The hashes of the access files of a node and of its replicator.
pub type AccessFileHashes = [String; 2];

/// Whether a pod applies the wanted rules; the worst first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum AccessRulesRolloutState {
    /// It applies other rules, or has not confirmed the change yet.
    NotApplied,
    /// It does not respond.
    Unresponsive,
    /// The first response is awaited.
    Pending,
    /// Its node and its replicator apply them.
    Applied,
}

/// Polls the pods of one cluster.
#[derive(Debug, Default)]
pub struct AccessRulesRolloutPoller {
    /// By the UID of the pod.
    pods: BTreeMap<String, AccessRulesRolloutCheck>,
}

/// The repeated query whether one pod applies one version of the rules.
#[derive(Debug)]
struct AccessRulesRolloutCheck {
    wanted: AccessFileHashes,
    response: AccessRulesRolloutState,
    since: Instant,
    queried_at: Option<Instant>,
    /// At most one request. It is aborted when this is dropped.
    running: JoinSet<AccessRulesRolloutState>,
}

impl AccessRulesRolloutPoller {
    /// Starts the requests that are due; returns the responses by node number. A pod that starts later reads the latest rules.
    pub fn update(
        &mut self,
        pods: &BTreeMap<u32, ObservedKubePod>,
        wanted: Option<&AccessFileHashes>,
        now: Instant,
    ) -> BTreeMap<u32, AccessRulesRolloutState> {
        let mut last = std::mem::take(&mut self.pods);
        let running = pods.iter().filter(|(_, pod)| pod.started || pod.node.is_some());
        let responses = running.filter_map(|(node, pod)| {
            let wanted = wanted?;
            let ip = pod.ip.as_ref()?.parse().ok()?;
            let mut request = match last.remove(&pod.uid) {
                Some(request) if request.wanted == *wanted => request,
                Some(request) if request.response == AccessRulesRolloutState::Applied => {
                    AccessRulesRolloutCheck::new(wanted, AccessRulesRolloutState::NotApplied, now)
                }
                Some(request) => AccessRulesRolloutCheck::new(wanted, request.response, now),
                None => AccessRulesRolloutCheck::new(wanted, AccessRulesRolloutState::Pending, now),
            };
            request.update(ip, now);
            let response = request.response;
            self.pods.insert(pod.uid.clone(), request);
            Some((*node, response))
        });
        responses.collect()
    }

    /// Whether a response is expected to change within moments.
    pub fn polls_fast(&self, now: Instant) -> bool {
        self.pods
            .values()
            .any(|request| request.is_open() && request.is_new(now))
    }
}

impl AccessRulesRolloutCheck {
    fn new(wanted: &AccessFileHashes, response: AccessRulesRolloutState, now: Instant) -> Self {
        Self {
            wanted: wanted.clone(),
            response,
            since: now,
            queried_at: None,
            running: JoinSet::new(),
        }
    }

    fn is_open(&self) -> bool {
        self.response != AccessRulesRolloutState::Applied
    }

    fn is_new(&self, now: Instant) -> bool {
        now.saturating_duration_since(self.since) < FAST_POLL_PERIOD
    }

    fn update(&mut self, ip: IpAddr, now: Instant) {
        if let Some(Ok(response)) = self.running.try_join_next() {
            self.response = response;
        }
        let has_paused = |asked: Instant| now.saturating_duration_since(asked) >= INTERVAL;
        let is_due = self.is_new(now) || self.queried_at.is_none_or(has_paused);
        if self.is_open() && is_due && self.running.is_empty() {
            self.queried_at = Some(now);
            self.running.spawn(query_pod(ip, self.wanted.clone()));
        }
    }
}

async fn query_pod(ip: IpAddr, [of_node, of_replicator]: AccessFileHashes) -> AccessRulesRolloutState {
    let read = |port| status_page::read::<Value>(SocketAddr::new(ip, port).to_string(), RESPONSE_TIMEOUT);
    let (node, replicator) = tokio::join!(read(NODE_HTTP_PORT), read(REPLICATOR_HTTP_PORT));
    rules_state(node.as_ref(), &of_node).min(rules_state(replicator.as_ref(), &of_replicator))
}

fn rules_state(status: Option<&Value>, wanted: &str) -> AccessRulesRolloutState {
    match status.map(|status| status.pointer("/security/access_sha256")) {
        None => AccessRulesRolloutState::Unresponsive,
        Some(Some(hash)) if hash == wanted => AccessRulesRolloutState::Applied,
        Some(_) => AccessRulesRolloutState::NotApplied,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_the_wanted_hash_confirms_the_rules() {
        for (security, expected) in [
            (json!({"access_sha256": "new"}), AccessRulesRolloutState::Applied),
            (
                json!({"access_sha256": "old"}),
                AccessRulesRolloutState::NotApplied,
            ),
            (
                json!({"access_sha256": null}),
                AccessRulesRolloutState::NotApplied,
            ),
        ] {
            assert_eq!(rules_state(Some(&json!({"security": security})), "new"), expected);
        }
        assert_eq!(rules_state(None, "new"), AccessRulesRolloutState::Unresponsive);
    }
}
