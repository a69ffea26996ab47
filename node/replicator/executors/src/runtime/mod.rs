//! Runs an executor as a task, which executes the operations that the core hands out and reports its progress. Results bypass the core:
//! they go straight to the node's stream that waits for them.

mod config;
mod delivery;
mod escape;
mod executor;
mod flags;
mod link;
mod log;
mod log_query;
mod outcomes;
mod query;
mod result_hashes;
mod results;
mod run_tracker;
mod spans;
mod state_machine;

pub use config::{DeliveryExecutorConfig, ExecutorConfig};
pub use delivery::has_dead_letters;
pub use executor::{ExecutionCoreAccess, ExecutorRuntime, ExecutorSetup};
pub use flags::{ExecutorFlags, SubprocessInputMode};
pub use link::{ExecutorLogSource, ExecutorProcessResources};
pub use query::PendingExecutorQuery;
pub use result_hashes::{ApplyResultHashCache, ApplyResultHashesResponse};
pub use results::AwaitedExecutionResults;
pub use state_machine::SnapshotSpoolFile;
