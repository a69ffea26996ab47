//! Searches the [second keys](super::schedule_keys) for due schedules, and for the cursor. The cost depends on the number of visited keys
//! and of parts, and not on how many schedules are pending.

use std::collections::BTreeMap;
use std::ops::{ControlFlow, RangeInclusive};

use raftlog_model::ids::OperationIndex;
use raftlog_replicate_log::schedule::ScheduleKey;
use tokio::sync::watch;

use super::cutoffs::cutoff_of;
use super::parts::SubjectIndexSegment;
use super::schedule_keys::{IndexedScheduleSetting, PendingScheduleCandidate, cursor_prefix, decode_cursor};
use super::table::SubjectMemtable;
use super::{SubjectIndex, SubjectIndexInner, SubjectLookupError};

/// The first keys of settings within a range.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DueScheduleKeyPage {
    /// The kept settings that are the latest operations of their subjects, in ascending order, each with its weight. Some may be erased.
    pub latest: Vec<(ScheduleKey, usize)>,
    /// The number of all keys of the page.
    pub visited: usize,
    /// The last of them.
    pub last: Option<ScheduleKey>,
}

impl SubjectIndex {
    /// Whether the index has met the setting of a schedule, and the change of that. It may be behind the log, and does nothing until it
    /// is [needed](Self::activate).
    pub fn has_schedules(&self) -> watch::Receiver<bool> {
        self.0.has_schedules.subscribe()
    }

    /// Begins to index the log, as the first search would.
    pub fn activate(&self) {
        self.0.needed.cancel();
    }

    /// The highest cursor of a cluster, or else the lowest key. The search first waits until `through` is indexed.
    pub async fn schedule_cursor(
        &self,
        cluster: u64,
        through: OperationIndex,
    ) -> Result<ScheduleKey, SubjectLookupError> {
        let search = move |shared: &SubjectIndexInner| shared.schedule_cursor(cluster);
        self.without_gaps(&self.0.walks, through, search).await
    }

    /// Visits up to `count` keys of the settings up to `through`.
    pub async fn due_schedules(
        &self,
        keys: RangeInclusive<ScheduleKey>,
        through: OperationIndex,
        count: usize,
    ) -> Result<DueScheduleKeyPage, SubjectLookupError> {
        let search = move |shared: &SubjectIndexInner| {
            let candidates = shared.first_settings(&keys, through, count)?;
            let visited = candidates.len();
            let last = candidates.last().map(|candidate| candidate.key);
            let latest = shared.latest_among(candidates)?;
            Some(DueScheduleKeyPage {
                latest,
                visited,
                last,
            })
        };
        self.without_gaps(&self.0.walks, through, search).await
    }
}

/// Each search returns `None` if the index has a gap, because any part may have the next due schedule.
impl SubjectIndexInner {
    pub(super) fn schedule_found(&self) {
        self.has_schedules
            .send_if_modified(|has_schedules| !std::mem::replace(has_schedules, true));
    }

    fn schedule_cursor(&self, cluster: u64) -> Option<ScheduleKey> {
        let prefix = cursor_prefix(cluster);
        let mut highest = ScheduleKey::default();
        self.visit_second_keys(&prefix, |encoded| {
            highest = highest.max(decode_cursor(encoded, &prefix).unwrap_or_default());
            ControlFlow::Break(())
        })?;
        Some(highest)
    }

    fn first_settings(
        &self,
        keys: &RangeInclusive<ScheduleKey>,
        through: OperationIndex,
        count: usize,
    ) -> Option<Vec<PendingScheduleCandidate>> {
        let start = IndexedScheduleSetting {
            key: *keys.start(),
            ..IndexedScheduleSetting::default()
        };
        let mut end = *keys.end();
        let mut first: BTreeMap<ScheduleKey, PendingScheduleCandidate> = BTreeMap::new();
        self.visit_second_keys(&start.encode(), |encoded| {
            let Some(setting) = IndexedScheduleSetting::decode(encoded).filter(|setting| setting.key <= end)
            else {
                return ControlFlow::Break(());
            };
            if setting.key.index <= through {
                first.insert(setting.key, PendingScheduleCandidate::of(setting));
            }
            if first.len() > count
                && let Some((beyond, _)) = first.pop_last()
            {
                end = beyond;
            }
            ControlFlow::Continue(())
        })?;
        Some(first.into_values().collect())
    }

    /// All candidates share one pass through each part. The newest part comes first, because it has the cancellations.
    fn latest_among(
        &self,
        mut candidates: Vec<PendingScheduleCandidate>,
    ) -> Option<Vec<(ScheduleKey, usize)>> {
        // Only the last candidate of each subject remains.
        candidates.sort_unstable_by(|one, other| {
            one.subject
                .cmp(&other.subject)
                .then(other.key.index.cmp(&one.key.index))
        });
        candidates.dedup_by(|earlier, kept| earlier.subject == kept.subject);
        let sealed = self.sealed_parts(|head| head.mark_superseded(&mut candidates))?;
        for part in sealed.iter().rev() {
            candidates.retain(|candidate| !candidate.is_superseded);
            match part {
                SubjectIndexSegment::Table(table) => table.mark_superseded(&mut candidates),
                SubjectIndexSegment::File(file) => {
                    let marked = file.reader.mark_superseded(&mut candidates);
                    marked
                        .map_err(|damaged| self.remove_damaged(file, &damaged))
                        .ok()?;
                }
            }
        }
        // The cutoffs are taken last: if a file has lost an expired marker by now, they cover its setting too.
        let cutoffs = self.cutoffs();
        let dropped = self.dropped();
        let mut latest: Vec<_> = candidates
            .iter()
            .filter(|candidate| !candidate.is_superseded)
            .filter(|candidate| candidate.key.index > dropped.max(cutoff_of(&cutoffs, &candidate.subject)))
            .map(|candidate| (candidate.key, candidate.weight))
            .collect();
        latest.sort_unstable();
        Some(latest)
    }

    /// Goes through the keys of each part in ascending order, from `start` until the visitor breaks.
    fn visit_second_keys(&self, start: &[u8], mut visit: impl FnMut(&[u8]) -> ControlFlow<()>) -> Option<()> {
        let sealed = self.sealed_parts(|head| head.visit_second_keys(start, &mut visit))?;
        for part in &sealed {
            match part {
                SubjectIndexSegment::Table(table) => table.visit_second_keys(start, &mut visit),
                SubjectIndexSegment::File(file) => {
                    let visited = file.reader.visit_keys(start, &mut visit);
                    visited
                        .map_err(|damaged| self.remove_damaged(file, &damaged))
                        .ok()?;
                }
            }
        }
        Some(())
    }

    /// Searches the head, and returns all other parts as of that moment, the oldest first.
    fn sealed_parts(&self, search_head: impl FnOnce(&SubjectMemtable)) -> Option<Vec<SubjectIndexSegment>> {
        let dropped = self.dropped();
        let parts = self.parts();
        if parts.gaps(dropped).next().is_some() {
            return None;
        }
        search_head(&parts.head);
        Some(parts.through(OperationIndex::MAX))
    }
}
