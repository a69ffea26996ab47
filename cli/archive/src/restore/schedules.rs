//! Finds the schedules that a restored cluster fires at once, and those that an erasure has to include.
//!
//! Schedules are operations, so a restore writes nothing else for them. The new cluster ignores the cursors, which have the old cluster's ID.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use futures::TryStreamExt as _;
use raftlog_model::feature::FeatureLevel;
use raftlog_model::ids::OperationIndex;
use raftlog_replicate_log::{LogOperation, erasure::ErasureSelection, schedule::ScheduleRecord};
use raftlog_time::UnixMicros;

use super::ArchiveRestore;
use crate::{
    error::ArchiveError, object::ArchiveObjectHeader, operations, schedule_count::PendingScheduleCounter,
    segment::ArchivedOperation,
};

impl ArchiveRestore<'_> {
    /// Decides about the schedules that later erasures select, and counts those that are overdue at the time `now`. It reads all segments
    /// with schedules. The call has to follow all others that change the restore.
    pub async fn plan_schedules(&mut self, now: UnixMicros) -> Result<(), ArchiveError> {
        self.plan_erased_schedules().await?;
        let after = self.history_after();
        let cutoffs = self.expiry.clone().unwrap_or_default().cutoffs;
        let mut counter = None;
        let take = |mut operation: ArchivedOperation| {
            let index = OperationIndex(operation.position.index);
            if index.0 <= after || cutoffs.has_expired(index, operation.subject()) {
                return;
            }
            if self.rules.selects(&operation) || self.is_erased_on_request(&operation) {
                operation.erase();
            }
            let counter = counter.get_or_insert_with(|| PendingScheduleCounter::due_through(now));
            counter.add(
                operation.subject(),
                operation.log_time().unwrap_or_default(),
                &operation.data,
            );
        };
        self.read_schedules(|head| head.after.index > after, take).await?;
        self.overdue_schedules = counter.as_ref().map(PendingScheduleCounter::count);
        if self.overdue_schedules.is_some() {
            self.level = self.level.max(Some(FeatureLevel::EXPIRY));
        }
        Ok(())
    }

    /// Whether [`ArchiveRestore::erase`] selects the operation.
    pub(super) fn is_erased_on_request(&self, operation: &ArchivedOperation) -> bool {
        self.erased
            .as_ref()
            .is_some_and(|it| it.erasure.matches(operation))
    }

    /// Whether schedules may have been set before the restored history.
    pub fn may_lose_schedules(&self) -> bool {
        self.history_after() > 0
            && self
                .schedule_heads
                .iter()
                .any(|head| head.first() <= self.target.index)
    }

    /// The settings of the fired operations among these.
    pub(super) async fn settings_behind(
        &self,
        indexes: &BTreeSet<u64>,
    ) -> Result<BTreeSet<u64>, ArchiveError> {
        let erasure = ErasureSelection {
            indexes: indexes.clone(),
            through: self.target.index,
            ..ErasureSelection::default()
        };
        let may_have_marker = |head: &ArchiveObjectHeader| {
            erasure.has_index_in(OperationIndex(head.first()), OperationIndex(head.after.index + 1))
        };
        let mut settings = BTreeSet::new();
        let take = |marker: ArchivedOperation| {
            settings.extend(erasure.setting_behind(&LogOperation::from(marker)).map(|it| it.0));
        };
        self.read_schedules(may_have_marker, take).await?;
        Ok(settings)
    }

    /// Adds the events and settings that follow these settings in their series. The last is the pending setting, so each series ends.
    pub(super) async fn add_rest_of_series(&self, indexes: &mut BTreeSet<u64>) -> Result<(), ArchiveError> {
        let Some(&first) = indexes.first() else {
            return Ok(());
        };
        let mut last_marker = None;
        let take = |operation: ArchivedOperation| {
            let index = operation.position.index;
            let record = ScheduleRecord::decode(&operation.data);
            let fired = last_marker.take();
            last_marker = record.as_ref().and_then(ScheduleRecord::fired_setting);
            let followed = record.as_ref().and_then(ScheduleRecord::followed_setting);
            if followed.is_some_and(|setting| indexes.contains(&setting.0)) {
                // The event of a firing lies between its marker and the next setting.
                indexes.extend((fired == followed).then(|| index - 1));
                indexes.insert(index);
            }
        };
        self.read_schedules(|head| head.after.index >= first, take).await
    }

    /// Like [`ArchiveRestore::read_schedules_in`], for the restorable operations.
    async fn read_schedules(
        &self,
        is_wanted: impl Fn(&ArchiveObjectHeader) -> bool,
        take: impl FnMut(ArchivedOperation),
    ) -> Result<(), ArchiveError> {
        self.read_schedules_in(self.first..=self.target.index, is_wanted, take)
            .await
    }

    /// Passes on these operations of schedules in the wanted segments. Erasures are not enforced on them, so that the links of series show.
    pub(super) async fn read_schedules_in(
        &self,
        indexes: RangeInclusive<u64>,
        is_wanted: impl Fn(&ArchiveObjectHeader) -> bool,
        mut take: impl FnMut(ArchivedOperation),
    ) -> Result<(), ArchiveError> {
        let objects: Vec<_> = self
            .schedule_heads
            .iter()
            .filter(|head| {
                *indexes.start() <= head.after.index && head.first() <= *indexes.end() && is_wanted(head)
            })
            .filter_map(|head| self.contents.containing(head.first()))
            .collect();
        let mut segments = operations::segments(self.store, self.cluster, &objects)
            .map_err(|error| error.with_advice(operations::REMEDY));
        while let Some(segment) = segments.try_next().await? {
            for operation in segment.operations {
                if operation.is_of_schedule() && indexes.contains(&operation.position.index) {
                    take(operation);
                }
            }
        }
        Ok(())
    }
}
