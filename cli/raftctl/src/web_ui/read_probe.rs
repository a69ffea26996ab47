//! Measures how long a read takes that includes all acknowledged operations.

use std::time::{Duration, Instant};

use raftlog_client::{Endpoint, OperationLog, Options};
use raftlog_health::NodeObservation;
use tokio::{sync::Mutex, time::timeout};

use super::{RESPONSE_TIMEOUT, operations::ReachableReplicator};
use crate::settings::common::CommandContext;

pub(super) struct ReadLatencyProbe {
    common: CommandContext,
    /// A reader of these replicators, which is connected.
    reader: Mutex<Option<(Vec<Endpoint>, OperationLog)>>,
}

impl ReadLatencyProbe {
    pub(super) fn new(common: &CommandContext) -> Self {
        Self {
            common: common.clone(),
            reader: Mutex::new(None),
        }
    }

    /// Reads beyond the last operation, so that the response has no content: the leader confirms that there are no more. `None` without a
    /// response in time, and for the first read, which also connects.
    pub(super) async fn measure(
        &self,
        nodes: &[NodeObservation],
        answering: &[ReachableReplicator],
    ) -> Option<Duration> {
        let committed = nodes
            .iter()
            .filter_map(|node| Some(node.status.as_ref()?.commit_index));
        let next = committed.max()? + 1;
        let mut replicators: Vec<Endpoint> = answering
            .iter()
            .map(|replicator| replicator.endpoint.clone())
            .collect();
        replicators.sort_by(|a, b| a.as_str().cmp(b.as_str()));
        let mut reader = self.reader.lock().await;
        let known = reader.take().filter(|(known, _)| *known == replicators);
        let is_connected = known.is_some();
        let log = match known {
            Some((_, log)) => log,
            None => self.common.log_of(replicators.clone(), Options::default()).ok()?,
        };
        let start = Instant::now();
        let until_current = true;
        let allow_stale = false;
        let mut read = log.watch(next, until_current, allow_stale);
        let response = timeout(RESPONSE_TIMEOUT, async {
            while read.next().await?.is_some() {}
            Ok::<(), raftlog_client::Error>(())
        });
        let is_answered = matches!(response.await, Ok(Ok(())));
        let duration = start.elapsed();
        if is_answered {
            *reader = Some((replicators, log));
        }
        (is_answered && is_connected).then_some(duration)
    }
}
