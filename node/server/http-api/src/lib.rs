//! The HTTP API on the client port of a node: docs/reference/http-api.md. It translates requests into calls of an [`HttpApiBackend`], which
//! are those of the gRPC services, and decides nothing about the log.
//!
//! - `port` serves the connections of HTTP/1, and `layer` takes requests from the gRPC server, which has those of HTTP/2.
//!   `http2` guards their bodies.
//! - `model` declares the endpoints with their parameters and bodies. `openapi` generates `openapi.json` from it.
//! - `api` has the steps of every request, and the routes. `cors` rejects web pages that the `settings` do not list.
//! - `submit`, `read`, `query` and `consumers` are the requests. They share `parameters`, `body`, `strict`, `items`, `attachments`,
//!   `events`, `json` and `problem`, and their `shared` state has the budgets that bound the memory of slow clients.

mod api;
mod attachments;
mod backend;
mod body;
mod consumers;
mod cors;
mod erasures;
mod events;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzzing;
mod http2;
mod items;
mod json;
mod layer;
mod metrics;
mod model;
#[cfg(test)]
mod openapi;
mod parameters;
mod port;
mod problem;
mod query;
mod read;
mod settings;
mod shared;
mod strict;
mod submit;

pub use api::HttpApi;
pub use backend::{HttpApiBackend, HttpCaller, ReplicatorReadBackend};
pub use json::UserTimestamp;
pub use layer::{HttpApiLayer, HttpGrpcDispatcher};
pub use metrics::HttpApiMetrics;
pub use model::consumer_responses::{
    ConsumerGroupListJson, ConsumerJson, ConsumerQueueJson, ConsumerSubjectProgressJson,
};
pub use model::status::PromisedStatusJson;
pub use settings::{HostName, HttpApiConfig, WebOrigin};
pub use submit::{CloudEventError, cloud_event_operation, is_dead_letter};
