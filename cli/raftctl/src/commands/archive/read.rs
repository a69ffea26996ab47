//! `archive read`.

use std::{collections::VecDeque, ops::RangeInclusive};

use bytes::Bytes;
use raftlog_archive::{
    ArchiveStore, contents::ArchiveContents, object::ArchiveObjectHeader, operations,
    schedule_count::PendingScheduleCounter, segment::ArchivedOperation,
};
use raftlog_model::attributes::{OperationFilter, TagSet};
use raftlog_proto::v1::LoggedOperation;
use raftlog_time::UnixMicros;

use super::{args::ArchiveReadArgs, cluster};
use crate::{
    operation::{
        logged_operation::{self, OperationColumns},
        omitted_schedules::{self, OmittedSchedules},
    },
    settings::common::CommandContext,
    terminal::{
        failure::CliError,
        output::{BufferedStdout, OutputFormat, RecordPrinter},
        wildcards,
    },
};

impl ArchiveReadArgs {
    /// Unlike a read of a cluster, it may have any number of subjects and prefixes.
    fn filter(&self) -> Result<Option<OperationFilter>, CliError> {
        let has_subjects = !self.subjects.is_empty() || !self.prefixes.is_empty();
        let subjects = has_subjects.then(|| OperationFilter::of(self.subjects.iter(), self.prefixes.iter()));
        Ok(OperationFilter::tagged(subjects, self.tags.filter()?))
    }

    fn omitted_schedules(&self, format: OutputFormat) -> Result<OmittedSchedules, CliError> {
        if format != OutputFormat::Json || self.tail.is_some() {
            return Ok(OmittedSchedules::default());
        }
        Ok(OmittedSchedules::of_tagged_filter(
            &self.subjects,
            &self.prefixes,
            self.tags.filter()?,
        ))
    }
}

/// Without a filter, all operations match.
fn matches(filter: Option<&OperationFilter>, operation: &LoggedOperation) -> bool {
    let tags = TagSet::new(&operation.tags).unwrap_or_default();
    filter.is_none_or(|filter| filter.matches(operation.subject.as_bytes(), tags.tags()))
}

fn without_holes(operations: Vec<ArchivedOperation>) -> impl Iterator<Item = LoggedOperation> {
    let kept = operations.into_iter().filter(|operation| !operation.is_hole());
    kept.map(LoggedOperation::from)
}

pub(super) fn check_range(arguments: &ArchiveReadArgs) -> Result<(), CliError> {
    match (arguments.first, arguments.last) {
        (Some(first), Some(last)) if first > last => Err(CliError::usage(format!(
            "--first {first} is after --last {last}, and both are indexes: exchange them, or use --tail N for the last N operations"
        ))),
        _ => Ok(()),
    }
}

pub(super) async fn run(
    common: &CommandContext,
    store: &ArchiveStore,
    arguments: &ArchiveReadArgs,
) -> Result<(), CliError> {
    let filter = arguments.filter()?;
    let filter = filter.as_ref();
    let cluster = cluster(store, arguments.cluster).await?;
    let contents = store.contents(cluster).await?;
    let end = match store.end(&contents).await {
        Ok(end) => end.index,
        // Without the end of the archive, the last operations cannot be counted.
        Err(error) if error.is_temporary() || (arguments.tail.is_some() && arguments.last.is_none()) => {
            return Err(error.into());
        }
        // The last object is corrupt. The read fails when it gets there.
        Err(_) => u64::MAX,
    };
    let oldest = contents.log.iter().find(|listed| !listed.is_gap());
    let first = arguments
        .first
        .unwrap_or(oldest.map_or(end.saturating_add(1), |listed| listed.first));
    let last = arguments.last.unwrap_or(end).min(end);
    let searches_tail = match arguments.tail {
        Some(count) if filter.is_none() => {
            has_holes(store, &contents, first_of_tail(&contents, count, last)..=last).await?
        }
        tail => tail.is_some(),
    };
    let first = match arguments.tail {
        // The last matches may be anywhere after the last gap.
        Some(_) if searches_tail => first_of_tail(&contents, u64::MAX, last).max(first),
        Some(count) => first_of_tail(&contents, count, last).max(first),
        None => first,
    };
    if first > last {
        return Err(CliError::failed(format!(
            "{} has no operations in that range: 'raftctl archive list --from URL' shows those that it has",
            store.url()
        )));
    }
    if filter.is_some() && arguments.first.is_none() && first > 1 {
        eprintln!("raftctl: searching from index {first}, as the archive lacks operations before it");
    }
    let mut holes = HoleSpan::default();
    let range = match arguments.tail {
        Some(count) if searches_tail => {
            last_matches(store, &contents, filter, first..=last, count, &mut holes).await?
        }
        _ => Some(first..=last),
    };
    let columns = if filter.is_some() {
        OperationColumns::WithSubjects
    } else {
        OperationColumns::Usual
    };
    let mut output = BufferedStdout::stdout();
    let mut records = RecordPrinter::new(common.output);
    let mut has_match = false;
    let omitted = arguments.omitted_schedules(common.output)?;
    let mut pending = PendingScheduleCounter::due_through(UnixMicros(u64::MAX));
    // Only the end shows whether omitted schedules are pending, and the last line has to say so.
    let mut held_back = None;
    let mut print = |_: &ArchiveObjectHeader, operations: Vec<ArchivedOperation>| {
        holes.extend(&operations);
        for operation in without_holes(operations) {
            if omitted.covers(&operation.subject) {
                // A setting with other tags ends the schedule that counts.
                let data = if omitted.has_tags(&operation.tags) {
                    &operation.data
                } else {
                    &Bytes::new()
                };
                pending.add(&operation.subject, UnixMicros(0), data);
            }
            if matches(filter, &operation) {
                has_match = true;
                if let Some(previous) = held_back.replace(operation) {
                    logged_operation::print_with(columns, &previous, None, &mut output, &mut records)?;
                }
            }
        }
        output.flush()
    };
    let read = match range {
        Some(range) => operations::read(store, &contents, range, None, &mut print)
            .await
            .map(drop),
        None => Ok(()),
    };
    match (held_back, pending.count().count) {
        (Some(last), 0) => logged_operation::print_with(columns, &last, None, &mut output, &mut records)?,
        (Some(last), _) => {
            logged_operation::print_omitting_schedules(
                &omitted.prefixes,
                &last,
                None,
                &mut output,
                &mut records,
            )?;
        }
        (None, 0) => {}
        (None, _) => omitted_schedules::warn(&omitted.prefixes),
    }
    output.flush()?;
    read?;
    if let HoleSpan(Some((first, last))) = holes {
        eprintln!(
            "raftctl: the archive lacks operations between {first} and {last}, which had expired before they were archived"
        );
    }
    if !has_match {
        wildcards::warn(arguments.subjects.iter().chain(&arguments.prefixes));
    }
    Ok(())
}

/// The first and the last index of the holes that a read has met.
#[derive(Default)]
struct HoleSpan(Option<(u64, u64)>);

impl HoleSpan {
    fn extend(&mut self, operations: &[ArchivedOperation]) {
        for hole in operations.iter().filter(|it| it.is_hole()) {
            let (_, last) = self.0.get_or_insert((hole.first_index(), 0));
            *last = hole.position.index.max(*last);
        }
    }
}

/// Whether a segment with any of these operations has holes. The read itself reports an object that is corrupt.
async fn has_holes(
    store: &ArchiveStore,
    contents: &ArchiveContents,
    range: RangeInclusive<u64>,
) -> Result<bool, CliError> {
    for &listed in contents.covering(&range) {
        match store.read_head(contents.cluster, listed).await {
            Ok(head) if head.has_holes => return Ok(true),
            Err(error) if error.is_temporary() => return Err(error.into()),
            _ => {}
        }
    }
    Ok(false)
}

/// The part of `range` that has its last `count` matches; `None` if nothing matches.
async fn last_matches(
    store: &ArchiveStore,
    contents: &ArchiveContents,
    filter: Option<&OperationFilter>,
    range: RangeInclusive<u64>,
    count: u64,
    holes: &mut HoleSpan,
) -> Result<Option<RangeInclusive<u64>>, CliError> {
    let mut indexes = VecDeque::<u64>::new();
    let mut note = |_: &ArchiveObjectHeader, operations: Vec<ArchivedOperation>| -> Result<(), CliError> {
        holes.extend(&operations);
        for operation in without_holes(operations).filter(|it| matches(filter, it)) {
            if indexes.len() as u64 == count {
                indexes.pop_front();
            }
            indexes.push_back(operation.index);
        }
        Ok(())
    };
    operations::read(store, contents, range, None, &mut note).await?;
    Ok(indexes
        .front()
        .zip(indexes.back())
        .map(|(&first, &last)| first..=last))
}

/// The first of the `count` operations that end with `last`, or else the first after a gap among them.
fn first_of_tail(contents: &ArchiveContents, count: u64, last: u64) -> u64 {
    let first = last.saturating_sub(count) + 1;
    let objects = contents.covering(&(first..=last)).iter();
    let oldest = objects.rev().take_while(|listed| !listed.is_gap()).last();
    oldest.map_or(last.saturating_add(1), |listed| listed.first.max(first))
}

#[cfg(test)]
mod tests {
    use raftlog_archive::{
        contents::ListedArchiveLogObject,
        names::ArchiveLogObjectName,
        object::{ArchiveObjectFormat, HEAD_BYTES},
    };

    use super::*;

    #[test]
    fn tail_begins_after_the_last_gap() {
        let log = [(1, 500), (11, HEAD_BYTES as u64), (21, 500), (31, 500)];
        let contents = ArchiveContents {
            log: log
                .map(|(first, bytes)| {
                    ListedArchiveLogObject::whole(
                        ArchiveLogObjectName {
                            format: ArchiveObjectFormat::Plain,
                            first,
                        },
                        bytes,
                    )
                })
                .into(),
            ..ArchiveContents::default()
        };
        for (count, last, first) in [
            (3, 40, 38),
            (15, 40, 26),
            (99, 40, 21),
            (3, 10, 8),
            (99, 10, 1),
            (3, 15, 16),
        ] {
            assert_eq!(
                first_of_tail(&contents, count, last),
                first,
                "{count} up to {last}"
            );
        }
    }
}
