//! Has the replicators scrub their chunks. Equal hashes do not show that old operations can still be read.

use std::time::{Duration, Instant};

use raftlog_health::{history, words};
use raftlog_proto::v1::{GetLogStatusResponse, NodeStatus, ScrubStatus};
use serde::Serialize;

use super::{RESULTS_INTERVAL, ReplicatorHashFetcher, StatusResponses, join_all};

/// The known state of a member's chunks.
#[derive(Debug, Serialize)]
pub(super) struct ChunkScrubView {
    node: u32,
    /// A scrub has begun and finished during this command.
    scrubbed: bool,
    /// When the last scrub has finished.
    scrub_time: Option<String>,
    remaining_bytes: u64,
    /// A chunk may be from before an erasure.
    audit_pending: bool,
    /// The newest file that is damaged or missing.
    damaged: Option<String>,
}

impl ChunkScrubView {
    fn new(node: u32, status: ScrubStatus, awaited: Option<u64>) -> Self {
        Self {
            node,
            scrubbed: awaited.is_some_and(|awaited| awaited <= status.finished),
            scrub_time: words::rfc3339(status.finished_time_micros),
            remaining_bytes: status.remaining_bytes,
            audit_pending: status.audit_pending,
            damaged: (status.damaged_first > 0)
                .then(|| history::chunk_file(status.damaged_first, status.damaged_last)),
        }
    }

    /// The node's report on a replicator that does not respond.
    fn of_node(status: &NodeStatus) -> Option<Self> {
        let kept = status.history?.kept?;
        let scrub = ScrubStatus {
            finished_time_micros: kept.scrub_time_micros,
            remaining_bytes: kept.unverified_bytes,
            damaged_first: kept.damaged_first,
            damaged_last: kept.damaged_last,
            ..ScrubStatus::default()
        };
        Some(Self::new(status.node, scrub, None))
    }

    pub(super) fn damage(&self) -> Option<String> {
        let file = self.damaged.as_ref()?;
        Some(format!(
            "the replicator of node {} has the damaged or missing file {file}",
            self.node
        ))
    }

    pub(super) fn unchecked(&self) -> Option<String> {
        if self.audit_pending {
            return Some(format!(
                "node {} may have erased data in a chunk, as raftctl erase status shows",
                self.node
            ));
        }
        if self.scrubbed {
            return None;
        }
        let running = match self.remaining_bytes {
            0 => String::new(),
            bytes => format!(
                ", as a scrub has {} left (--scrub-timeout waits longer)",
                words::bytes(bytes)
            ),
        };
        let last = match &self.scrub_time {
            Some(time) => format!("the last scrub has finished at {time}"),
            None => "it reports no finished scrub".to_owned(),
        };
        Some(format!(
            "not all chunks of node {} were checked now{running}; {last}",
            self.node
        ))
    }
}

/// One line for the members with intact chunks, and one for each other member.
pub(super) fn lines(views: &[ChunkScrubView]) -> Vec<String> {
    let mut lines = Vec::new();
    let mut intact = Vec::new();
    for view in views {
        match view.damage().or_else(|| view.unchecked()) {
            Some(line) => lines.push(line),
            None => intact.push(view.node),
        }
    }
    if !intact.is_empty() {
        lines.push(format!("all chunks of {} are intact", words::nodes(&intact)));
    }
    lines
}

impl ReplicatorHashFetcher<'_> {
    /// Describes the chunks of each member that has any. With `wait`, it asks for scrubs, and waits at most so long for them.
    pub(super) async fn chunks(
        &self,
        logs: &StatusResponses<GetLogStatusResponse>,
        nodes: &StatusResponses<NodeStatus>,
        wait: Option<Duration>,
    ) -> Vec<ChunkScrubView> {
        let scrubbing = self
            .replicators
            .iter()
            .zip(logs.values())
            .filter_map(|(endpoint, status)| {
                let status = status.as_ref().ok()?;
                let node = status.node;
                let mut known = status.scrub?;
                let endpoint = endpoint.clone();
                let log = self.log.clone();
                let exclusion = self.bar.clone();
                let timeout = self.timeout;
                Some(tokio::spawn(async move {
                    let Some(wait) = wait else {
                        return Ok(ChunkScrubView::new(node, known, None));
                    };
                    let began = Instant::now();
                    let requested = log.request_scrub_of(&endpoint, timeout).await?.scrub;
                    let awaited = requested.map(|it| it.wanted);
                    while awaited.is_some_and(|awaited| known.finished < awaited) && began.elapsed() < wait {
                        tokio::time::sleep(RESULTS_INTERVAL).await;
                        let response = log.status_of(&endpoint, timeout).await.ok();
                        known = response.and_then(|status| status.scrub).unwrap_or(known);
                        exclusion.set_message(format!(
                            "node {node} has {} left to scrub",
                            words::bytes(known.remaining_bytes)
                        ));
                    }
                    Ok(ChunkScrubView::new(node, known, awaited))
                }))
            });
        let mut views: Vec<_> = join_all(scrubbing.collect())
            .await
            .into_values()
            .flatten()
            .collect();
        views.extend(nodes.values().flatten().filter_map(ChunkScrubView::of_node));
        // The sort is stable, so the report of a replicator takes precedence over that of its node.
        views.sort_by_key(|view| view.node);
        views.dedup_by_key(|view| view.node);
        views
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_scrub_that_was_awaited_makes_chunks_intact() {
        let status = ScrubStatus {
            finished: 2,
            finished_time_micros: 1_000_000,
            ..ScrubStatus::default()
        };
        let damaged = ScrubStatus {
            damaged_first: 1,
            damaged_last: 16,
            ..status
        };
        let views = [
            ChunkScrubView::new(1, status, Some(2)),
            ChunkScrubView::new(2, status, Some(3)),
            ChunkScrubView::new(3, damaged, Some(2)),
        ];
        let expected = [
            "not all chunks of node 2 were checked now; the last scrub has finished at 1970-01-01T00:00:01Z",
            "the replicator of node 3 has the damaged or missing file chunk-0000000000000001-0000000000000010",
            "all chunks of node 1 are intact",
        ];
        assert_eq!(lines(&views), expected);
    }
}
