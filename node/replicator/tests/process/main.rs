//! Tests of the real binary with a mock node.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking, in its helpers too")]

mod bad_input;
mod clients;
mod consumers;
mod exec_executor;
mod feeding;
mod history;
mod http_connections;
mod http_executor;
mod mock_endpoint;
mod mock_machine;
mod mock_node;
mod none_executor;
mod on_leader;
mod program;
mod queries;
mod runs;
mod scheduling;
mod snapshots;
mod state_machines;
mod subjects;
mod versions;
mod watchers;

test_support::main!(mostly_waiting);
