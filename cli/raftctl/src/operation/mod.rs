//! Prints and parses operations.

pub(crate) mod attributes;
pub(crate) mod json_fields;
pub(crate) mod json_line;
pub(crate) mod logged_operation;
pub(crate) mod omitted_schedules;
pub(crate) mod original_time;
pub(crate) mod schedule;
