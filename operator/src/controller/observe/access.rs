//! Asks nodes and replicators which access rules they apply, until they apply the wanted rules. This happens in the background.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use serde_json::Value;
use tokio::task::JoinSet;

use super::status_page;
use crate::controller::view::pod::PodView;
use crate::resources::names::{NODE_HTTP_PORT, REPLICATOR_HTTP_PORT};

const RESPONSE_MAX: Duration = Duration::from_secs(2);
/// For this time after a change, a pod is asked at every update.
const EAGER_FOR: Duration = Duration::from_secs(30);
/// Pause between two requests after that.
const INTERVAL: Duration = Duration::from_secs(10);

/// The hashes of the access files of a node and of its replicator.
pub type Hashes = [String; 2];

/// Whether a pod applies the wanted rules; the worst first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Applied {
    /// It applies others, or has not confirmed the change yet.
    No,
    /// It does not respond.
    Silent,
    /// The first response is awaited.
    Unasked,
    /// Its image does not report which rules it applies.
    Unreported,
    /// Its node and its replicator apply them.
    Yes,
}

/// The requests to the pods of one cluster.
#[derive(Debug, Default)]
pub struct AccessWatch {
    /// By the UID of the pod.
    pods: BTreeMap<String, Question>,
}

/// Whether one pod applies one version of the rules.
#[derive(Debug)]
struct Question {
    wanted: Hashes,
    answer: Applied,
    since: Instant,
    asked: Option<Instant>,
    /// At most one request. It is aborted when this is dropped.
    running: JoinSet<Applied>,
}

impl AccessWatch {
    /// Starts the requests that are due; returns the answers by node number. A pod that starts later reads the latest rules.
    pub fn update(
        &mut self,
        pods: &BTreeMap<u32, PodView>,
        wanted: Option<&Hashes>,
        now: Instant,
    ) -> BTreeMap<u32, Applied> {
        let mut last = std::mem::take(&mut self.pods);
        let running = pods.iter().filter(|(_, pod)| pod.started || pod.node.is_some());
        let answers = running.filter_map(|(node, pod)| {
            let wanted = wanted?;
            let ip = pod.ip.as_ref()?.parse().ok()?;
            let mut question = match last.remove(&pod.uid) {
                Some(question) if question.wanted == *wanted => question,
                Some(question) if question.answer == Applied::Yes => Question::new(wanted, Applied::No, now),
                Some(question) => Question::new(wanted, question.answer, now),
                None => Question::new(wanted, Applied::Unasked, now),
            };
            question.update(ip, now);
            let answer = question.answer;
            self.pods.insert(pod.uid.clone(), question);
            Some((*node, answer))
        });
        answers.collect()
    }

    /// Whether an answer is expected to change within moments.
    pub fn is_eager(&self, now: Instant) -> bool {
        self.pods
            .values()
            .any(|question| question.is_open() && question.is_new(now))
    }
}

impl Question {
    fn new(wanted: &Hashes, answer: Applied, now: Instant) -> Self {
        Self {
            wanted: wanted.clone(),
            answer,
            since: now,
            asked: None,
            running: JoinSet::new(),
        }
    }

    fn is_open(&self) -> bool {
        self.answer < Applied::Unreported
    }

    fn is_new(&self, now: Instant) -> bool {
        now.saturating_duration_since(self.since) < EAGER_FOR
    }

    fn update(&mut self, ip: IpAddr, now: Instant) {
        if let Some(Ok(answer)) = self.running.try_join_next() {
            self.answer = answer;
        }
        let has_paused = |asked: Instant| now.saturating_duration_since(asked) >= INTERVAL;
        let is_due = self.is_new(now) || self.asked.is_none_or(has_paused);
        if self.is_open() && is_due && self.running.is_empty() {
            self.asked = Some(now);
            self.running.spawn(ask(ip, self.wanted.clone()));
        }
    }
}

async fn ask(ip: IpAddr, [of_node, of_replicator]: Hashes) -> Applied {
    let read = |port| status_page::read::<Value>(SocketAddr::new(ip, port).to_string(), RESPONSE_MAX);
    let (node, replicator) = tokio::join!(read(NODE_HTTP_PORT), read(REPLICATOR_HTTP_PORT));
    judge(node.as_ref(), &of_node).min(judge(replicator.as_ref(), &of_replicator))
}

fn judge(status: Option<&Value>, wanted: &str) -> Applied {
    match status.map(|status| status.pointer("/security/access_sha256")) {
        None => Applied::Silent,
        Some(None) => Applied::Unreported,
        Some(Some(hash)) if hash == wanted => Applied::Yes,
        Some(Some(_)) => Applied::No,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_the_wanted_hash_confirms_the_rules() {
        for (security, expected) in [
            (json!({"access_sha256": "new"}), Applied::Yes),
            (json!({"access_sha256": "old"}), Applied::No),
            (json!({"access_sha256": null}), Applied::No),
            (json!({"access_rules": true}), Applied::Unreported),
        ] {
            assert_eq!(judge(Some(&json!({"security": security})), "new"), expected);
        }
        assert_eq!(judge(None, "new"), Applied::Silent);
    }
}
