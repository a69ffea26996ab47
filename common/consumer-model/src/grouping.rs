//! How a consumer divides its subjects into **groups**, which take turns.

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::sync::Arc;

use raftlog_model::attributes::check_subject;
use raftlog_proto::groups::{GROUP_DEPTH_MAX, PRIORITIES_MAX};
use raftlog_proto::v1;

use crate::calls::{ConsumerRejection, require};

/// All prefixes of priorities together are no longer than the longest filter, so that a consumer with its queues fits into a checkpoint.
const PRIORITIES_BYTES_MAX: usize = 16 << 10;
const SEGMENT_END: char = '/';

/// The name of the group of all subjects that have too few segments.
pub const SHALLOW_GROUP: &str = "";

/// The settings of a consumer that has groups.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConsumerGrouping {
    depth: NonZeroU32,
    priorities: Arc<BTreeMap<String, i32>>,
    /// The number of leases of one group that may run at a time.
    pub max_leases: Option<NonZeroU32>,
}

impl ConsumerGrouping {
    /// Returns the `present` grouping, overridden by the settings that a declaration gives. `None` if the depth is 0.
    pub(crate) fn with(
        present: Option<&Self>,
        given: &v1::ConsumerSettings,
    ) -> Result<Option<Self>, ConsumerRejection> {
        let depth = given
            .group_depth
            .map_or(present.map(Self::depth), NonZeroU32::new);
        let Some(depth) = depth else {
            require(
                !given.uses_groups(),
                "priorities and max_leases_per_group need groups: give a group_depth, such as 2 for the group jobs/acme/",
            )?;
            return Ok(None);
        };
        require(depth.get() <= GROUP_DEPTH_MAX, "group_depth is 0 to 8")?;
        let priorities = match &given.priorities {
            Some(given) => checked_priorities(&given.by_prefix, depth)?,
            None => present.map_or_default(|it| Arc::clone(&it.priorities)),
        };
        let max_leases = given
            .max_leases_per_group
            .map_or(present.and_then(|it| it.max_leases), NonZeroU32::new);
        Ok(Some(Self {
            depth,
            priorities,
            max_leases,
        }))
    }

    /// Sets the three fields of groups, also for a consumer that has none.
    pub(crate) fn describe(grouping: Option<&Self>, settings: &mut v1::ConsumerSettings) {
        let by_prefix = grouping.map_or_default(|it| (*it.priorities).clone());
        settings.group_depth = Some(grouping.map_or(0, |it| it.depth.get()));
        settings.priorities = Some(v1::ConsumerPriorities { by_prefix });
        settings.max_leases_per_group =
            Some(grouping.and_then(|it| it.max_leases).map_or(0, NonZeroU32::get));
    }

    /// The number of segments in the name of a group.
    pub fn depth(&self) -> NonZeroU32 {
        self.depth
    }

    /// The name of a subject's group.
    pub fn group_of<'a>(&self, subject: &'a str) -> &'a str {
        group_of(subject, self.depth)
    }

    /// The priority of the group with this name.
    pub fn priority_of(&self, group: &str) -> i32 {
        // Of two prefixes of one name, the longer is sorted later.
        let mut longest_first = self.priorities.iter().rev();
        longest_first
            .find(|(prefix, _)| group.starts_with(*prefix))
            .map_or(0, |(_, priority)| *priority)
    }

    /// The prefix of all subjects that are in this group and begin with `prefix`, or `None` if there can be no such subject.
    pub fn shared_prefix<'a>(&self, group: &'a str, prefix: &'a str) -> Option<&'a str> {
        match first_segments(prefix, self.depth) {
            Some(only_group) => (only_group == group).then_some(prefix),
            None if group == SHALLOW_GROUP => Some(prefix),
            None => group.starts_with(prefix).then_some(group),
        }
    }
}

/// The name of a subject's group, at this depth.
pub fn group_of(subject: &str, depth: NonZeroU32) -> &str {
    first_segments(subject, depth).unwrap_or(SHALLOW_GROUP)
}

/// `None` if the text has fewer segments.
fn first_segments(text: &str, count: NonZeroU32) -> Option<&str> {
    let (last_end, _) = text.match_indices(SEGMENT_END).nth(count.get() as usize - 1)?;
    text.get(..=last_end)
}

fn checked_priorities(
    given: &BTreeMap<String, i32>,
    depth: NonZeroU32,
) -> Result<Arc<BTreeMap<String, i32>>, ConsumerRejection> {
    require(
        given.len() <= PRIORITIES_MAX && given.keys().map(String::len).sum::<usize>() <= PRIORITIES_BYTES_MAX,
        "priorities have at most 64 prefixes, with 16 KiB in all: give a common prefix",
    )?;
    for prefix in given.keys() {
        require(
            !prefix.is_empty(),
            "a prefix in priorities is empty: leave it out, and the other groups have the priority 0",
        )?;
        check_subject(prefix)
            .map_err(|why| ConsumerRejection::Invalid(format!("a prefix in priorities is invalid: {why}")))?;
        if let Some(group) = first_segments(prefix, depth).filter(|group| group != prefix) {
            return Err(ConsumerRejection::Invalid(format!(
                "the prefix {prefix:?} in priorities is longer than its group {group:?}, and only whole groups have a priority: shorten it, \
                 or use a consumer with a higher group_depth"
            )));
        }
    }
    Ok(Arc::new(given.clone()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn grouping(
        depth: u32,
        priorities: &[(&str, i32)],
    ) -> Result<Option<ConsumerGrouping>, ConsumerRejection> {
        let by_prefix = priorities.iter().map(|(prefix, it)| ((*prefix).to_owned(), *it));
        let given = v1::ConsumerSettings {
            group_depth: Some(depth),
            priorities: Some(v1::ConsumerPriorities {
                by_prefix: by_prefix.collect(),
            }),
            ..Default::default()
        };
        ConsumerGrouping::with(None, &given)
    }

    #[test]
    fn a_group_is_the_first_segments_of_a_subject() {
        let grouping = grouping(2, &[]).unwrap().unwrap();
        for (subject, group) in [
            ("jobs/acme/17", "jobs/acme/"),
            ("jobs/acme/", "jobs/acme/"),
            ("jobs/äö/a/b", "jobs/äö/"),
            ("//x", "//"),
            ("jobs/acme", ""),
            ("", ""),
        ] {
            assert_eq!(grouping.group_of(subject), group, "{subject}");
        }
    }

    #[test]
    fn the_longest_prefix_gives_the_priority() {
        let priorities = [("jobs/", 1), ("jobs/b", -2), ("jobs/big/", 3), ("mail/", 4)];
        let grouping = grouping(2, &priorities).unwrap().unwrap();
        for (group, priority) in [
            ("jobs/a/", 1),
            ("jobs/bulk/", -2),
            ("jobs/big/", 3),
            ("x/y/", 0),
            ("", 0),
        ] {
            assert_eq!(grouping.priority_of(group), priority, "{group}");
        }
    }

    #[test]
    fn a_group_and_a_prefix_share_the_subjects_that_both_have() {
        let grouping = grouping(2, &[]).unwrap().unwrap();
        for (group, prefix, shared) in [
            ("jobs/acme/", "jobs/", Some("jobs/acme/")),
            ("jobs/acme/", "jobs/acme/1", Some("jobs/acme/1")),
            ("jobs/acme/", "jobs/other/", None),
            ("jobs/acme/", "mail/", None),
            ("", "jobs/", Some("jobs/")),
            ("", "jobs/acme/", None),
        ] {
            assert_eq!(grouping.shared_prefix(group, prefix), shared, "{group} {prefix}");
        }
    }

    #[test]
    fn invalid_settings_are_refused_with_their_cause() {
        for (depth, prefix, cause) in [
            (9, "a/", "group_depth is 0 to 8"),
            (0, "a/", "need groups"),
            (1, "a/b", "longer than its group \"a/\""),
            (1, "", "is empty"),
            (1, "a\n", "is invalid"),
        ] {
            let message = grouping(depth, &[(prefix, 1)]).unwrap_err().to_string();
            assert!(message.contains(cause), "{message}");
        }
    }
}
