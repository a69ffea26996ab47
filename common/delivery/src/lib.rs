//! Delivers operations to a URL or a command, and interprets the answers.
//!
//! An [`Endpoint`] makes one attempt at a [`Call`], and returns its [`AttemptOutcomes`]. The caller decides what is delivered when, and
//! what follows a failure. This crate knows no log and no cluster, so any process can use it.
//!
//! | endpoint | delivers |
//! | --- | --- |
//! | [`Http`] | by a POST of CloudEvents, which may be signed |
//! | [`PerOperation`] | to a new command for each operation |
//! | [`ByLines`] | to one process, as lines of JSON |
//!
//! A binary that runs commands has to start the [`guard`] when its first argument is [`guard::WORD`].

mod answer;
mod endpoint;
mod exec;
mod flags;
mod http;
mod operation;

pub use answer::{AttemptOutcomes, Executed, Failed, Kind, Outcome, RETRY_AFTER_MAX};
pub use endpoint::{Call, Caller, Endpoint};
pub use exec::{ByLines, CommandLine, PerOperation, guard};
pub use flags::{ATTEMPT_TIMEOUT, Backoff, attempt_timeout};
pub use http::{Http, HttpFlags, SecretUrl};
pub use operation::{BATCH_BYTES_MAX, Fields, Headers, Operation, batch_bytes, rfc3339};
