//! Asks for the state of the cluster, at most once per interval for all pages together.

use std::{future::Future, time::Duration};

use axum::body::Bytes;
use serde::Serialize;
use tokio::{
    sync::{Mutex, Semaphore},
    time::Instant,
};

use crate::cluster::{UiClusterState, UiOperation, UiOperationDetails};

/// A state is served to all requests that arrive within this time after it was requested.
const INTERVAL: Duration = Duration::from_millis(500);

/// Maximum number of operations that are looked up at the same time. A page has at most one lookup and one search.
const LOOKUPS_MAX: usize = 4;

/// Collects the state of a cluster.
pub trait UiStateSource: Send + Sync + 'static {
    /// Returns the current state. Must have a time limit.
    fn cluster(&self) -> impl Future<Output = UiClusterState> + Send;

    /// Returns what is known about the operation with this index. Must have a time limit.
    fn operation(&self, index: u64) -> impl Future<Output = UiOperationDetails> + Send;

    /// Returns the latest operations whose subject begins with `prefix`, the newest first, or why they cannot be read. Must have a time
    /// limit.
    fn matching(&self, prefix: &str) -> impl Future<Output = anyhow::Result<Vec<UiOperation>>> + Send;
}

/// The response to the page.
#[derive(Serialize)]
struct ClusterStateSample<'a> {
    /// Milliseconds between the start of the server and the request for this state.
    at: u128,
    #[serde(flatten)]
    cluster: &'a UiClusterState,
}

pub(crate) struct ClusterStateSampler<S> {
    source: S,
    start: Instant,
    /// The latest state as JSON, and when it was requested. Requests wait for the lock while a state is collected, and share it.
    latest: Mutex<Option<(Instant, Bytes)>>,
    lookups: Semaphore,
}

impl<S: UiStateSource> ClusterStateSampler<S> {
    pub(crate) fn new(source: S) -> Self {
        Self {
            source,
            start: Instant::now(),
            latest: Mutex::new(None),
            lookups: Semaphore::new(LOOKUPS_MAX),
        }
    }

    /// Returns what is known about an operation; `None` while too many others are looked up.
    pub(crate) async fn operation(&self, index: u64) -> Option<UiOperationDetails> {
        let _permit = self.lookups.try_acquire().ok()?;
        Some(self.source.operation(index).await)
    }

    /// Searches operations by subject; `None` while too many others are looked up.
    pub(crate) async fn matching(&self, prefix: &str) -> Option<anyhow::Result<Vec<UiOperation>>> {
        let _permit = self.lookups.try_acquire().ok()?;
        Some(self.source.matching(prefix).await)
    }

    /// Returns a state that is at most [`INTERVAL`] old, as JSON.
    pub(crate) async fn json(&self) -> Result<Bytes, serde_json::Error> {
        let arrived = Instant::now();
        let mut latest = self.latest.lock().await;
        if let Some((at, json)) = &*latest
            && *at + INTERVAL > arrived
        {
            return Ok(json.clone());
        }
        let now = Instant::now();
        let cluster = self.source.cluster().await;
        let at = now.duration_since(self.start).as_millis();
        let json = Bytes::from(serde_json::to_vec(&ClusterStateSample {
            at,
            cluster: &cluster,
        })?);
        *latest = Some((now, json.clone()));
        Ok(json)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    };

    use super::*;

    struct MockCountingUiStateSource(Arc<AtomicU64>);

    impl UiStateSource for MockCountingUiStateSource {
        async fn matching(&self, _: &str) -> anyhow::Result<Vec<UiOperation>> {
            Ok(Vec::new())
        }

        async fn cluster(&self) -> UiClusterState {
            tokio::time::sleep(Duration::from_secs(2)).await;
            UiClusterState {
                term: self.0.fetch_add(1, Ordering::Relaxed) + 1,
                ..UiClusterState::default()
            }
        }

        async fn operation(&self, index: u64) -> UiOperationDetails {
            tokio::time::sleep(Duration::from_secs(2)).await;
            UiOperationDetails {
                index,
                ..UiOperationDetails::default()
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn few_operations_are_looked_up_at_a_time() {
        let sampler = Arc::new(ClusterStateSampler::new(
            MockCountingUiStateSource(Arc::default()),
        ));
        let requests: Vec<_> = (1..=50)
            .map(|index| {
                let sampler = Arc::clone(&sampler);
                tokio::spawn(async move { sampler.operation(index).await })
            })
            .collect();
        let mut found = 0;
        for request in requests {
            found += usize::from(request.await.unwrap().is_some());
        }
        assert_eq!(found, LOOKUPS_MAX);
        assert_eq!(sampler.operation(51).await.unwrap().index, 51);
    }

    #[tokio::test(start_paused = true)]
    async fn many_pages_share_a_state() {
        let count = Arc::new(AtomicU64::new(0));
        let sampler = Arc::new(ClusterStateSampler::new(MockCountingUiStateSource(Arc::clone(
            &count,
        ))));
        for round in 1..=3 {
            let requests: Vec<_> = (0..50)
                .map(|_| {
                    let sampler = Arc::clone(&sampler);
                    tokio::spawn(async move { sampler.json().await.unwrap() })
                })
                .collect();
            for request in requests {
                let json: serde_json::Value = serde_json::from_slice(&request.await.unwrap()).unwrap();
                assert_eq!(json["term"], round);
            }
            assert_eq!(count.load(Ordering::Relaxed), round);
        }
    }
}
