//! The archivers that lack a feature level. Each member knows only of the calls that it has received itself, so these rules need all.

use std::{collections::BTreeSet, ops::Range, time::Duration};

use raftlog_proto::v1::ArchiverCall;

use crate::cluster_health::ClusterHealth;

/// An archiver counts as in use for this long after a call, so that one which runs daily may miss a run.
const IN_USE_FOR: Duration = Duration::from_hours(48);
/// An archiver that has called within this time still runs, even if a newer one has called since.
const RUNNING_FOR: Duration = Duration::from_secs(15);

impl<'a> ClusterHealth<'a> {
    /// The names of the archivers in use that are rejected, because they lack the cluster's feature level.
    pub fn rejected_archivers(&self) -> BTreeSet<&'a str> {
        self.archivers_in_use(0..self.feature_level().unwrap_or(0))
    }

    /// The names of the archivers in use that are admitted, but lack the highest feature level that a member supports.
    pub fn outdated_archivers(&self) -> BTreeSet<&'a str> {
        let highest = self.members.iter().map(|status| status.feature_level_max).max();
        self.archivers_in_use(self.feature_level().unwrap_or(0)..highest.unwrap_or(0))
    }

    /// The names of the archivers in use whose highest level is in this range. One archiver calls several nodes and replicators, which
    /// each have a name for it, so each level gets only the name in its latest call.
    fn archivers_in_use(&self, levels: Range<u32>) -> BTreeSet<&'a str> {
        let calls = || {
            self.members
                .iter()
                .copied()
                .flat_map(|status| &status.archiver_calls)
        };
        let is_replaced = |call: &ArchiverCall| {
            let replaces = |other: &ArchiverCall| {
                other.feature_level_max > call.feature_level_max && age(other) < age(call)
            };
            age(call) >= RUNNING_FOR && calls().any(replaces)
        };
        let latest_call = |level| {
            let of_level = calls().filter(|call| call.feature_level_max == level);
            of_level.min_by_key(|call| age(call))
        };
        let called: BTreeSet<u32> = calls().map(|call| call.feature_level_max).collect();
        called
            .into_iter()
            .filter(|level| levels.contains(level))
            .filter_map(latest_call)
            .filter(|call| age(call) < IN_USE_FOR && !is_replaced(call))
            .map(|call| call.name.as_str())
            .collect()
    }
}

fn age(call: &ArchiverCall) -> Duration {
    Duration::from_millis(call.age_milliseconds)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::fixture::{archiver_call, changed};

    #[test]
    fn archiver_that_calls_several_members_is_named_once() {
        let nodes = [(2, "at node 2", 9), (3, "at node 3", 1)].map(|(node, name, seconds)| {
            changed(node, |status| {
                status.feature_level = 7;
                status.archiver_calls.push(archiver_call(name, 6, seconds));
            })
        });
        assert_eq!(
            ClusterHealth::new(&nodes).rejected_archivers(),
            ["at node 3"].into()
        );
    }

    #[test]
    fn archiver_is_named_until_it_has_stopped_and_a_newer_one_has_called_any_member() {
        const HOUR: u64 = 3_600;
        for (case, old_seconds, new_seconds, is_named) in [
            ("runs alone", 1, None, true),
            ("runs daily", 47 * HOUR, None, true),
            ("has stopped long ago", 48 * HOUR, None, false),
            ("was replaced", 15, Some(1), false),
            ("runs beside a newer one", 14, Some(1), true),
            ("has called after a newer one", HOUR, Some(2 * HOUR), true),
        ] {
            let old = archiver_call("old", 6, old_seconds);
            let new = new_seconds.map(|seconds| archiver_call("new", 7, seconds));
            let named = BTreeSet::from_iter(is_named.then_some("old"));
            for (level, expected) in [
                (6, [BTreeSet::new(), named.clone()]),
                (7, [named, BTreeSet::new()]),
            ] {
                let nodes = [(2, Some(old.clone())), (3, new.clone())].map(|(node, call)| {
                    changed(node, |status| {
                        status.feature_level = level;
                        status.archiver_calls.extend(call);
                    })
                });
                let health = ClusterHealth::new(&nodes);
                assert_eq!(
                    [health.rejected_archivers(), health.outdated_archivers()],
                    expected,
                    "{case}, at level {level}"
                );
            }
        }
    }
}
