//! Counts the operations that an erasure would erase, and those of them that each consumer has not finished.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::hash::BuildHasher as _;
use std::num::NonZeroU32;
use std::time::Duration;

use raftlog_client::{Client, Error, OperationLog, Options, Selection};
use raftlog_consumer_model::grouping::group_of;
use raftlog_consumer_model::settings::ValidatedConsumerSettings;
use raftlog_model::attributes::{TagFilter, TagSet};
use raftlog_model::ids::OperationIndex;
use raftlog_proto::FILTERS_MAX;
use raftlog_proto::v1::{Consumer, ConsumerOrder, EraseResponse, ListQueuesRequest, LoggedOperation};
use raftlog_replicate_log::erasure::{ErasureMask, ErasureSelection};
use raftlog_replicate_log::schedule::{
    SCHEDULE_PREFIX, SCHEDULED_FOR_HEADER, ScheduleRecord, owning_subject,
};
use raftlog_replicate_log::selection::OperationSelection;
use serde::Serialize;

use crate::{
    cluster::{groups, replicators},
    operation::attributes,
    settings::common::CommandContext,
    terminal::{failure::CliError, output::progress_bar, text::count},
};

/// No more subjects are counted, since each takes memory.
const SUBJECTS_MAX: u64 = 1_000_000;

/// Whether the log may have schedules. Only then are they read, because a read by prefix cannot use the Bloom filters of subjects.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum SchedulesInLog {
    Absent,
    Possible,
}

impl SchedulesInLog {
    pub(super) fn of(range: &EraseResponse) -> Self {
        if range.has_schedules {
            Self::Possible
        } else {
            Self::Absent
        }
    }
}

#[derive(Default, Serialize)]
pub(super) struct ErasureMatches {
    /// The number of selected operations that still have their data.
    operations: u64,
    /// The number of their subjects, up to [`SUBJECTS_MAX`].
    subjects: u64,
    pub(super) last_index: u64,
    #[serde(skip)]
    last_time_micros: u64,
    already_erased: u64,
    /// For each consumer that would lose any, the number of those that it has not finished.
    unfinished: BTreeMap<String, u64>,
    /// The consumers whose number may be too high, because they have backlogs of groups.
    #[serde(skip)]
    estimated: BTreeSet<String>,
    /// The operations include a setting or an event of a series.
    #[serde(skip)]
    pub(super) has_series: bool,
}

impl ErasureMatches {
    /// Reads the selected operations, and counts those that pass the filter. An erasure from index 0 is known to have none.
    pub(super) async fn count(
        common: &CommandContext,
        client: &Client,
        erasure: &ErasureSelection,
        schedules: SchedulesInLog,
        timeout: Duration,
        filter: impl Fn(&LoggedOperation) -> bool,
    ) -> Result<Self, CliError> {
        if erasure.from == 0 {
            return Ok(Self::default());
        }
        check_permission(common)?;
        let mut counter = ErasureMatchCounter::default();
        for consumer in client.list_consumers().await? {
            let backlog = ConsumerBacklog::of(client, consumer).await?;
            if !backlog.oldest_of_group.is_empty() {
                counter.matches.estimated.insert(backlog.consumer.clone());
            }
            counter.backlogs.push(backlog);
        }
        visit(common, erasure, schedules, timeout, |operation| {
            if filter(operation) {
                counter.add(operation);
            }
        })
        .await?;
        Ok(counter.matches)
    }
}

/// A rejected call would be a line in the audit log.
fn check_permission(common: &CommandContext) -> Result<(), CliError> {
    if common.lacks_read {
        return Err(CliError::failed(
            "counting needs the permission read: give the credentials of a client that has it",
        ));
    }
    Ok(())
}

/// Shows each selected operation to the visitor, in no certain order. Returns the index from which on the members had them.
pub(super) async fn visit(
    common: &CommandContext,
    erasure: &ErasureSelection,
    schedules: SchedulesInLog,
    timeout: Duration,
    mut visitor: impl FnMut(&LoggedOperation),
) -> Result<u64, CliError> {
    check_permission(common)?;
    let replicators = replicators::find_any(common, timeout).await?;
    let log = common.log_of(
        replicators,
        Options {
            timeout,
            ..Options::default()
        },
    )?;
    let mut visited = ErasureMask::default();
    let mut first = erasure.from;
    for mut part in parts(erasure, schedules) {
        part.from = part.from.max(first);
        while let Err(error) = Box::pin(visit_part(&log, &part, schedules, &visited, &mut visitor)).await {
            match error {
                Error::NoLongerHeld { first_index, .. } if first_index > part.from => first = first_index,
                error => return Err(error.into()),
            }
            eprintln!("raftctl: counting from index {first}, where the history of the members begins");
            part.from = first;
        }
        visited.add(&part);
    }
    Ok(first)
}

async fn visit_part(
    log: &OperationLog,
    part: &ErasureSelection,
    schedules: SchedulesInLog,
    visited: &ErasureMask,
    visitor: &mut impl FnMut(&LoggedOperation),
) -> Result<(), Error> {
    if part.range().is_empty() {
        return Ok(());
    }
    for selection in selections(part, schedules) {
        let exclusion = progress_bar("counting {exclusion:40} index {pos} of {len}", part.through);
        let mut read = log.read_selected(selection);
        while let Some(batch) = read.next().await? {
            for operation in &batch.operations {
                let index = OperationIndex(operation.index);
                let tags = tags_of(operation);
                if part.selects(index, &operation.subject, tags.tags())
                    && !visited.selects(index, &operation.subject, tags.tags())
                {
                    visitor(operation);
                }
            }
            exclusion.set_position(read.searched_through().unwrap_or(0));
        }
        exclusion.finish_and_clear();
    }
    Ok(())
}

/// The reads that together return at least the operations of a part, each once.
fn selections(part: &ErasureSelection, schedules: SchedulesInLog) -> Vec<Selection> {
    let range = Selection::new()
        .from_index(part.from)
        .to_index(part.through)
        .skip_expired(true);
    let events = part.subjects.iter().fold(range.clone(), Selection::subject);
    let events = part.prefixes.iter().fold(events, Selection::prefix);
    let alternatives = part.tags.iter().flat_map(TagFilter::alternatives);
    let events = alternatives.fold(events, |events, tags| events.tags(tags.iter()));
    let with_schedules = |selection| part.schedule_prefixes().fold(selection, Selection::prefix);
    if schedules == SchedulesInLog::Absent || part.schedule_prefixes().next().is_none() {
        vec![events]
    } else if part.tags.is_some() {
        // No read matches a setting by its tags.
        vec![events, with_schedules(range)]
    } else {
        vec![with_schedules(events)]
    }
}

/// A replicator sends only valid tags.
fn tags_of(operation: &LoggedOperation) -> TagSet {
    TagSet::new(&operation.tags).unwrap_or_default()
}

/// Splits an erasure into parts that stay within the limits of a read.
fn parts(erasure: &ErasureSelection, schedules: SchedulesInLog) -> Vec<ErasureSelection> {
    let entries_max = match schedules {
        SchedulesInLog::Absent => FILTERS_MAX,
        // Each entry needs a second one for its schedules.
        SchedulesInLog::Possible => FILTERS_MAX / 2,
    };
    if erasure.has_only_tags() {
        return vec![erasure.clone()];
    }
    let empty = ErasureSelection {
        tags: erasure.tags.clone(),
        from: erasure.from,
        through: erasure.through,
        ..ErasureSelection::default()
    };
    let mut parts = Vec::new();
    for subjects in Vec::from_iter(erasure.subjects.clone()).chunks(entries_max) {
        parts.push(ErasureSelection {
            subjects: subjects.iter().cloned().collect(),
            ..empty.clone()
        });
    }
    for prefixes in Vec::from_iter(erasure.prefixes.clone()).chunks(entries_max) {
        parts.push(ErasureSelection {
            prefixes: prefixes.iter().cloned().collect(),
            ..empty.clone()
        });
    }
    for &index in erasure
        .indexes
        .range(..=erasure.through)
        .filter(|index| **index >= erasure.from)
    {
        parts.push(ErasureSelection {
            indexes: [index].into(),
            from: index,
            through: index,
            ..ErasureSelection::default()
        });
    }
    parts
}

#[derive(Default)]
struct ErasureMatchCounter {
    matches: ErasureMatches,
    backlogs: Vec<ConsumerBacklog>,
    subject_hashes: HashSet<u64>,
}

impl ErasureMatchCounter {
    fn add(&mut self, operation: &LoggedOperation) {
        let matches = &mut self.matches;
        if operation.erased {
            matches.already_erased += 1;
            return;
        }
        matches.operations += 1;
        matches.has_series = matches.has_series || is_of_series(operation);
        matches.last_index = matches.last_index.max(operation.index);
        matches.last_time_micros = matches.last_time_micros.max(operation.time_micros);
        if !operation.subject.is_empty() && matches.subjects < SUBJECTS_MAX {
            let hash = self
                .subject_hashes
                .hasher()
                .hash_one(owning_subject(&operation.subject));
            matches.subjects += u64::from(self.subject_hashes.insert(hash));
        }
        for backlog in self.backlogs.iter().filter(|backlog| backlog.has(operation)) {
            *matches.unfinished.entry(backlog.consumer.clone()).or_default() += 1;
        }
    }
}

fn is_of_series(operation: &LoggedOperation) -> bool {
    if !operation.subject.starts_with(SCHEDULE_PREFIX) {
        return operation.headers.contains_key(SCHEDULED_FOR_HEADER);
    }
    let record = ScheduleRecord::decode(&operation.data);
    matches!(record, Some(ScheduleRecord::Setting(setting)) if setting.series.is_some())
}

/// The operations that a consumer has not finished, whether they are pending or scheduled.
struct ConsumerBacklog {
    consumer: String,
    selection: OperationSelection,
    /// The first unfinished index of the subjects in open queues, and that of all others.
    next_of: BTreeMap<String, u64>,
    next: u64,
    /// The position may have passed unfinished operations of these groups. The leader names only the oldest, so all later ones count.
    oldest_of_group: BTreeMap<String, u64>,
    group_depth: Option<NonZeroU32>,
}

impl ConsumerBacklog {
    async fn of(client: &Client, consumer: Consumer) -> Result<Self, CliError> {
        let settings = consumer.settings.unwrap_or_default();
        let checked = ValidatedConsumerSettings::new(String::new()).with(&settings);
        let selection = checked
            .map_err(|why| {
                CliError::failed(format!(
                    "consumer {} has unknown settings ({why}): use a newer raftctl",
                    consumer.name
                ))
            })?
            .selection();
        let status = consumer.status.unwrap_or_default();
        let mut oldest_of_group = BTreeMap::new();
        if status.backlogged_groups > 0 {
            let listed = groups::list(client, &consumer.name, 0, usize::MAX).await?;
            oldest_of_group.extend(
                listed
                    .groups
                    .into_iter()
                    .map(|group| (group.name, group.oldest_pending_index)),
            );
        }
        let mut next = status.position + 1;
        let mut next_of = BTreeMap::new();
        let mut request = ListQueuesRequest {
            name: consumer.name.clone(),
            ..ListQueuesRequest::default()
        };
        loop {
            let page = client.list_queues(request.clone()).await?;
            let last = page.queues.last().map(|queue| queue.index);
            next_of.extend(page.queues.into_iter().map(|queue| (queue.subject, queue.index)));
            match last.filter(|_| page.more) {
                Some(last) => request.after_index = last,
                None => break,
            }
        }
        if settings.order() == ConsumerOrder::Log {
            next = next_of.pop_first().map_or(next, |(_, index)| index);
        }
        Ok(Self {
            consumer: consumer.name,
            selection,
            next_of,
            next,
            oldest_of_group,
            group_depth: NonZeroU32::new(settings.group_depth()),
        })
    }

    fn has(&self, operation: &LoggedOperation) -> bool {
        let of_group = || {
            self.oldest_of_group
                .get(group_of(&operation.subject, self.group_depth?))
        };
        let next = self
            .next_of
            .get(&operation.subject)
            .or_else(of_group)
            .unwrap_or(&self.next);
        operation.index >= *next && self.selection.matches_logged(operation)
    }
}

/// The lines before the confirmation prompt.
pub(super) fn describe(matches: Option<&ErasureMatches>, erasure: &ErasureSelection) -> String {
    let Some(matches) = matches else {
        return format!(
            "The selection may match operations from {} to {}.",
            erasure.from, erasure.through
        );
    };
    match (matches.operations, matches.already_erased) {
        (0, 0) => return "The selection matches nothing: 0 operations.".to_owned(),
        (0, tombstones) => {
            return format!(
                "The selection matches only {} whose data are erased already.",
                count(tombstones, "operation")
            );
        }
        _ => {}
    }
    let more = if matches.subjects == SUBJECTS_MAX {
        " or more"
    } else {
        ""
    };
    let time = attributes::time(matches.last_time_micros).map(|time| format!(", the newest from {time}"));
    let mut lines = vec![format!(
        "The selection matches {} of {}{more}{}.",
        count(matches.operations, "operation"),
        count(matches.subjects, "subject"),
        time.unwrap_or_default()
    )];
    for (consumer, unfinished) in &matches.unfinished {
        let bound = if matches.estimated.contains(consumer) {
            "up to "
        } else {
            ""
        };
        lines.push(format!(
            "Consumer {consumer} has not finished {bound}{unfinished} of them, and will skip those."
        ));
    }
    lines.join("\n")
}
