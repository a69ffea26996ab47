//! The operations that the server appends for itself, whose subjects begin with `$`. No executor executes them.

use bytes::Bytes;
use raftlog_model::attributes::{EncodedSubjectAndHeaders, SubmitterIdentity, TICK_SUBJECT};
use raftlog_model::outputs::INVALID_SUBJECT;
use raftlog_replicate_log::LogOperation;

const RESERVED_PREFIX: char = '$';

/// Whether an executor without a state counts the operation as executed, and does nothing with it: a tombstone, a hole, or an operation
/// of the server.
pub(crate) fn is_passed_over(operation: &LogOperation) -> bool {
    operation.is_erased || operation.is_hole() || operation.subject().starts_with(RESERVED_PREFIX)
}

/// Whether a state machine gets a tick in place of the operation, because it needs every index. An invalid output stays: it removes the
/// head of the state machine's queue.
pub(crate) fn becomes_tick(operation: &LogOperation) -> bool {
    let subject = operation.subject();
    subject.starts_with(RESERVED_PREFIX) && subject != TICK_SUBJECT && subject != INVALID_SUBJECT
}

/// Keeps the operation's position, its time and its place in its submission.
pub(crate) fn replace_by_tick(operation: &mut LogOperation) {
    operation.data = Bytes::from_static(b"tick");
    operation.is_erased = false;
    if let Some(attributes) = &mut operation.attributes {
        attributes.envelope = EncodedSubjectAndHeaders::new(TICK_SUBJECT, []).expect("the subject is valid");
        attributes.submitter = SubmitterIdentity::member();
    }
}
