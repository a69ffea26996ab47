//! The [rules](ExpiryRules) of expiry, which nodes take as flags, and which the operator checks.

mod rules;
#[cfg(test)]
mod tests;

pub use rules::{ExpiryRule, ExpiryRules, InvalidExpiryRule, RULES_MAX};

/// Whether some subject begins with both prefixes.
pub fn prefixes_overlap(first: &str, second: &str) -> bool {
    first.starts_with(second) || second.starts_with(first)
}
