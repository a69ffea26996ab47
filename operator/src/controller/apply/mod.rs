//! Applies the steps of a plan.

pub mod applier;
pub mod certificate_events;
pub mod certificates;
pub mod consumer_owners;
pub mod drift;
pub mod error;
pub mod expectations;
pub mod failures;
mod membership;
mod objects;
mod repairs;
