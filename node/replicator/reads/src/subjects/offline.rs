//! Finds a pending schedule in the directory of a replicator that does not run. It uses the files of the index where they fit the log,
//! and reads the log elsewhere. It writes nothing, so it also works on a full disk.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::path::Path;

use raftlog_history::{OfflineReplicatorLog, OfflineReplicatorLogError};
use raftlog_model::ids::OperationIndex;
use raftlog_replicate_log::schedule::{ScheduleKey, ScheduleSetting};

use super::cutoffs::cutoff_of;
use super::files::{self, SubjectIndexFile};
use super::format::IndexFileReadError;
use super::schedule_keys::{IndexedScheduleSetting, PendingScheduleCandidate, SETTING_TAG};

/// The settings of a file are compared with its other operations in pages of this many.
const SETTINGS_PER_PAGE: usize = 1 << 16;

/// The latest setting of each subject, unless a later operation of that subject was found.
type UnsupersededSettings = BTreeMap<Box<[u8]>, OperationIndex>;

/// The setting of the oldest pending schedule in the log of `directory`. Damaged chunks are passed over.
pub fn oldest_pending_schedule(
    log: &mut OfflineReplicatorLog<'_>,
    directory: &Path,
) -> Result<Option<OperationIndex>, OfflineReplicatorLogError> {
    let files = files_of(log, directory)?;
    let mut settings = UnsupersededSettings::new();
    let mut next = log.base() + 1;
    for file in &files {
        let coverage = file.reader.coverage();
        // A file that was to be replaced by a merge.
        if coverage.first.max(log.base() + 1) < next || coverage.last.index < next {
            continue;
        }
        read_settings(log, next, coverage.first - 1, &mut settings)?;
        next = next.max(coverage.first);
        // The operations of a damaged file are read with the next gap.
        if let Ok(after) = settings_after(file, &settings) {
            settings = after;
            next = coverage.last.index + 1;
        }
    }
    read_settings(log, next, log.commit(), &mut settings)?;
    let mut oldest_first: Vec<_> = settings
        .iter()
        .map(|(subject, index)| (*index, subject))
        .collect();
    oldest_first.sort_unstable();
    for (index, subject) in oldest_first {
        // Only the log knows whether a setting was erased.
        let found = log.read_intact(index, index)?;
        let is_kept = index > cutoff_of(log.cutoffs(), subject);
        if is_kept && found.first().and_then(ScheduleSetting::of).is_some() {
            return Ok(Some(index));
        }
    }
    Ok(None)
}

/// The files that describe this log, the oldest first.
fn files_of(
    log: &mut OfflineReplicatorLog<'_>,
    directory: &Path,
) -> Result<Vec<SubjectIndexFile>, OfflineReplicatorLogError> {
    let paths = files::list_all(directory).unwrap_or_default();
    let complete = paths.iter().filter(|path| !files::is_incomplete(path));
    let mut files = Vec::new();
    for file in complete.filter_map(|path| SubjectIndexFile::open(path).ok()) {
        let last = file.reader.coverage().last;
        let in_log = log.read_intact(last.index, last.index)?;
        // An operation inside a hole has no hashes to compare.
        if in_log
            .first()
            .is_some_and(|it| it.position() == last || it.index > last.index)
        {
            files.push(file);
        }
    }
    files.sort_by_key(|file| file.reader.coverage().first);
    Ok(files)
}

/// Applies the operations from `first` to `last`.
fn read_settings(
    log: &mut OfflineReplicatorLog<'_>,
    first: OperationIndex,
    last: OperationIndex,
    settings: &mut UnsupersededSettings,
) -> Result<(), OfflineReplicatorLogError> {
    let mut next = first;
    while next <= last {
        let operations = log.read_intact(next, last)?;
        for operation in &operations {
            if ScheduleSetting::of(operation).is_some() {
                settings.insert(operation.subject().as_bytes().into(), operation.index);
            } else {
                settings.remove(operation.subject().as_bytes());
            }
        }
        let passed = operations.last().map(|operation| operation.index);
        next = passed.or_else(|| log.end_of_chunk(next)).unwrap_or(last) + 1;
    }
    Ok(())
}

/// The settings that remain after the operations of a file.
fn settings_after(
    file: &SubjectIndexFile,
    before: &UnsupersededSettings,
) -> Result<UnsupersededSettings, IndexFileReadError> {
    let mut after = unsuperseded(file, before)?;
    let mut start: Option<Box<[u8]>> = Some(SETTING_TAG.into());
    while let Some(from) = start.take() {
        let mut page = UnsupersededSettings::new();
        file.reader.visit_keys(&from, &mut |encoded: &[u8]| {
            if page.len() == SETTINGS_PER_PAGE {
                start = Some(encoded.into());
                return ControlFlow::Break(());
            }
            if let Some(setting) = IndexedScheduleSetting::decode(encoded) {
                let latest = page.entry(setting.subject.into()).or_default();
                *latest = setting.key.index.max(*latest);
            }
            ControlFlow::Continue(())
        })?;
        after.extend(unsuperseded(file, &page)?);
    }
    Ok(after)
}

/// The settings whose subjects have no later operation in a file.
fn unsuperseded(
    file: &SubjectIndexFile,
    settings: &UnsupersededSettings,
) -> Result<UnsupersededSettings, IndexFileReadError> {
    let candidates = settings.iter().map(|(subject, &index)| {
        PendingScheduleCandidate::of(IndexedScheduleSetting {
            key: ScheduleKey {
                index,
                ..ScheduleKey::default()
            },
            weight: 0,
            subject,
        })
    });
    let mut candidates: Vec<_> = candidates.collect();
    file.reader.mark_superseded(&mut candidates)?;
    let remaining = candidates
        .into_iter()
        .filter(|candidate| !candidate.is_superseded);
    Ok(remaining
        .map(|candidate| (candidate.subject, candidate.key.index))
        .collect())
}
