//! Delivers operations to a URL or a command, and interprets the responses.
//!
//! An [`DeliveryEndpoint`] makes one attempt at a [`DeliveryCall`], and returns its [`DeliveryAttemptOutcomes`]. The caller decides what is delivered when, and
//! what follows a failure. This crate knows no log and no cluster, so any process can use it.
//!
//! | endpoint | delivers |
//! | --- | --- |
//! | [`HttpDeliveryEndpoint`] | by a POST of CloudEvents, which may be signed |
//! | [`PerOperationSubprocessEndpoint`] | to a new command for each operation |
//! | [`StreamingSubprocessEndpoint`] | to one process, as lines of JSON |
//!
//! A binary that runs commands has to start the [`guard`] when its first argument is [`guard::SUBCOMMAND`].

mod endpoint;
mod exec;
mod flags;
mod http;
mod operation;
mod outcome;

pub use endpoint::{DeliveryCall, DeliveryCaller, DeliveryEndpoint};
pub use exec::{CommandLine, PerOperationSubprocessEndpoint, StreamingSubprocessEndpoint, guard};
pub use flags::{ATTEMPT_TIMEOUT, RetryBackoffRange, attempt_timeout};
pub use http::{HttpDeliveryEndpoint, HttpDeliveryFlags, SecretUrl};
pub use operation::{
    BATCH_BYTES_MAX, DeliveryHeaders, DeliveryMetadata, OperationToDeliver, batch_bytes, rfc3339,
};
pub use outcome::{
    DeliveryAttemptOutcomes, DeliveryFailure, DeliveryFailureKind, DeliveryOutcome, DeliverySuccess,
    RETRY_AFTER_MAX,
};
