//! Load generators and their measurements, shared by `raftctl bench` and `tests/benchmark` so that their results are comparable.
//!
//! - [`closed`] runs clients that each write one operation after the other, through a [`LoadTestConnection`]. [`streamed`] pipelines operations.
//! - They write during a [`LoadTestTimeSpan`], and return an [`LoadTestResult`] with a histogram of [`latency`].
//! - [`floor`] measures the lowest latency that a replicated commit can have on this host.
//!
//! ```
//! use std::{sync::Arc, time::Duration};
//!
//! use bytes::Bytes;
//! use futures::future::{BoxFuture, FutureExt as _};
//! use raftlog_load::{LoadTestConnection, LoadTestTimeSpan, LoadTestWriteError, closed};
//!
//! struct Nothing;
//!
//! impl LoadTestConnection for Nothing {
//!     fn write(&self, _: Bytes) -> BoxFuture<'_, Result<(), LoadTestWriteError>> {
//!         async {
//!             tokio::time::sleep(Duration::from_millis(1)).await;
//!             Ok(())
//!         }
//!         .boxed()
//!     }
//! }
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() {
//! let connections: Vec<Arc<dyn LoadTestConnection>> = vec![Arc::new(Nothing)];
//! let span = LoadTestTimeSpan::from_now(Duration::ZERO, Duration::from_millis(20));
//! let outcome = closed::run(&connections, 4, &Bytes::from_static(b"operation"), span, |_| {}).await;
//! assert!(outcome.acknowledged > 0 && outcome.errors == 0);
//! # }
//! ```

pub mod closed;
mod connection;
mod echo;
pub mod floor;
mod fsync;
pub mod latency;
mod recorder;
mod span;
pub mod streamed;
mod unary;

pub use connection::{LoadTestConnection, LoadTestWriteError};
pub use recorder::LoadTestResult;
pub use span::LoadTestTimeSpan;
pub use unary::LoadTestUnaryClient;
