//! Expiry removes the old operations of chosen prefixes. The [rules](ExpiryRules) are flags of the leader. It appends operations with the
//! subject `$expire`, whose [data](ExpiryRecord) have the rules and the [cutoffs](ExpiryCutoffs). Only the cutoffs decide whether an
//! operation has expired.

mod cutoffs;
mod record;
mod rules;
#[cfg(test)]
mod tests;

pub use cutoffs::{CUTOFFS_MAX, ExpiryCutoffs};
pub use record::{AnnouncedRule, EXPIRE_SUBJECT, ExpiryRecord};
pub use rules::{ExpiryRule, ExpiryRules, InvalidExpiryRule, RULES_MAX};

/// Whether some subject begins with both prefixes.
pub fn prefixes_overlap(first: &str, second: &str) -> bool {
    first.starts_with(second) || second.starts_with(first)
}
