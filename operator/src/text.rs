//! Texts of other processes, shortened for messages.

/// `text` as one line that fits into a condition next to others.
pub(crate) fn excerpt(text: &str) -> String {
    raftlog_text::one_line(text, 300)
}
