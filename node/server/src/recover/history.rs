//! Decides whether the directories of a node and a replicator together hold the member's whole history.

use std::fmt;

use raftlog_core::OfflineMember;
use raftlog_raft::ids::OperationIndex;
use serde_json::{Value, json};

use super::replicator::{Contents, Fit};

/// At least one operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Span {
    first: OperationIndex,
    last: OperationIndex,
}

/// The operations that a node has left to its replicator.
#[derive(Debug, Clone, Copy)]
pub(super) struct MovedHistory {
    span: Span,
    pub(super) check: Check,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Check {
    /// The replicator's directory was not given.
    Unchecked,
    Complete,
    /// The first and the last operation that the replicator lacks. It may have some between them.
    Gap(Span),
}

impl MovedHistory {
    /// `None` if the node needs no operation from a replicator.
    pub(super) fn of(member: &OfflineMember, replicator: Option<&Contents>) -> Option<Self> {
        let span = Span::new(member.moved_after? + 1, member.before_log.operation_index)?;
        let check = replicator.map_or(Check::Unchecked, |contents| {
            gap(span, contents).map_or(Check::Complete, Check::Gap)
        });
        Some(Self { span, check })
    }

    pub(super) fn add_to(&self, report: &mut Value) {
        report["moved_first"] = json!(self.span.first);
        report["moved_last"] = json!(self.span.last);
        match self.check {
            Check::Unchecked => report["history"] = json!("unchecked"),
            Check::Complete => report["history"] = json!("complete"),
            Check::Gap(gap) => {
                report["history"] = json!("gap");
                report["gap_first"] = json!(gap.first);
                report["gap_last"] = json!(gap.last);
            }
        }
    }
}

fn gap(needed: Span, contents: &Contents) -> Option<Span> {
    let held = match contents {
        Contents::Held(held) if held.fit != Fit::Unrelated => held,
        _ => return Some(needed),
    };
    let before = Span::new(needed.first, held.first - 1);
    let after = Span::new(held.last + 1, needed.last);
    let damaged = held
        .damaged
        .iter()
        .map(|chunk| Span::new(chunk.first, chunk.last));
    damaged
        .chain([before, after])
        .flatten()
        .filter_map(|lacking| Span::new(lacking.first.max(needed.first), lacking.last.min(needed.last)))
        .reduce(|one, other| Span {
            first: one.first.min(other.first),
            last: one.last.max(other.last),
        })
}

impl Span {
    fn new(first: OperationIndex, last: OperationIndex) -> Option<Self> {
        (first <= last).then_some(Self { first, last })
    }
}

impl fmt::Display for Span {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "operations {} to {}", self.first, self.last)
    }
}

impl fmt::Display for MovedHistory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "History: {} have moved from this node to its replicator",
            self.span
        )?;
        match self.check {
            Check::Unchecked => write!(
                f,
                ", which was NOT CHECKED. Give --replicator-data-dir to check it, and keep the directories of all replicators."
            ),
            Check::Complete => write!(f, ", which has them all."),
            Check::Gap(gap) => write!(
                f,
                ".\nGap: the replicator's directory has no complete copy of this log's {gap}. Another member's replicator may have one. \
                 With --accept-gap, the history begins with operation {}.",
                self.span.last + 1
            ),
        }
    }
}
