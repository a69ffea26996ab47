//! Clients that submit by streams, each in its own session. Acknowledgements are counted, but not
//! recorded.

use crate::address::ServiceAddress;
use bytes::Bytes;
use raftlog_client::{Client, Options, Session};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::task::JoinSet;

/// Running streams.
#[derive(Debug)]
pub struct StreamingWorkload {
    acknowledged: Arc<AtomicU64>,
    streams: JoinSet<()>,
}

impl StreamingWorkload {
    /// Starts `streams` streams, which together submit `operations` operations of `bytes` bytes each.
    ///
    /// # Panics
    /// When no session can be opened.
    pub async fn start(nodes: &[ServiceAddress], streams: u64, operations: u64, bytes: usize) -> Self {
        let endpoints: Vec<_> = nodes.iter().copied().map(ServiceAddress::endpoint).collect();
        let acknowledged = Arc::new(AtomicU64::new(0));
        let operation = Bytes::from(vec![b'.'; bytes]);
        let mut tasks = JoinSet::new();
        for number in 0..streams {
            let client = Client::new(endpoints.clone(), Options::default()).expect("there are endpoints");
            let session = client.open_session().await.expect("a session can be opened");
            let share = operations / streams + u64::from(number < operations % streams);
            tasks.spawn(submit(
                session,
                share,
                operation.clone(),
                Arc::clone(&acknowledged),
            ));
        }
        Self {
            acknowledged,
            streams: tasks,
        }
    }

    /// Acknowledgements so far.
    ///
    /// # Panics
    /// When a stream has failed.
    pub fn acknowledged(&mut self) -> u64 {
        while let Some(ended) = self.streams.try_join_next() {
            ended.expect("a stream failed");
        }
        self.acknowledged.load(Ordering::Relaxed)
    }
}

async fn submit(session: Session, operations: u64, operation: Bytes, acknowledged: Arc<AtomicU64>) {
    let (sender, mut receiver) = session.into_stream();
    let sending = async move {
        for _ in 0..operations {
            // The receiver reports the error.
            if !matches!(sender.send(operation.clone()).await, Ok(true)) {
                return;
            }
        }
    };
    let receiving = async {
        while let Some(answered) = receiver.next().await {
            let answered = answered.expect("an operation of a stream is acknowledged");
            acknowledged.fetch_add(answered.count, Ordering::Relaxed);
        }
    };
    tokio::join!(sending, receiving);
}
