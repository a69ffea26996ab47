//! Phrases about the queues and filters of consumers, for findings and for the lines of `raftctl`.
//!
//! Subjects are user input, and each caller escapes them in its own way, with `quote`.

use raftlog_proto::v1::{ConsumerFilter, Queue};

use crate::words;

/// The next operation of a queue, such as `operation 7 of users/1`.
pub fn operation(queue: &Queue, quote: fn(&str) -> String) -> String {
    if queue.subject.is_empty() {
        format!("operation {}", queue.index)
    } else {
        format!("operation {} of {}", queue.index, quote(&queue.subject))
    }
}

/// The next operation with its failed attempts, such as `operation 7 of users/1 after 2 attempts`.
pub fn attempted_operation(queue: &Queue, quote: fn(&str) -> String) -> String {
    let operation = operation(queue, quote);
    match queue.attempts {
        0 => operation,
        attempts => format!("{operation} after {}", words::count(attempts.into(), "attempt")),
    }
}

/// The entries of a filter, such as `subject a` and `prefix b/`.
pub fn filter_entries(filter: &ConsumerFilter, quote: fn(&str) -> String) -> impl Iterator<Item = String> {
    let subjects = filter.subjects.iter().map(|subject| ("subject", subject));
    let prefixes = filter.prefixes.iter().map(|prefix| ("prefix", prefix));
    subjects
        .chain(prefixes)
        .map(move |(kind, text)| format!("{kind} {}", quote(text)))
}
