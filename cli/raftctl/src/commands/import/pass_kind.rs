//! The two passes that an import may make over its input.

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ImportPassKind {
    /// It only checks and counts the missing operations.
    Check,
    Append,
}
