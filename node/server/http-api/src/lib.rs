//! The HTTP API on the client port of a node: docs/reference/http-api.md. It translates requests into calls of a [`Backend`], which are
//! those of the gRPC services, and decides nothing about the log.
//!
//! - `port` serves the connections of HTTP/1, and `layer` takes requests from the gRPC server, which has those of HTTP/2.
//!   `http2` guards their bodies.
//! - `api` has the steps of every request, and the routes. `pages` keeps other web pages out, by the `settings`.
//! - `submit`, `read`, `query` and `consumers` are the requests. They share `parameters`, `body`, `strict`, `events`, `json` and
//!   `problem`, and their `shared` state has the budgets that bound the memory of slow clients.

mod api;
mod backend;
mod body;
mod consumers;
mod erasures;
mod events;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzzing;
mod http2;
mod json;
mod layer;
mod metrics;
mod pages;
mod parameters;
mod port;
mod problem;
mod query;
mod read;
mod settings;
mod shared;
mod strict;
mod submit;

pub use api::Api;
pub use backend::{Backend, Client, Replicator};
pub use consumers::{ConsumerJson, QueueJson, SubjectProgressJson};
pub use json::GivenTime;
pub use layer::{ApiLayer, Dispatch};
pub use metrics::Metrics;
pub use settings::{HostName, Settings, WebOrigin};
pub use submit::cloud_event_operation;
