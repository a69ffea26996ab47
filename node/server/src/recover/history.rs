//! Decides whether the directories of a node and a replicator together hold the member's whole history.

use std::fmt;

use raftlog_core::OfflineMember;
use raftlog_model::ids::OperationIndex;
use serde_json::{Value, json};

use super::replicator::{ReplicatorDirectoryContents, ReplicatorLogContinuity};

/// A non-empty range of operations.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct OperationIndexRange {
    first: OperationIndex,
    last: OperationIndex,
}

/// The operations that a node has left to its replicator.
#[derive(Debug, Clone, Copy)]
pub(super) struct OffloadedHistoryReport {
    range: OperationIndexRange,
    pub(super) check: HistoryCompleteness,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum HistoryCompleteness {
    /// The replicator's directory was not given.
    Unchecked,
    Complete,
    /// The first and the last operation that the replicator lacks. It may have some between them.
    Gap(OperationIndexRange),
}

impl OffloadedHistoryReport {
    /// `None` if the node needs no operation from a replicator.
    pub(super) fn of(
        member: &OfflineMember,
        replicator: Option<&ReplicatorDirectoryContents>,
    ) -> Option<Self> {
        let range = OperationIndexRange::new(member.moved_after? + 1, member.before_log.operation_index)?;
        let check = replicator.map_or(HistoryCompleteness::Unchecked, |contents| {
            gap(range, contents).map_or(HistoryCompleteness::Complete, HistoryCompleteness::Gap)
        });
        Some(Self { range, check })
    }

    pub(super) fn add_to(&self, report: &mut Value) {
        report["moved_first"] = json!(self.range.first);
        report["moved_last"] = json!(self.range.last);
        match self.check {
            HistoryCompleteness::Unchecked => report["history"] = json!("unchecked"),
            HistoryCompleteness::Complete => report["history"] = json!("complete"),
            HistoryCompleteness::Gap(gap) => {
                report["history"] = json!("gap");
                report["gap_first"] = json!(gap.first);
                report["gap_last"] = json!(gap.last);
            }
        }
    }
}

fn gap(needed: OperationIndexRange, contents: &ReplicatorDirectoryContents) -> Option<OperationIndexRange> {
    let held = match contents {
        ReplicatorDirectoryContents::Log(held) if held.continuity != ReplicatorLogContinuity::Unrelated => {
            held
        }
        _ => return Some(needed),
    };
    let before = OperationIndexRange::new(needed.first, held.first - 1);
    let after = OperationIndexRange::new(held.last + 1, needed.last);
    let damaged = held
        .damaged
        .iter()
        .map(|chunk| OperationIndexRange::new(chunk.first, chunk.last));
    damaged
        .chain([before, after])
        .flatten()
        .filter_map(|lacking| {
            OperationIndexRange::new(lacking.first.max(needed.first), lacking.last.min(needed.last))
        })
        .reduce(|one, other| OperationIndexRange {
            first: one.first.min(other.first),
            last: one.last.max(other.last),
        })
}

impl OperationIndexRange {
    fn new(first: OperationIndex, last: OperationIndex) -> Option<Self> {
        (first <= last).then_some(Self { first, last })
    }
}

impl fmt::Display for OperationIndexRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "operations {} to {}", self.first, self.last)
    }
}

impl fmt::Display for OffloadedHistoryReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "History: {} have moved from this node to its replicator",
            self.range
        )?;
        match self.check {
            HistoryCompleteness::Unchecked => write!(
                f,
                ", which was NOT CHECKED. Give --replicator-data-dir to check it, and keep the directories of all replicators."
            ),
            HistoryCompleteness::Complete => write!(f, ", which has them all."),
            HistoryCompleteness::Gap(gap) => write!(
                f,
                ".\nGap: the replicator's directory has no complete copy of this log's {gap}. Another member's replicator may have one. \
                 With --accept-gap, the history begins with operation {}.",
                self.range.last + 1
            ),
        }
    }
}
