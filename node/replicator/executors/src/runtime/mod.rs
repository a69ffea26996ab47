//! Runs an executor as a task, which executes the operations that the core hands out and reports its progress. Results bypass the core:
//! they go straight to the node's stream that waits for them.

mod calling;
mod config;
mod escape;
mod executor;
mod flags;
mod held_runs;
mod link;
mod log;
mod log_query;
mod outcomes;
mod query;
mod result_hashes;
mod results;
mod spans;
mod state_machine;

pub use calling::has_dead_letters;
pub use config::{CallingConfig, ExecutorConfig};
pub use executor::{Core, Executor, Setup};
pub use flags::{ExecMode, ExecutorFlags};
pub use link::{Host, Source};
pub use query::Query;
pub use result_hashes::{Known, ResultHashes};
pub use results::Wanted;
pub use state_machine::Spool;
