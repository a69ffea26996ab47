//! The parts of server-sent events that operations and problems share.

/// Without the charset, some clients decode text as Latin-1.
pub(crate) const CONTENT_TYPE: &str = "text/event-stream; charset=utf-8";

/// An event that only moves the client's position. It has a `data` field, or some clients would ignore its ID. It has a name, or they would
/// take it for an operation.
///
/// A stream that fails before its first event repeats the client's ID in such an event, because some clients forget their ID when they get
/// an event without one.
pub(crate) fn position_event(id: &str) -> String {
    format!("id: {id}\nevent: position\ndata:\n\n")
}
