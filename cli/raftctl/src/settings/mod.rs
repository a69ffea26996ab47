//! Settings that several commands share, from flags, variables and files.

pub(crate) mod certificates;
pub(crate) mod common;
pub(crate) mod credentials;
pub(crate) mod declaration;
pub(crate) mod flags;
pub(crate) mod saved_clusters;
pub(crate) mod tags;
pub(crate) mod traced;
