//! The typed model of the API: its `endpoints`, their `parameters`, and the JSON of requests and responses. The handlers use these types,
//! and the module `openapi` generates the OpenAPI document from them.
//!
//! The doc comments of JSON types become descriptions in that document, so they are written for users. Generated clients use the names in
//! `schemars(rename)`. Fields are serialized in the order of their declaration.

pub(crate) mod appends;
pub(crate) mod consumer_requests;
pub(crate) mod consumer_responses;
pub(crate) mod consumer_values;
pub(crate) mod endpoints;
pub(crate) mod erasures;
pub(crate) mod filter;
pub(crate) mod operations;
pub(crate) mod parameters;
pub(crate) mod problem;
pub(crate) mod reads;
pub(crate) mod route;
pub(crate) mod schedules;
pub(crate) mod status;
pub(crate) mod submissions;
pub(crate) mod tags;
