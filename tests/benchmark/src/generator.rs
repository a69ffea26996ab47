//! The threads on which the clients of a measurement run.
//!
//! A single thread runs all callers that an answer has woken before it sends again, so a client library that batches gets full batches.
//! With several threads, batches are smaller, and the threads spend time waking each other. A client that is short of CPU time gains
//! from them.

use std::{
    future::{pending, poll_fn},
    io,
    pin::pin,
};

use clap::ValueEnum;
use serde::Serialize;
use tokio::{
    runtime::{Builder, Handle},
    sync::OnceCell,
};

use crate::failure::Failure;

/// The threads of the load generator.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Threads {
    /// A single thread
    #[default]
    One,
    /// A thread for each core
    All,
}

impl Threads {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::One => "one thread",
            Self::All => "all threads",
        }
    }

    /// Runs `work` so that its tasks, sockets and timers belong to these threads.
    pub(crate) async fn run<T>(self, work: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
        static SINGLE: OnceCell<Handle> = OnceCell::const_new();
        if self == Self::All {
            return work.await;
        }
        let runtime = SINGLE.get_or_try_init(async || start_thread()).await;
        let runtime = runtime
            .map_err(|error| Failure::new(format!("cannot start a thread: {error}; see ulimit -u")))?;
        let mut work = pin!(work);
        poll_fn(|context| {
            let _entered = runtime.enter();
            work.as_mut().poll(context)
        })
        .await
    }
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
    async fn tasks_run_on_the_chosen_threads() {
        for (threads, expected) in [(Threads::One, true), (Threads::All, false)] {
            let is_single = async { std::thread::current().name() == Some("generator") };
            let spawned = threads.run(async { tokio::spawn(is_single).await.map_err(Failure::new) });
            assert_eq!(spawned.await, Ok(expected));
        }
    }
}
