//! Decides which operations expire. That is a job of the consumers' core, because no cutoff may pass an operation that a consumer needs.
//!
//! The node asks for a **review** at intervals, and gives its rules and the log time. The `planner` announces changed rules, and runs an
//! `examination` of each rule that is due. The result may be a **proposal**: the next `$expire` operation, which takes the place of a
//! checkpoint. So each command is either committed before the proposal is checked, or checked against the proposal.

mod examination;
mod planner;
mod query;

pub(crate) use planner::ExpiryPlanner;
pub use query::{
    ExpiryEffect, ExpiryQuery, ExpiryQueryId, ExpiryQueryResult, KeptOperationSpan, TimedOperationIndex,
};
