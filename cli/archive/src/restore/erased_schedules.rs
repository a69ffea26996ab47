//! A restore obeys the erasures after its target too, and these may select a setting that was pending at the target.
//!
//! An erasure by time spares the later settings of a series, which have the same data. If the links of the series lead to one of those, the
//! pending setting reveals nothing that is erased, so the restore keeps it. Any other such schedule ends, and the restore names it.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use raftlog_replicate_log::erasure::ErasureMask;
use raftlog_replicate_log::schedule::{ScheduleRecord, ScheduleSubject};
use serde::Serialize;

use super::ArchiveRestore;
use crate::error::{ArchiveError, unless_temporary};
use crate::segment::ArchivedOperation;

/// This many schedules take up to about 200 MB, with subjects of a usual length.
const TRACKED_MAX: usize = 1_000_000;
/// Most tombstones are those of markers, which must leave room for settings.
const TRACKED_WITH_TOMBSTONES_MAX: usize = TRACKED_MAX / 2;

/// The schedules that were or may have been pending at the target, and that later erasures end.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct ErasedSchedules {
    /// Those with the most operations after the target come first, so recurring ones do.
    pub schedules: Vec<ErasedScheduleName>,
    /// There were too many to follow, so there may be more.
    pub is_incomplete: bool,
}

/// Identifies a schedule.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ErasedScheduleName {
    /// The subject to which it appends.
    pub subject: String,
    /// Its name within that subject.
    pub name: String,
}

/// A schedule whose last operation up to the target a later erasure selects.
struct LaterErasedSchedule {
    /// The index of that operation if it is a setting. `None` for a tombstone, which may have been a setting or a marker.
    setting: Option<u64>,
    /// The last setting so far that continues its series.
    link: Option<u64>,
    later_operations: u64,
    /// A setting that continues its series is not erased.
    has_spared_copy: bool,
}

impl LaterErasedSchedule {
    fn new(setting: Option<u64>) -> Self {
        Self {
            setting,
            link: setting,
            later_operations: 0,
            has_spared_copy: false,
        }
    }

    /// Takes its next operation after the target.
    fn follow(&mut self, operation: &ArchivedOperation, is_selected: bool) {
        self.later_operations += 1;
        let followed = ScheduleRecord::decode(&operation.data).and_then(|it| it.followed_setting());
        if followed.is_some_and(|it| Some(it.0) == self.link) {
            self.link = Some(operation.position.index);
            self.has_spared_copy |= !is_selected;
        }
    }

    /// A schedule without a later operation had ended by the target, or else the erasure has ended it in the archived cluster too.
    fn may_have_been_pending(&self) -> bool {
        self.setting.is_some() || self.later_operations > 0
    }
}

#[derive(Default)]
struct LaterErasedScheduleTracker {
    by_subject: BTreeMap<String, LaterErasedSchedule>,
    has_overflowed: bool,
}

impl LaterErasedScheduleTracker {
    fn track(&mut self, subject: &str, setting: Option<u64>) {
        if self.by_subject.len() < setting.map_or(TRACKED_WITH_TOMBSTONES_MAX, |_| TRACKED_MAX) {
            self.by_subject
                .insert(subject.to_owned(), LaterErasedSchedule::new(setting));
        } else {
            self.has_overflowed = true;
        }
    }
}

impl ArchiveRestore<'_> {
    /// Spares the series that go on, and sets [`ArchiveRestore::erased_schedules`].
    pub(super) async fn plan_erased_schedules(&mut self) -> Result<(), ArchiveError> {
        let mut tracker = self.later_erased_schedules().await?;
        let mut has_read_all = true;
        if !tracker.by_subject.is_empty() {
            let follow = |operation: ArchivedOperation| {
                if let Some(schedule) = tracker.by_subject.get_mut(operation.subject()) {
                    schedule.follow(&operation, self.rules.selects(&operation));
                }
            };
            // A corrupt object may be the reason for this target.
            let later = self.read_schedules_in(self.target.index + 1..=u64::MAX, |_| true, follow);
            has_read_all = unless_temporary(later.await)?.is_ok();
        }
        let all = tracker.by_subject.into_iter();
        let (spared, mut ended): (Vec<_>, Vec<_>) = all.partition(|(_, it)| it.has_spared_copy);
        self.rules
            .spared
            .extend(spared.iter().filter_map(|(_, it)| it.setting));
        ended.retain(|(_, it)| it.may_have_been_pending() || !has_read_all);
        ended.sort_by_key(|(_, it)| Reverse(it.later_operations));
        let names = ended
            .iter()
            .filter_map(|(subject, _)| ScheduleSubject::parse(subject));
        let names = names.map(|it| ErasedScheduleName {
            subject: it.subject.to_owned(),
            name: it.name.to_owned(),
        });
        let erased = ErasedSchedules {
            schedules: names.collect(),
            is_incomplete: tracker.has_overflowed,
        };
        self.erased_schedules = Some(erased).filter(|it| *it != ErasedSchedules::default());
        Ok(())
    }

    async fn later_erased_schedules(&self) -> Result<LaterErasedScheduleTracker, ArchiveError> {
        let mut tracker = LaterErasedScheduleTracker::default();
        let target = self.target.index;
        let later = self.rules.enforced.range(target + 1..).map(|(_, it)| it);
        let Some(first) = later.clone().map(|it| it.from).min().filter(|it| *it <= target) else {
            return Ok(tracker);
        };
        let later: ErasureMask = later.collect();
        let earlier: ErasureMask = self.rules.enforced.range(..=target).map(|(_, it)| it).collect();
        let take = |operation: ArchivedOperation| {
            tracker.by_subject.remove(operation.subject());
            if !operation.is_selected_by(&later) || self.is_erased_on_request(&operation) {
                return;
            }
            // A tombstone has no due time, so it does not show whether an earlier erasure by time has spared it.
            if operation.is_erased {
                tracker.track(operation.subject(), None);
            } else if !operation.is_selected_by(&earlier)
                && matches!(
                    ScheduleRecord::decode(&operation.data),
                    Some(ScheduleRecord::Setting(_))
                )
            {
                tracker.track(operation.subject(), Some(operation.position.index));
            }
        };
        let first = first.max(self.history_after() + 1);
        self.read_schedules_in(first..=target, |_| true, take).await?;
        Ok(tracker)
    }
}
