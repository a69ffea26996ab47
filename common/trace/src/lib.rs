//! OpenTelemetry spans of operations. A process has at most one tracer, and none until [`start`] finds an endpoint. Without a tracer,
//! functions that record something return at once.
//!
//! ```no_run
//! use raftlog_trace::{Kind, Service, Span};
//!
//! let service = Service { name: "shop", node: None, warn: |line| eprintln!("{line}") };
//! let _tracing = raftlog_trace::start(service, None);
//! if let Some(span) = Span::start("order", Kind::Internal, None) {
//!     println!("{}", span.context().traceparent());
//! }
//! ```

mod collector;
mod context;
mod contexts;
mod exporter;
pub mod operations;
#[doc(hidden)]
pub mod otlp;
mod queue;
mod rejections;
mod settings;
mod span;
#[cfg(test)]
mod tests;
mod tracer;

pub use context::{TRACEPARENT, TRACESTATE, TraceContext, scope};
pub use settings::{OtlpEndpoint, Service};
pub use span::{Kind, Span};
pub use tracer::{Tracing, is_on, register, start};
