//! Describes the state of nodes, consumers, subjects and operations, in the same way for commands and the web UI.

pub(crate) mod consumer_causes;
pub(crate) mod consumers;
pub(crate) mod executor_status;
pub(crate) mod location;
pub(crate) mod status_json;
pub(crate) mod subject_progress;
