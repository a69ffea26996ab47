//! Clients in closed loops: each client writes its next operation once it has the response to the previous one.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use tokio::task::JoinSet;

use crate::{
    connection::LoadTestConnection,
    recorder::{LoadTestRecorder, LoadTestResult, join},
    span::LoadTestTimeSpan,
};

/// Pause of a client after a failure, so that immediate failures do not cause a busy loop.
const PAUSE: Duration = Duration::from_millis(10);

/// Runs `clients` clients, which share the connections evenly. Calls `tick` about ten times a second with the elapsed time.
///
/// # Panics
/// If there are no connections.
pub async fn run(
    connections: &[Arc<dyn LoadTestConnection>],
    clients: usize,
    operation: &Bytes,
    span: LoadTestTimeSpan,
    tick: impl FnMut(Duration),
) -> LoadTestResult {
    assert!(
        !connections.is_empty(),
        "clients need a connection to write through"
    );
    let recorder = Arc::new(LoadTestRecorder::new(span));
    let mut tasks = JoinSet::new();
    for connection in connections.iter().cycle().take(clients) {
        tasks.spawn(one_by_one(
            Arc::clone(connection),
            operation.clone(),
            Arc::clone(&recorder),
        ));
    }
    join(tasks, span.begin, tick).await;
    Arc::into_inner(recorder)
        .expect("all clients have ended")
        .into_outcome()
}

async fn one_by_one(
    connection: Arc<dyn LoadTestConnection>,
    operation: Bytes,
    recorder: Arc<LoadTestRecorder>,
) {
    while !recorder.is_over() {
        let sent = Instant::now();
        match connection.write(operation.clone()).await {
            Ok(()) => recorder.record_success(sent),
            Err(error) => {
                recorder.record_failure(error);
                tokio::time::sleep(PAUSE).await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use futures::future::{BoxFuture, FutureExt as _};
    use tonic::Status;

    use super::*;
    use crate::LoadTestWriteError;

    /// Counts the clients that write at the same time.
    #[derive(Default)]
    struct MockLoadTestConnection {
        now: AtomicUsize,
        most: AtomicUsize,
        fails: bool,
    }

    impl LoadTestConnection for MockLoadTestConnection {
        fn write(&self, _: Bytes) -> BoxFuture<'_, Result<(), LoadTestWriteError>> {
            async move {
                let now = self.now.fetch_add(1, Ordering::SeqCst) + 1;
                self.most.fetch_max(now, Ordering::SeqCst);
                tokio::time::sleep(Duration::from_millis(5)).await;
                self.now.fetch_sub(1, Ordering::SeqCst);
                if self.fails {
                    Err(LoadTestWriteError::Call(Status::resource_exhausted("full")))
                } else {
                    Ok(())
                }
            }
            .boxed()
        }
    }

    async fn run_against(servers: &[Arc<MockLoadTestConnection>], clients: usize) -> LoadTestResult {
        let connections: Vec<Arc<dyn LoadTestConnection>> = servers
            .iter()
            .map(|server| Arc::clone(server) as Arc<dyn LoadTestConnection>)
            .collect();
        let span = LoadTestTimeSpan::from_now(Duration::from_millis(20), Duration::from_millis(200));
        run(&connections, clients, &Bytes::from_static(b"x"), span, |_| {}).await
    }

    #[tokio::test]
    async fn clients_share_connections_evenly_with_one_operation_each() {
        let servers = [
            Arc::new(MockLoadTestConnection::default()),
            Arc::new(MockLoadTestConnection::default()),
        ];
        let outcome = run_against(&servers, 5).await;
        let most = servers
            .each_ref()
            .map(|server| server.most.load(Ordering::SeqCst));
        assert_eq!(most, [3, 2]);
        assert!(outcome.acknowledged > 0 && outcome.acknowledged == outcome.latencies.count());
        assert!(outcome.latencies.summary().p50 >= 5000.0, "microseconds");
    }

    #[tokio::test]
    async fn failures_are_counted_and_retried_after_a_pause() {
        let server = Arc::new(MockLoadTestConnection {
            fails: true,
            ..MockLoadTestConnection::default()
        });
        let outcome = run_against(&[server], 1).await;
        assert_eq!(outcome.acknowledged, 0);
        assert_eq!(
            outcome.first_error.unwrap().to_string(),
            "ResourceExhausted: full"
        );
        assert!((1..=15).contains(&outcome.errors), "{}", outcome.errors);
    }
}
