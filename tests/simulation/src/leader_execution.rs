//! Invariants of runs in which only the leader's replicator executes operations.
//!
//! The leader records the progress of its replicator in the log: a mark is an entry with the index up to which operations are
//! executed. A new leader's replicator continues after the last committed mark.

use std::collections::BTreeMap;

use raftlog_model::ids::{MemberId, NodeNumber, OperationIndex, Term};

use crate::violation::{InvariantResult, check_invariant};

/// The progress that a replicator reports.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ObservedExecutionProgress {
    /// The last operation that it counts as executed.
    pub(crate) executed: OperationIndex,
    /// The term in which the replicator executes for the whole cluster, if it does.
    pub(crate) term: Option<Term>,
    /// The last operation whose execution is durable.
    pub(crate) durable: OperationIndex,
}

/// The observed executions and marks.
#[derive(Debug, Default)]
pub(crate) struct LeaderExecutionChecker {
    /// Committed marks in log order, each with its term and the highest index so far.
    marks: Vec<(Term, OperationIndex)>,
    /// The last executed operation of each term.
    executed: BTreeMap<Term, OperationIndex>,
    /// The last durably executed operation of each term, as replicators reported it.
    durable: BTreeMap<Term, OperationIndex>,
    leading: BTreeMap<NodeNumber, LeaderReplicatorModel>,
    dispatched: BTreeMap<NodeNumber, LastDispatchedOperation>,
}

/// A replicator whose node leads.
#[derive(Debug, Clone, Copy)]
struct LeaderReplicatorModel {
    term: Term,
    /// The last mark that the replicator knows.
    after: OperationIndex,
    incarnation: u64,
    /// Next operation for the executor; `None` before the first operation of this leadership.
    next: Option<OperationIndex>,
}

/// The last operation that an executor received.
#[derive(Debug, Clone, Copy)]
struct LastDispatchedOperation {
    term: Term,
    incarnation: u64,
    last: OperationIndex,
}

impl LeaderExecutionChecker {
    /// Records a committed mark.
    pub(crate) fn committed(&mut self, term: Term, through: OperationIndex) {
        let through = through.max(self.mark());
        self.marks.push((term, through));
    }

    pub(crate) fn mark(&self) -> OperationIndex {
        self.marks
            .last()
            .map_or(OperationIndex(0), |(_, through)| *through)
    }

    fn mark_before(&self, term: Term) -> OperationIndex {
        let earlier = self.marks.partition_point(|(of, _)| *of < term);
        let last = earlier.checked_sub(1).and_then(|at| self.marks.get(at));
        last.map_or(OperationIndex(0), |(_, through)| *through)
    }

    /// A new leader knows all marks of earlier terms, and replicators learn only committed marks.
    pub(crate) fn learns_leadership(
        &mut self,
        node: NodeNumber,
        incarnation: u64,
        leads: Option<Term>,
        after: OperationIndex,
    ) -> InvariantResult {
        let mark = self.mark();
        check_invariant(after <= mark, "replicators learn only committed marks", || {
            format!("replicator {node} learns that index {after} is executed, but the last mark is {mark}")
        })?;
        let Some(term) = leads else {
            self.leadership_ended(node);
            return Ok(());
        };
        let before = self.mark_before(term);
        let known = self.leading.get(&node).filter(|known| known.term == term);
        let next = known.and_then(|known| known.next);
        let leading = LeaderReplicatorModel {
            term,
            after,
            incarnation,
            next,
        };
        self.leading.insert(node, leading);
        check_invariant(after >= before, "a leader knows earlier marks", || {
            format!(
                "replicator {node} starts after index {after} in term {term}, but the last mark before is {before}"
            )
        })
    }

    pub(crate) fn leadership_ended(&mut self, node: NodeNumber) {
        self.leading.remove(&node);
    }

    /// Only the leader's replicator executes. It starts after the last mark, or continues where it was in the same term and process, and
    /// leaves no gaps. So no operation is skipped, and only operations after the mark are repeated.
    pub(crate) fn dispatched(
        &mut self,
        node: NodeNumber,
        term: Option<Term>,
        first: OperationIndex,
        last: OperationIndex,
    ) -> InvariantResult {
        let leading = self
            .leading
            .get_mut(&node)
            .filter(|leading| Some(leading.term) == term);
        let Some(leading) = leading else {
            return check_invariant(false, "only the leader's replicator executes", || {
                format!(
                    "replicator {node} executes index {first} in term {term:?}, but its node does not lead"
                )
            });
        };
        let given = self.dispatched.get(&node);
        let own =
            given.filter(|given| given.term == leading.term && given.incarnation == leading.incarnation);
        let follows_mark = first == leading.after + 1;
        let is_next = if let Some(next) = leading.next {
            first == next || (follows_mark && first > next)
        } else {
            let continues = own.is_some_and(|own| leading.after < first && first <= own.last + 1);
            follows_mark || continues
        };
        leading.next = Some(last + 1);
        let after = leading.after;
        let next = leading.next;
        let incarnation = leading.incarnation;
        let term = leading.term;
        self.dispatched.insert(
            node,
            LastDispatchedOperation {
                term,
                incarnation,
                last,
            },
        );
        check_invariant(is_next, "execution continues after the mark", || {
            format!(
                "replicator {node} executes {first} to {last} in term {term} after mark {after}; the next operation is {next:?}"
            )
        })
    }

    pub(crate) fn executed(
        &mut self,
        node: NodeNumber,
        term: Term,
        index: OperationIndex,
    ) -> InvariantResult {
        let executed = self.executed.entry(term).or_default();
        *executed = index.max(*executed);
        let given = self
            .dispatched
            .get(&node)
            .map_or(OperationIndex(0), |given| given.last);
        check_invariant(index <= given, "executed in order", || {
            format!("replicator {node} executes index {index}, but received operations up to {given}")
        })
    }

    /// A replicator reports only operations as executed that it has executed itself (up to `own`), or that are marked.
    pub(crate) fn progressed(
        &mut self,
        node: NodeNumber,
        progress: ObservedExecutionProgress,
        own: OperationIndex,
    ) -> InvariantResult {
        let ObservedExecutionProgress {
            executed,
            term,
            durable,
        } = progress;
        if let Some(term) = term {
            let known = self.durable.entry(term).or_default();
            *known = durable.max(*known);
        }
        let mark = self.mark();
        check_invariant(
            executed <= own.max(mark),
            "reported operations are executed",
            || {
                format!(
                    "replicator {node} reports index {executed} as executed; it has executed {own}, and the last mark is {mark}"
                )
            },
        )
    }

    /// A mark covers only operations that were durably executed in the term of its leader.
    pub(crate) fn marks(&self, leader: MemberId, term: Term, through: OperationIndex) -> InvariantResult {
        let of = |indexes: &BTreeMap<Term, OperationIndex>| {
            indexes.get(&term).copied().unwrap_or(OperationIndex(0))
        };
        let executed = of(&self.executed);
        let durable = of(&self.durable);
        check_invariant(
            through <= executed && through <= durable,
            "marked operations are durably executed",
            || {
                format!(
                    "{leader} marks index {through} in term {term}, in which {executed} is executed and {durable} durably executed"
                )
            },
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn leader() -> MemberId {
        MemberId::new(1).unwrap()
    }

    /// Node 1 leads term 3, its replicator has executed operations up to 6, and the last mark is 4.
    fn seen() -> LeaderExecutionChecker {
        let mut seen = LeaderExecutionChecker::default();
        seen.learns_leadership(1, 1, Some(Term(3)), OperationIndex(0))
            .unwrap();
        seen.dispatched(1, Some(Term(3)), OperationIndex(1), OperationIndex(6))
            .unwrap();
        seen.executed(1, Term(3), OperationIndex(6)).unwrap();
        seen.progressed(
            1,
            ObservedExecutionProgress {
                executed: OperationIndex(6),
                term: Some(Term(3)),
                durable: OperationIndex(4),
            },
            OperationIndex(6),
        )
        .unwrap();
        seen.marks(leader(), Term(3), OperationIndex(4)).unwrap();
        seen.committed(Term(3), OperationIndex(4));
        seen
    }

    #[test]
    fn next_leader_continues_after_the_mark() {
        for (first, is_valid) in [(4, false), (5, true), (6, false), (7, false)] {
            let mut seen = seen();
            seen.learns_leadership(2, 1, Some(Term(5)), OperationIndex(4))
                .unwrap();
            assert_eq!(
                seen.dispatched(2, Some(Term(5)), OperationIndex(first), OperationIndex(9))
                    .is_ok(),
                is_valid,
                "{first}"
            );
        }
        // The same applies to the same node, except for the same process in the same term.
        for (term, incarnation, first, is_valid) in [
            (5, 1, 7, false),
            (5, 1, 5, true),
            (3, 1, 7, true),
            (3, 2, 7, false),
            (3, 1, 8, false),
        ] {
            let mut seen = seen();
            seen.leadership_ended(1);
            seen.learns_leadership(1, incarnation, Some(Term(term)), OperationIndex(4))
                .unwrap();
            assert_eq!(
                seen.dispatched(1, Some(Term(term)), OperationIndex(first), OperationIndex(9))
                    .is_ok(),
                is_valid,
                "{term} {incarnation} {first}"
            );
        }
        let mut seen = seen();
        assert!(
            seen.learns_leadership(2, 1, Some(Term(5)), OperationIndex(3))
                .is_err(),
            "the mark is 4"
        );
        assert!(
            seen.learns_leadership(2, 1, None, OperationIndex(5)).is_err(),
            "the mark is 4"
        );
    }

    #[test]
    fn replicator_of_a_follower_must_not_execute() {
        let mut seen = seen();
        assert!(
            seen.dispatched(1, Some(Term(3)), OperationIndex(7), OperationIndex(8))
                .is_ok()
        );
        assert!(
            seen.dispatched(1, Some(Term(3)), OperationIndex(10), OperationIndex(10))
                .is_err(),
            "there is a gap"
        );
        assert!(
            seen.dispatched(2, Some(Term(3)), OperationIndex(5), OperationIndex(5))
                .is_err()
        );
        assert!(
            seen.dispatched(1, None, OperationIndex(9), OperationIndex(9))
                .is_err()
        );
        seen.learns_leadership(1, 1, None, OperationIndex(4)).unwrap();
        assert!(
            seen.dispatched(1, Some(Term(3)), OperationIndex(9), OperationIndex(9))
                .is_err()
        );
    }

    #[test]
    fn marks_cover_only_durable_executions_of_their_term() {
        let seen = seen();
        assert!(
            seen.marks(leader(), Term(3), OperationIndex(5)).is_err(),
            "not durable"
        );
        assert!(
            seen.marks(leader(), Term(4), OperationIndex(4)).is_err(),
            "executed in another term"
        );
        let mut seen = seen;
        assert!(
            seen.progressed(
                2,
                ObservedExecutionProgress {
                    executed: OperationIndex(4),
                    term: None,
                    durable: OperationIndex(0)
                },
                OperationIndex(0)
            )
            .is_ok()
        );
        assert!(
            seen.progressed(
                2,
                ObservedExecutionProgress {
                    executed: OperationIndex(5),
                    term: None,
                    durable: OperationIndex(0)
                },
                OperationIndex(0)
            )
            .is_err()
        );
    }
}
