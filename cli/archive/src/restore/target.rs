//! Finds the operation up to which a cluster is restored, or explains why there is none.

use raftlog_time::UnixMicros;

use crate::{
    error::{Error, unless_temporary},
    object::{Format, Head, Kind},
    operations,
    segment::Operation,
    store::Store,
    survey::{Chain, Survey},
};

/// Targets and operations have times in microseconds, and the archiver records milliseconds.
pub(super) const MICROS_PER_MILLISECOND: i64 = 1000;

/// The operation up to which a cluster is restored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Target {
    /// The last operation in the archive.
    Last,
    /// The operation with this index, or the last before its submission if it does not end that.
    Index(u64),
    /// The last operation up to this time, in microseconds since 1970, as `moment` gives it.
    Time(i64),
}

/// The time by which an operation is chosen, in microseconds since 1970: its own time, or else the time at which it was received.
pub(super) fn moment(own: Option<UnixMicros>, received: i64) -> i64 {
    match own {
        Some(UnixMicros(own @ 1..)) => i64::try_from(own).unwrap_or(i64::MAX),
        _ => received.saturating_mul(MICROS_PER_MILLISECOND),
    }
}

/// The operations that a cluster can be restored to.
pub(super) struct Choice<'a> {
    store: &'a Store,
    survey: &'a Survey,
    chains: Vec<Chain>,
}

impl<'a> Choice<'a> {
    pub(super) fn new(store: &'a Store, survey: &'a Survey) -> Self {
        Self {
            store,
            survey,
            chains: survey.chains(),
        }
    }

    /// The last operation in the archive.
    pub(super) fn last(&self) -> u64 {
        self.chains.last().map_or(0, |chain| chain.last)
    }

    /// The index of the target, and its chain.
    pub(super) async fn find(&self, target: Target) -> Result<(u64, Chain), Error> {
        let index = match target {
            Target::Last => self.index_of_last()?,
            Target::Index(index) => index,
            Target::Time(time) => self.index_at(time).await?,
        };
        let is_offered = |chain: &&Chain| {
            let offered = chain.restorable(&self.survey.contents.snapshots);
            offered.is_some_and(|offered| offered.contains(&index))
        };
        if let Some(chain) = self.chains.iter().find(is_offered) {
            return Ok((index, *chain));
        }
        let before = self.neighbours(index).0.unwrap_or(0);
        let mut flaws = self.survey.flaws.iter();
        let cause = flaws.find(|flaw| *flaw.operations.start() <= index && *flaw.operations.end() > before);
        let why = cause.map(|flaw| flaw.error.to_string());
        Err(self.refusal(&format!("operation {index}"), why, index))
    }

    /// The last operation up to `index` that ends a submission. Each segment does, and so does each snapshot.
    pub(super) async fn round_down(&self, index: u64) -> Result<u64, Error> {
        let is_inside = |head: &&Head| {
            (head.format, head.kind) == (Format::Attributes, Kind::Segment) && index < head.after.index
        };
        let Some(head) = self.survey.head_of(index).filter(is_inside) else {
            return Ok(index);
        };
        let operations = self.operations_of(head).await?;
        let ends = operations.iter().filter(|operation| operation.ends_submission());
        let ends = ends.map(|operation| operation.position.index);
        match ends
            .clone()
            .rfind(|end| *end <= index)
            .unwrap_or(head.before.index)
        {
            0 => {
                let end = ends.min().unwrap_or(head.after.index);
                let why = format!("it is inside the first submission, which ends with operation {end}");
                Err(self.refusal(&format!("operation {index}"), Some(why), end))
            }
            end => Ok(end),
        }
    }

    /// The last operation before this time, in microseconds since 1970; 0 if the archive does not show it.
    pub(super) async fn last_before(&self, time: u64) -> Result<u64, Error> {
        let before = i64::try_from(time).unwrap_or(i64::MAX) - 1;
        Ok(unless_temporary(self.index_at(before).await)?.unwrap_or(0))
    }

    async fn operations_of(&self, head: &Head) -> Result<Vec<Operation>, Error> {
        operations::of_object(self.store, &self.survey.contents, head.first()).await
    }

    /// Fails if a flaw may hide later operations.
    fn index_of_last(&self) -> Result<u64, Error> {
        let last = self.last();
        match self
            .survey
            .flaws
            .iter()
            .find(|flaw| *flaw.operations.end() > last)
        {
            Some(flaw) => Err(self.refusal("the last operation", Some(flaw.error.to_string()), last)),
            None => Ok(last),
        }
    }

    /// The last operation up to this time. The archiver's clock jumps, so the search goes back from the end.
    async fn index_at(&self, time: i64) -> Result<u64, Error> {
        // Gaps of earlier archivers have no time.
        let has_begun = |head: &&Head| {
            moment(Some(head.own_times.0), head.times.earliest) <= time
                && (head.kind, head.times.latest) != (Kind::Gap, 0)
        };
        let end = self.survey.end();
        let manifests = self.survey.snapshots.values().map(|(head, _)| head);
        let mut manifests = manifests.filter(|head| head.after.index > end || head.own_times.1.0 > 0);
        let found = [
            manifests.rfind(has_begun),
            self.survey.heads.iter().rfind(has_begun),
        ];
        let Some(head) = found.into_iter().flatten().max_by_key(|head| head.after.index) else {
            return Err(Error::lasting(format!(
                "{} has no operation of cluster {:016x} from that time or before: 'raftctl archive list --from URL' shows the times",
                self.store.url(),
                self.survey.contents.cluster
            )));
        };
        let (index, moment) = self.last_by(head, time).await?;
        let refusal = |why| Err(self.refusal("that time", Some(why), index));
        if let Some(flaw) = self.survey.flaw_of(index + 1) {
            return refusal(flaw.error.to_string());
        }
        let next = self.chains.iter().find(|chain| chain.last > index);
        match next.filter(|next| next.first > index + 1 && moment < time) {
            Some(next) => refusal(format!(
                "it is in the gap from operation {} to {}",
                index + 1,
                next.first - 1
            )),
            None => Ok(index),
        }
    }

    /// The last operation of an object up to this time, and its [`moment`].
    async fn last_by(&self, head: &Head, time: i64) -> Result<(u64, i64), Error> {
        let whole = (
            head.after.index,
            moment(Some(head.own_times.1), head.times.latest),
        );
        if head.kind != Kind::Segment {
            return Ok(whole);
        }
        let operations = self.operations_of(head).await?;
        let mut moments = operations.iter().map(|operation| {
            (
                operation.position.index,
                moment(operation.own_time(), operation.received),
            )
        });
        Ok(moments.rfind(|(_, moment)| *moment <= time).unwrap_or(whole))
    }

    /// The nearest operations that can be restored: up to this operation, and after it.
    fn neighbours(&self, index: u64) -> (Option<u64>, Option<u64>) {
        let snapshots = &self.survey.contents.snapshots;
        let offered = || self.chains.iter().filter_map(|chain| chain.restorable(snapshots));
        let before = offered().rfind(|range| *range.start() <= index);
        let after = offered().find(|range| *range.start() > index);
        (
            before.map(|range| index.min(*range.end())),
            after.map(|range| *range.start()),
        )
    }

    fn refusal(&self, target: &str, why: Option<String>, index: u64) -> Error {
        let why = why.map_or_else(String::new, |why| format!(": {why}"));
        let instead = match self.neighbours(index) {
            (Some(before), Some(after)) => format!("give --at {before} or --at {after}, or "),
            (Some(only), None) | (None, Some(only)) => format!("give --at {only}, or "),
            (None, None) => String::new(),
        };
        Error::lasting(format!(
            "{} cannot restore {target} of cluster {:016x}{why}; {instead}see 'raftctl archive list --from URL'",
            self.store.url(),
            self.survey.contents.cluster
        ))
    }
}
