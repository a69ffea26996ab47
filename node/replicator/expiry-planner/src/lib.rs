//! Decides which operations expire. This core is pure. The consumers' core drives it, because cutoffs take turns with its checkpoints.
//!
//! The node asks for a **review** at intervals, and gives its rules and the log time. The `planner` announces changed rules, and runs an
//! `examination` of each rule that is due. The result may be a **proposal**: the next `$expire` operation, which takes the place of a
//! checkpoint. So each command is either committed before the proposal is checked, or checked against the proposal.
//!
//! A rule for `jobs/` has a second cutoff for `$schedule/jobs/`, with an examination of its own. It passes no pending schedule. Nor does it
//! pass the first cutoff while any job is kept, because the handler of a job may set its schedule again, on the condition that nobody has
//! cancelled it since.
//!
//! Invariants:
//!
//! - No cutoff passes an operation that a consumer needs by its present or its stored state, unless the rule has a second age.
//! - Cutoffs never decrease, and none is above the commit index.

mod consumers;
mod examination;
mod planner;
mod query;

pub use consumers::{ConsumerProgress, FinishedBounds};
pub use planner::{ExpiryContext, ExpiryPlanner, ProgressToStore, StartRejection};
pub use query::{
    ExpiryEffect, ExpiryQuery, ExpiryQueryId, ExpiryQueryResult, KeptOperationSpan, TimedOperationIndex,
};
