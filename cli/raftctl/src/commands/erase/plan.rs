//! Plans the erasures of a command. `--before` alone misses imported operations, whose time in the log is that of the import.

use std::collections::BTreeSet;

use raftlog_client::Client;
use raftlog_proto::ERASURE_ENTRIES_MAX;
use raftlog_proto::v1::{EraseRequest, LoggedOperation};
use raftlog_replicate_log::erasure::ErasureSelection;
use raftlog_replicate_log::schedule::due_time_of;
use raftlog_time::UnixMicros;

use super::EraseArgs;
use super::matches::{self, SchedulesInLog};
use crate::{
    cluster::archives::print_warning,
    operation::original_time,
    settings::common::CommandContext,
    terminal::{failure::CliError, text::count},
};

/// A run erases at most this many operations by index, which takes a tenth of the erasures that may be pending.
const INDEXES_MAX: usize = 1_000_000;

/// The selected operations that are old enough only by their original time.
#[derive(Default)]
pub(super) struct ErasableImportedOperations {
    operations: u64,
    /// An erasure of a range may end at this old import, because no selected operation before it has to stay. 0 if there is none.
    through: u64,
    /// The later ones, which are among operations that have to stay.
    indexes: BTreeSet<u64>,
    /// There are more of those than one run erases.
    has_more: bool,
    /// The time limit passed before all operations were counted.
    has_timed_out: bool,
}

impl ErasableImportedOperations {
    /// Reads the selected operations after the end of `erasure`. Without `--original-time`, it only counts.
    async fn find(
        common: &CommandContext,
        client: &Client,
        arguments: &EraseArgs,
        erasure: &ErasureSelection,
    ) -> Result<Self, CliError> {
        let mut found = Self::default();
        let mut request = EraseRequest {
            dry_run: true,
            ..arguments.request()
        };
        let Some(before) = request.before_micros.take() else {
            return Ok(found);
        };
        let whole = client.erase(request).await?;
        if whole.first_index == 0 || whole.through <= erasure.through {
            return Ok(found);
        }
        let mut later = ErasureSelection {
            from: whole.first_index.max(erasure.through + 1),
            through: whole.through,
            ..erasure.clone()
        };
        let is_old = |operation: &LoggedOperation| {
            original_time::micros(&operation.headers).is_some_and(|time| time < before)
        };
        let mut first_kept = u64::MAX;
        let mut last_old = 0;
        let schedules = SchedulesInLog::of(&whole);
        let counting = matches::visit(common, &later, schedules, arguments.call_timeout(), |operation| {
            if is_old(operation) {
                found.operations += 1;
                last_old = last_old.max(operation.index);
            } else if !operation.erased {
                first_kept = first_kept.min(operation.index);
            }
        });
        if !arguments.original_time {
            // A warning must not keep a daily job from erasing.
            let counted = tokio::time::timeout(arguments.call_timeout(), counting).await;
            found.has_timed_out = counted.ok().transpose()?.is_none();
            return Ok(found);
        }
        if whole.covers_expired {
            print_warning(
                "the original-time of expired operations is not checked, so the archive may keep old imports: find them with 'raftctl archive read --from URL', and erase them by index",
            );
        }
        if counting.await? > later.from || whole.covers_expired || whole.has_schedules {
            // The archive may have operations that the members lack, and that have to stay. So do schedules that are not due.
            first_kept = 0;
        }
        if found.operations > 0 {
            // Operations are not visited in the order of the log, so only now is the first that has to stay known.
            later.through = last_old;
            matches::visit(common, &later, schedules, arguments.call_timeout(), |operation| {
                if is_old(operation) {
                    found.select(operation.index, first_kept);
                }
            })
            .await?;
        }
        Ok(found)
    }

    fn select(&mut self, index: u64, first_kept: u64) {
        if index < first_kept {
            self.through = self.through.max(index);
        } else if self.indexes.len() < INDEXES_MAX {
            self.indexes.insert(index);
        } else {
            self.has_more = true;
        }
    }
}

/// The operations that a command erases: a range of its selection, and single imported operations after that.
pub(super) struct ErasurePlan {
    /// The selection, from the first to the last operation that is erased. It begins at index 0 if nothing matches.
    pub(super) span: ErasureSelection,
    /// The number of operations that are old enough only by their original time; `None` if they could not be read.
    pub(super) old_imports: Option<u64>,
    range: Option<EraseRequest>,
    imports: ErasableImportedOperations,
}

impl ErasurePlan {
    /// Extends the range that the cluster has found by the old imports, or warns that they stay.
    pub(super) async fn new(
        common: &CommandContext,
        client: &Client,
        arguments: &EraseArgs,
        mut span: ErasureSelection,
    ) -> Result<Self, CliError> {
        let imports = match Box::pin(ErasableImportedOperations::find(common, client, arguments, &span)).await
        {
            Err(CliError::Exit { message, .. }) if !arguments.original_time => {
                print_warning(&format!(
                    "cannot check whether --before leaves imported operations with an earlier original-time: {message}"
                ));
                None
            }
            found => Some(found?),
        };
        let old_imports = imports
            .as_ref()
            .filter(|imports| !imports.has_timed_out)
            .map(|imports| imports.operations);
        let imports = imports.unwrap_or_default();
        if imports.operations > 0 && !arguments.original_time {
            print_warning(&format!(
                "--before goes by the time in this log, so it leaves {} whose original-time is earlier: add --original-time to erase those too",
                count(imports.operations, "imported operation")
            ));
        }
        if imports.has_timed_out {
            print_warning(
                "not all newer operations were checked for an earlier original-time: if any were imported, add --original-time",
            );
        }
        let mut range = arguments.request();
        range.through = span.through.max(imports.through);
        range.indexes.retain(|index| *index <= range.through);
        if imports.through > 0 {
            // With any time, the cluster begins after the previous erasure of this selection.
            range.before_micros = Some(u64::MAX);
        }
        let last = imports.indexes.last().copied().unwrap_or(range.through);
        let range = (span.from > 0 || imports.through > 0).then_some(range);
        if span.from == 0 && last > span.through {
            span.from = span.through + 1;
        }
        span.through = last;
        Ok(Self {
            span,
            old_imports,
            range,
            imports,
        })
    }

    /// Whether it erases this operation, if `span` selects it.
    pub(super) fn erases(&self, operation: &LoggedOperation) -> bool {
        let due = due_time_of(
            &operation.subject,
            UnixMicros(operation.time_micros),
            &operation.data,
        );
        let is_in_range = self.range.as_ref().is_some_and(|range| {
            let is_spared = due
                .zip(range.before_micros)
                .is_some_and(|(due, before)| due.0 >= before);
            operation.index <= range.through && !is_spared
        });
        is_in_range || self.imports.indexes.contains(&operation.index)
    }

    /// Appends the erasures, and returns the index of the last.
    pub(super) async fn commit(&self, client: &Client) -> Result<u64, CliError> {
        const REPEAT: &str = "a part of the operations is erased: run the command again for the rest";
        let indexes: Vec<u64> = self.imports.indexes.iter().copied().collect();
        let by_index = indexes.chunks(ERASURE_ENTRIES_MAX).map(|indexes| EraseRequest {
            indexes: indexes.to_vec(),
            through: self.span.through,
            ..EraseRequest::default()
        });
        let mut last = 0;
        for request in self.range.clone().into_iter().chain(by_index) {
            last = match client.erase(request).await {
                Err(error) if last > 0 => return Err(CliError::failed(error).with_note(REPEAT)),
                response => response?.index,
            };
        }
        if self.imports.has_more {
            return Err(CliError::failed(format!(
                "one run erases at most {INDEXES_MAX} single operations, so only {REPEAT}"
            )));
        }
        Ok(last)
    }
}
