//! The parts of server-sent events that operations and problems share.

/// Without the charset, some clients decode text as Latin-1.
pub(crate) const CONTENT_TYPE: &str = "text/event-stream; charset=utf-8";

/// An event that only moves the client's position. Without data, some clients would ignore its ID. Without a name, they would take it for
/// an operation. A stream that fails before its first event repeats the client's ID in one, because some clients keep only the ID of the
/// latest event, even if it has none.
pub(crate) fn position_event(id: &str) -> String {
    format!("id: {id}\nevent: position\ndata:\n\n")
}
