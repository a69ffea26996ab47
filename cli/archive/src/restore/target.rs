//! Finds the operation up to which a cluster is restored, or explains why there is none.

use crate::{
    error::Error,
    inventory::{Chain, chains_of},
    object::{Head, Kind},
    operations,
    store::Store,
    survey::Survey,
};

/// The operation up to which a cluster is restored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Target {
    /// The last operation in the archive.
    Last,
    /// The operation with this index.
    Index(u64),
    /// The last operation that the archiver had received at this time, in milliseconds since 1970.
    Time(i64),
}

/// The operations that a cluster can be restored to.
pub(super) struct Choice<'a> {
    store: &'a Store,
    cluster: u64,
    survey: &'a Survey,
    chains: Vec<Chain>,
}

impl<'a> Choice<'a> {
    pub(super) fn new(store: &'a Store, cluster: u64, survey: &'a Survey) -> Self {
        Self {
            store,
            cluster,
            survey,
            chains: chains_of(survey),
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

    /// The last operation that was received at or before this time. Clocks jump, so the search goes back from the end.
    async fn index_at(&self, time: i64) -> Result<u64, Error> {
        let end = self.survey.end();
        let manifests = self.survey.snapshots.values().map(|(head, _)| head);
        let mut heads = self
            .survey
            .heads
            .iter()
            .chain(manifests.filter(|head| head.after.index > end));
        // Gaps of earlier archivers have no time.
        let has_begun =
            |head: &&Head| head.times.earliest <= time && (head.kind, head.times.latest) != (Kind::Gap, 0);
        let Some(head) = heads.rfind(has_begun) else {
            return Err(Error::lasting(format!(
                "{} has no operation of cluster {:016x} from that time or before: 'raftctl archive list' shows the times",
                self.store.url(),
                self.cluster
            )));
        };
        let (index, received) = self.last_by(head, time).await?;
        let refusal = |why| Err(self.refusal("that time", Some(why), index));
        if let Some(flaw) = self.survey.flaw_of(index + 1) {
            return refusal(flaw.error.to_string());
        }
        let next = self.chains.iter().find(|chain| chain.last > index);
        match next.filter(|next| next.first > index + 1 && received < time) {
            Some(next) => refusal(format!(
                "it is in the gap from operation {} to {}",
                index + 1,
                next.first - 1
            )),
            None => Ok(index),
        }
    }

    /// The last operation of an object that was received by this time, and its own time.
    async fn last_by(&self, head: &Head, time: i64) -> Result<(u64, i64), Error> {
        let whole = (head.after.index, head.times.latest);
        if head.kind != Kind::Segment {
            return Ok(whole);
        }
        let read = self.store.read_segment(self.cluster, head.first()).await;
        let (_, operations) = read.map_err(|error| error.advising(operations::REMEDY))?;
        let last = operations.iter().rfind(|operation| operation.received <= time);
        Ok(last.map_or(whole, |last| (last.place.index, last.received)))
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
            "{} cannot restore {target} of cluster {:016x}{why}; {instead}see 'raftctl archive list'",
            self.store.url(),
            self.cluster
        ))
    }
}
