//! Expiry removes the old operations of chosen prefixes. The [rules](ExpiryRules) are flags of the leader. It appends operations with the
//! subject `$expire`, whose [data](ExpiryRecord) have the rules and the [cutoffs](ExpiryCutoffs). Only the cutoffs decide whether an
//! operation has expired.

mod cutoffs;
mod record;
#[cfg(test)]
mod tests;

pub use cutoffs::{CUTOFFS_MAX, ExpiryCutoffs};
pub use raftlog_expiry::*;
pub use record::{AnnouncedRule, ExpiryRecord, UnfinishedExpiry, expire_operation};
