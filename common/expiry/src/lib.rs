//! The [rules](ExpiryRules) of expiry, which nodes take as flags, and which the operator checks, and the check for [slips] in
//! everything that deletes for good.

mod rules;
pub mod slips;
#[cfg(test)]
mod tests;

pub use rules::{ExpiryRule, ExpiryRules, InvalidExpiryRule, RULES_MAX};

/// The subject of the operations that announce rules and move cutoffs. Only a leader appends them.
pub const EXPIRE_SUBJECT: &str = "$expire";

/// Whether some subject begins with both prefixes.
pub fn prefixes_overlap(first: &str, second: &str) -> bool {
    first.starts_with(second) || second.starts_with(first)
}
