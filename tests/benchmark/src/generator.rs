//! The thread of the Rust load generator.
//!
//! A single thread runs all callers that a response has woken before it sends again, so a client library that batches gets full batches.
//! With several threads, batches are smaller, and the threads spend time waking each other.

use std::{
    future::{pending, poll_fn},
    io,
    pin::pin,
};

use anyhow::{Context as _, Result};
use tokio::{
    runtime::{Builder, Handle},
    sync::OnceCell,
};

/// Runs `work` so that its tasks, sockets and timers belong to a single thread.
pub(crate) async fn on_one_thread<T>(work: impl Future<Output = Result<T>>) -> Result<T> {
    static SINGLE: OnceCell<Handle> = OnceCell::const_new();
    let runtime = SINGLE.get_or_try_init(async || start_thread()).await;
    let runtime = runtime.context("cannot start a thread; see ulimit -u")?;
    let mut work = pin!(work);
    poll_fn(|context| {
        let _entered = runtime.enter();
        work.as_mut().poll(context)
    })
    .await
}

/// The thread runs until the process ends.
fn start_thread() -> io::Result<Handle> {
    let runtime = Builder::new_current_thread().enable_all().build()?;
    let handle = runtime.handle().clone();
    let thread = std::thread::Builder::new().name("generator".to_owned());
    thread.spawn(move || runtime.block_on(pending::<()>()))?;
    Ok(handle)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn tasks_run_on_the_thread_of_the_generator() {
        let is_single = async { std::thread::current().name() == Some("generator") };
        let spawned = on_one_thread(async { Ok(tokio::spawn(is_single).await?) });
        assert!(spawned.await.unwrap());
    }
}
