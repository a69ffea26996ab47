//! Serves the walker from the committed log, because the reader and the subject index are not simulated.

use raftlog_model::ids::OperationIndex;
use raftlog_replicate_log::LogOperation;
use raftlog_replicate_log::schedule::{ScheduleCursor, ScheduleKey};
use raftlog_schedules::{ScheduleQuery, ScheduleQueryResult};

use super::{ScheduleChecker, key_of};

/// A checker has the cursors of only one cluster, so any ID will do.
const CLUSTER: u64 = 1;

impl ScheduleChecker {
    /// Whether the log has a setting up to this index.
    pub(crate) fn has_setting(&self, commit: OperationIndex) -> bool {
        self.settings.keys().any(|key| key.index <= commit)
    }

    /// The result in a replicator with this commit index; `None` until it has committed enough.
    pub(crate) fn query(&self, query: &ScheduleQuery, commit: OperationIndex) -> Option<ScheduleQueryResult> {
        Some(match query {
            ScheduleQuery::NewOperations { last, .. } if *last > commit => return None,
            ScheduleQuery::NewOperations { first, last } => {
                let highest = self.cursors.range(..=commit).map(|(_, key)| *key).max();
                ScheduleQueryResult::NewOperations {
                    first_time: self.time_at(*first),
                    last_time: self.time_at(*last),
                    cursor: ScheduleCursor {
                        cluster: CLUSTER,
                        key: highest.unwrap_or_default(),
                    },
                }
            }
            ScheduleQuery::DueKeys {
                from,
                time,
                through,
                count,
            } => {
                let visited: Vec<ScheduleKey> = self
                    .settings
                    .range(*from..)
                    .map(|(key, _)| *key)
                    .take_while(|key| key.time <= *time)
                    .filter(|key| key.index <= *through)
                    .take(*count)
                    .collect();
                let latest = visited
                    .iter()
                    .filter(|key| self.settings[*key].superseded_by.is_none_or(|by| by > *through))
                    .map(|key| (*key, self.operations[&key.index].weight()));
                ScheduleQueryResult::DueKeys {
                    latest: latest.collect(),
                    visited: visited.len(),
                    last: visited.last().copied(),
                }
            }
            ScheduleQuery::Settings(indexes) => {
                let settings = indexes.iter().map(|index| self.read_setting(*index, commit));
                ScheduleQueryResult::Settings(settings.collect())
            }
        })
    }

    fn read_setting(&self, index: OperationIndex, commit: OperationIndex) -> LogOperation {
        let mut setting = self.operations[&index].clone();
        let key = key_of(&setting).expect("the walker reads only settings");
        if self.settings[&key].erased_by.is_some_and(|by| by <= commit) {
            setting.erase();
        }
        setting
    }
}
