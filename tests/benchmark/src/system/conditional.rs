//! Callers that each write to a subject of their own, on the condition that it has not changed since their last write.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering::Relaxed},
};

use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt as _};
use raftlog_load::Connection;

use super::Clients;
use crate::failure::Failure;

/// Matches the subjects of all callers, in the syntax of NATS.
pub(super) const SUBJECTS: &str = "benchmark.*";

/// A connection to a system that has conditional writes.
pub(super) trait Conditional: Send + Sync + 'static {
    /// Writes if the last write to the subject has the position `last`, or in any case for `None`. Returns the new position, above 0.
    fn write_after(
        &self,
        subject: &str,
        last: Option<u64>,
        operation: Bytes,
    ) -> impl Future<Output = Result<u64, String>> + Send;
}

/// Creates callers that share the connections evenly, once the system has shown that it checks conditions.
pub(super) async fn callers<C: Conditional>(connections: Vec<C>, clients: u16) -> Result<Clients, Failure> {
    let connections: Vec<Arc<C>> = connections.into_iter().map(Arc::new).collect();
    if let Some(first) = connections.first() {
        check(first.as_ref()).await.map_err(Failure::new)?;
    }
    let callers = (0..clients).zip(connections.iter().cycle());
    let callers = callers.map(|(number, connection)| {
        Arc::new(Caller {
            connection: Arc::clone(connection),
            subject: format!("benchmark.{number}"),
            last: AtomicU64::new(0),
        }) as Arc<dyn Connection>
    });
    Ok(Clients::Conditional(callers.collect()))
}

async fn check(connection: &impl Conditional) -> Result<(), String> {
    let write = |last| connection.write_after("benchmark.check", last, Bytes::from_static(b"x"));
    let first = write(None).await?;
    write(Some(first)).await?;
    match write(Some(first)).await {
        Ok(_) => {
            Err("a write with an outdated condition succeeded: check the version of the server".to_owned())
        }
        Err(_) => Ok(()),
    }
}

struct Caller<C> {
    connection: Arc<C>,
    subject: String,
    /// 0 before the first write, which has no condition, as an earlier measurement may have used the subject.
    last: AtomicU64,
}

impl<C: Conditional> Connection for Caller<C> {
    fn write(&self, operation: Bytes) -> BoxFuture<'_, Result<(), String>> {
        async move {
            let last = Some(self.last.load(Relaxed)).filter(|&last| last > 0);
            let position = self
                .connection
                .write_after(&self.subject, last, operation)
                .await?;
            self.last.store(position, Relaxed);
            Ok(())
        }
        .boxed()
    }
}
