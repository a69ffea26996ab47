//! API objects and node statuses, kept up to date by watches.

pub mod access;
pub mod archiver;
pub mod cache;
pub mod dialer;
pub mod kube_nodes;
pub mod listener;
pub mod missing_pods;
pub mod nodes;
pub mod ownership;
pub mod replicator_versions;
pub mod spec_check;
pub(super) mod status_page;
pub mod stored;
mod validation;
pub mod watches;
