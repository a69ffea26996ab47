//! Tokens of Kubernetes service accounts.
//!
//! A token is valid if the cluster's issuer has signed it for this `RaftCluster` (its audience) and it has not expired. The issuer's keys
//! come from the API server; the latest keys stay on disk, so that clients can authenticate while the API server is unavailable.

mod fetch;
mod issuer;
mod keys;

pub(crate) use issuer::VerifiedToken;
pub(crate) use keys::{IssuerKeySource, TokenRejection};
