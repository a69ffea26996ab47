//! Plans the erasures of a command. Imported operations have the time of the import, so `--before` has to search for them. The leader
//! can do that too, but only within the deadline of one call, and without a count or a range.

use std::collections::BTreeSet;

use raftlog_client::Client;
use raftlog_proto::ERASURE_ENTRIES_MAX;
use raftlog_proto::v1::{EraseRequest, EraseResponse, LoggedOperation};
use raftlog_replicate_log::erasure::ErasureSelection;
use raftlog_replicate_log::schedule::due_time_of;
use raftlog_time::UnixMicros;

use super::EraseArgs;
use super::matches::{self, SchedulesInLog};
use crate::{
    cluster::archives::print_warning, operation::original_time, settings::common::CommandContext,
    terminal::failure::CliError,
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
}

impl ErasableImportedOperations {
    /// Reads the selected operations after the end of `erasure`. `whole` is the range of the selection without the time `before`.
    async fn find(
        common: &CommandContext,
        arguments: &EraseArgs,
        erasure: &ErasureSelection,
        whole: &EraseResponse,
        before: u64,
    ) -> Result<Self, CliError> {
        let mut found = Self::default();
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
        let schedules = SchedulesInLog::of(whole);
        let counting = matches::visit(common, &later, schedules, arguments.call_timeout(), |operation| {
            if is_old(operation) {
                found.operations += 1;
                last_old = last_old.max(operation.index);
            } else if !operation.erased {
                first_kept = first_kept.min(operation.index);
            }
        });
        if whole.covers_expired {
            print_warning(
                "the original-time of expired operations is not checked, so the archive keeps such imports until their time in this log is old enough",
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
    /// The first of the cancelled or replaced settings that the leader erases with the range.
    withdrawn_settings: BTreeSet<u64>,
}

impl ErasurePlan {
    /// Extends `span`, which the cluster has `found`, by the old imports.
    pub(super) async fn new(
        common: &CommandContext,
        client: &Client,
        arguments: &EraseArgs,
        mut span: ErasureSelection,
        found: &EraseResponse,
    ) -> Result<Self, CliError> {
        let mut range = EraseRequest {
            through: span.through,
            ignore_original_time: true,
            ..arguments.request()
        };
        let mut imports = ErasableImportedOperations::default();
        let mut old_imports = Some(0);
        if let Some(before) = range.before_micros.filter(|_| !arguments.ignore_original_time) {
            let whole = EraseRequest {
                dry_run: true,
                before_micros: None,
                ..arguments.request()
            };
            let whole = client.erase(whole).await?;
            match Box::pin(ErasableImportedOperations::find(
                common, arguments, &span, &whole, before,
            ))
            .await
            {
                Ok(searched) => {
                    imports = searched;
                    old_imports = Some(imports.operations);
                }
                Err(CliError::Exit { message, .. }) if !arguments.dry_run => {
                    print_warning(&format!(
                        "the leader has to search for imported operations: {message}"
                    ));
                    old_imports = None;
                    range.ignore_original_time = false;
                    range.through = whole.through;
                    span.from = whole.first_index;
                }
                Err(failure) => return Err(failure),
            }
        }
        range.through = range.through.max(imports.through);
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
            withdrawn_settings: found.withdrawn_settings.iter().copied().collect(),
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
        is_in_range
            || self.imports.indexes.contains(&operation.index)
            || self.withdrawn_settings.contains(&operation.index)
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
