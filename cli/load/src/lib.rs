//! Load generators and their measurements, shared by `raftctl bench` and `tests/benchmark` so that their results are comparable.
//!
//! - [`closed`] runs clients that each write one operation after the other, through a [`LoadConnection`]. [`streamed`] pipelines operations.
//! - They write during a [`LoadTimeSpan`], and return an [`LoadOutcome`] with a histogram of [`latency`].
//! - [`floor`] measures the lowest latency that a replicated commit can have on this host.
//!
//! ```
//! use std::{sync::Arc, time::Duration};
//!
//! use bytes::Bytes;
//! use futures::future::{BoxFuture, FutureExt as _};
//! use raftlog_load::{LoadConnection, LoadTimeSpan, LoadWriteError, closed};
//!
//! struct Nothing;
//!
//! impl LoadConnection for Nothing {
//!     fn write(&self, _: Bytes) -> BoxFuture<'_, Result<(), LoadWriteError>> {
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
//! let connections: Vec<Arc<dyn LoadConnection>> = vec![Arc::new(Nothing)];
//! let span = LoadTimeSpan::from_now(Duration::ZERO, Duration::from_millis(20));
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

pub use connection::{LoadConnection, LoadWriteError};
pub use recorder::LoadOutcome;
pub use span::LoadTimeSpan;
pub use unary::UnaryClient;
