//! Talks to the user: results, errors, hints and confirmations.

pub(crate) mod advice;
pub(crate) mod confirmation;
pub(crate) mod failure;
pub(crate) mod output;
pub(crate) mod text;
pub(crate) mod wildcards;
