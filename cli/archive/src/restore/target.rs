//! Finds the operation up to which a cluster is restored, or explains why there is none.

use raftlog_time::UnixMicros;

use crate::{
    error::{ArchiveError, unless_temporary},
    object::{ArchiveObjectFormat, ArchiveObjectHeader, ArchiveObjectKind},
    operations,
    scan::{ArchiveScanResult, ContiguousArchiveRange},
    segment::ArchivedOperation,
    store::ArchiveStore,
};

/// Targets and operations have times in microseconds, and the archiver records milliseconds.
pub(super) const MICROS_PER_MILLISECOND: i64 = 1000;

/// The operation up to which a cluster is restored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RestoreTarget {
    /// The last operation in the archive.
    Last,
    /// The operation with this index, or the last before its submission if it does not end that.
    Index(u64),
    /// The last operation up to this time, in microseconds since 1970, as `effective_time` gives it.
    Time(i64),
}

/// The time by which an operation is chosen, in microseconds since 1970: its log time, or else the time at which it was received.
pub(super) fn effective_time(own: Option<UnixMicros>, received: i64) -> i64 {
    match own {
        Some(UnixMicros(own @ 1..)) => i64::try_from(own).unwrap_or(i64::MAX),
        _ => received.saturating_mul(MICROS_PER_MILLISECOND),
    }
}

/// Resolves a target to one of the operations that a cluster can be restored to.
pub(super) struct RestoreTargetResolver<'a> {
    store: &'a ArchiveStore,
    scan: &'a ArchiveScanResult,
    chains: Vec<ContiguousArchiveRange>,
}

impl<'a> RestoreTargetResolver<'a> {
    pub(super) fn new(store: &'a ArchiveStore, scan: &'a ArchiveScanResult) -> Self {
        Self {
            store,
            scan,
            chains: scan.chains(),
        }
    }

    /// The last operation in the archive.
    pub(super) fn last(&self) -> u64 {
        self.chains.last().map_or(0, |chain| chain.last)
    }

    /// The index of the target, and its chain.
    pub(super) async fn find(
        &self,
        target: RestoreTarget,
    ) -> Result<(u64, ContiguousArchiveRange), ArchiveError> {
        let index = match target {
            RestoreTarget::Last => self.index_of_last()?,
            RestoreTarget::Index(index) => index,
            RestoreTarget::Time(time) => self.index_at(time).await?,
        };
        let is_offered = |chain: &&ContiguousArchiveRange| {
            let offered = chain.restorable(&self.scan.contents.snapshots);
            offered.is_some_and(|offered| offered.contains(&index))
        };
        if let Some(chain) = self.chains.iter().find(is_offered) {
            return Ok((index, *chain));
        }
        let before = self.neighbours(index).0.unwrap_or(0);
        let mut flaws = self.scan.defects.iter();
        let cause =
            flaws.find(|defect| *defect.operations.start() <= index && *defect.operations.end() > before);
        let why = cause.map(|defect| defect.error.to_string());
        Err(self.rejection(&format!("operation {index}"), why, index))
    }

    /// The last operation up to `asked` that is known to end a submission. Each snapshot does, and so does each segment without holes.
    pub(super) async fn round_down(&self, asked: u64) -> Result<u64, ArchiveError> {
        let may_be_inside = |head: &ArchiveObjectHeader, index| {
            (head.format, head.kind) == (ArchiveObjectFormat::Attributes, ArchiveObjectKind::Segment)
                && (index < head.after.index || head.has_holes)
        };
        let mut index = asked;
        while let Some(head) = self.scan.head_of(index).filter(|head| may_be_inside(head, index)) {
            let operations = self.operations_of(head).await?;
            let ends = operations.iter().filter(|operation| operation.ends_submission());
            let ends = ends.map(|operation| operation.position.index);
            if let Some(end) = ends.clone().rfind(|end| *end <= index) {
                return Ok(end);
            }
            index = head.before.index;
            if index == 0 {
                let end = ends.min().unwrap_or(head.after.index);
                let part = if head.has_holes {
                    "submission or hole"
                } else {
                    "submission"
                };
                let why = format!("it is inside the first {part}, which ends with operation {end}");
                return Err(self.rejection(&format!("operation {asked}"), Some(why), end));
            }
        }
        Ok(index)
    }

    /// The last operation before this time, in microseconds since 1970; 0 if the archive does not show it.
    pub(super) async fn last_before(&self, time: u64) -> Result<u64, ArchiveError> {
        let before = i64::try_from(time).unwrap_or(i64::MAX) - 1;
        Ok(unless_temporary(self.index_at(before).await)?.unwrap_or(0))
    }

    async fn operations_of(
        &self,
        head: &ArchiveObjectHeader,
    ) -> Result<Vec<ArchivedOperation>, ArchiveError> {
        operations::of_object(self.store, &self.scan.contents, head.first()).await
    }

    /// Fails if a defect may hide later operations.
    fn index_of_last(&self) -> Result<u64, ArchiveError> {
        let last = self.last();
        match self
            .scan
            .defects
            .iter()
            .find(|defect| *defect.operations.end() > last)
        {
            Some(defect) => Err(self.rejection("the last operation", Some(defect.error.to_string()), last)),
            None => Ok(last),
        }
    }

    /// The last operation up to this time. The archiver's clock jumps, so the search goes back from the end.
    async fn index_at(&self, time: i64) -> Result<u64, ArchiveError> {
        // Gaps of earlier archivers have no time.
        let has_begun = |head: &&ArchiveObjectHeader| {
            effective_time(Some(head.log_times.0), head.times.earliest) <= time
                && (head.kind, head.times.latest) != (ArchiveObjectKind::Gap, 0)
        };
        let end = self.scan.end();
        let manifests = self.scan.snapshots.values().map(|(head, _)| head);
        let mut manifests = manifests.filter(|head| head.after.index > end || head.log_times.1.0 > 0);
        let found = [
            manifests.rfind(has_begun),
            self.scan.heads.iter().rfind(has_begun),
        ];
        let Some(head) = found.into_iter().flatten().max_by_key(|head| head.after.index) else {
            return Err(ArchiveError::permanent(format!(
                "{} has no operation of cluster {:016x} from that time or before: 'raftctl archive list --from URL' shows the times",
                self.store.url(),
                self.scan.contents.cluster
            )));
        };
        let (index, moment) = self.last_by(head, time).await?;
        let rejection = |why| Err(self.rejection("that time", Some(why), index));
        if let Some(defect) = self.scan.defect_of(index + 1) {
            return rejection(defect.error.to_string());
        }
        let next = self.chains.iter().find(|chain| chain.last > index);
        match next.filter(|next| next.first > index + 1 && moment < time) {
            Some(next) => rejection(format!(
                "it is in the gap from operation {} to {}",
                index + 1,
                next.first - 1
            )),
            None => Ok(index),
        }
    }

    /// The last operation of an object up to this time, and its [`effective_time`].
    async fn last_by(&self, head: &ArchiveObjectHeader, time: i64) -> Result<(u64, i64), ArchiveError> {
        let whole = (
            head.after.index,
            effective_time(Some(head.log_times.1), head.times.latest),
        );
        if head.kind != ArchiveObjectKind::Segment {
            return Ok(whole);
        }
        let operations = self.operations_of(head).await?;
        let mut moments = operations.iter().map(|operation| {
            (
                operation.position.index,
                effective_time(operation.log_time(), operation.received),
            )
        });
        Ok(moments.rfind(|(_, moment)| *moment <= time).unwrap_or(whole))
    }

    /// The nearest operations that can be restored: up to this operation, and after it.
    fn neighbours(&self, index: u64) -> (Option<u64>, Option<u64>) {
        let snapshots = &self.scan.contents.snapshots;
        let offered = || self.chains.iter().filter_map(|chain| chain.restorable(snapshots));
        let before = offered().rfind(|range| *range.start() <= index);
        let after = offered().find(|range| *range.start() > index);
        (
            before.map(|range| index.min(*range.end())),
            after.map(|range| *range.start()),
        )
    }

    fn rejection(&self, target: &str, why: Option<String>, index: u64) -> ArchiveError {
        let why = why.map_or_else(String::new, |why| format!(": {why}"));
        let instead = match self.neighbours(index) {
            (Some(before), Some(after)) => format!("give --at {before} or --at {after}, or "),
            (Some(only), None) | (None, Some(only)) => format!("give --at {only}, or "),
            (None, None) => String::new(),
        };
        ArchiveError::permanent(format!(
            "{} cannot restore {target} of cluster {:016x}{why}; {instead}see 'raftctl archive list --from URL'",
            self.store.url(),
            self.scan.contents.cluster
        ))
    }
}
