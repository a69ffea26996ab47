//! Checks that loads are in real-time order with appends and other loads. The final values show whether loads were complete.

use std::sync::atomic::{AtomicU64, Ordering};

/// The highest index that any client knows to be committed.
#[derive(Debug, Default)]
pub(super) struct HighestObservedCommitIndex(AtomicU64);

impl HighestObservedCommitIndex {
    pub(super) fn advance(&self, index: u64) {
        self.0.fetch_max(index, Ordering::SeqCst);
    }

    /// Runs a linearizable load, which returns a result and its `searched_through` unless it fails.
    ///
    /// # Panics
    /// When the load has not searched an index that was known before it began.
    pub(super) async fn check<T>(
        &self,
        client: &str,
        load: impl Future<Output = Option<(T, u64)>>,
    ) -> Option<(T, u64)> {
        let known = self.0.load(Ordering::SeqCst);
        let (result, searched_through) = load.await?;
        assert!(
            searched_through >= known,
            "a load of {client} is stale: it has searched through {searched_through}, and {known} was committed before it began"
        );
        self.advance(searched_through);
        Some((result, searched_through))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    #[should_panic(expected = "a load of later is stale")]
    async fn load_behind_an_earlier_load_is_found() {
        let frontier = HighestObservedCommitIndex::default();
        frontier.advance(1);
        frontier.check("earlier", async { Some(((), 2)) }).await;
        frontier.check("later", async { Some(((), 1)) }).await;
    }
}
