//! The limits and names of a consumer's groups, which servers and clients share.

use crate::v1::{ConsumerSettings, GroupWait};

/// The largest `group_depth`.
pub const GROUP_DEPTH_MAX: u32 = 8;
/// Maximum number of prefixes with a priority.
pub const PRIORITIES_MAX: usize = 64;

impl ConsumerSettings {
    /// Whether they give a depth, a priority or a limit for groups.
    pub fn uses_groups(&self) -> bool {
        let priorities = self.priorities.as_ref();
        self.group_depth() > 0
            || self.max_leases_per_group() > 0
            || priorities.is_some_and(|it| !it.by_prefix.is_empty())
    }
}

impl GroupWait {
    /// The name of the cause, as in JSON.
    pub fn name(self) -> Option<&'static str> {
        match self {
            Self::Unspecified => None,
            Self::Limit => Some("limit"),
            Self::Priority => Some("priority"),
        }
    }
}
