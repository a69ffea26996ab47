//! The results of state machines. Equal logs do not prove equal states: two versions of a state machine may treat the same
//! operation differently.

use raftlog_client::{ResultComparison, ResultDifference};
use serde::Serialize;

/// The comparison of results, as a part of the report.
#[derive(Clone, Debug, Default, Serialize)]
#[serde(into = "ResultComparisonView")]
pub(super) struct VerifyApplyResultsSection(pub(super) ResultComparison);

#[derive(Serialize)]
struct ResultComparisonView {
    /// Number of operations whose results are known from several replicators.
    compared: u64,
    /// Index of the last of them; 0 if there is none.
    compared_up_to: u64,
    /// The nodes whose replicators know them.
    nodes: Vec<u32>,
    /// A state machine declares that results may differ between members.
    may_differ: bool,
    differences: Vec<ApplyResultMismatchView>,
}

/// An operation for which state machines gave different results.
#[derive(Serialize)]
struct ApplyResultMismatchView {
    index: u64,
    /// The first group is a majority of all replicators.
    majority: bool,
    /// The nodes in the minority; empty without a majority.
    minority: Vec<u32>,
    sides: Vec<ApplyResultNodeGroupView>,
}

/// A group of nodes with the same result.
#[derive(Serialize)]
struct ApplyResultNodeGroupView {
    nodes: Vec<u32>,
}

impl From<VerifyApplyResultsSection> for ResultComparisonView {
    fn from(VerifyApplyResultsSection(comparison): VerifyApplyResultsSection) -> Self {
        Self {
            compared: comparison.compared,
            compared_up_to: comparison.compared_up_to,
            nodes: comparison.nodes,
            may_differ: comparison.may_differ,
            differences: comparison.differences.into_iter().map(Into::into).collect(),
        }
    }
}

impl From<ResultDifference> for ApplyResultMismatchView {
    fn from(difference: ResultDifference) -> Self {
        Self {
            index: difference.index,
            majority: difference.has_majority,
            minority: difference.minority(),
            sides: difference
                .sides
                .into_iter()
                .map(|nodes| ApplyResultNodeGroupView { nodes })
                .collect(),
        }
    }
}

impl VerifyApplyResultsSection {
    /// Lines for people; none if no results could be compared, as with other executors.
    pub(super) fn lines(&self, replicators: usize) -> Vec<String> {
        let Self(comparison) = self;
        if comparison.compared == 0 {
            return Vec::new();
        }
        if comparison.differences.is_empty() {
            return vec![format!(
                "equal results of {} operations, up to index {}, on {} of {replicators} replicators",
                comparison.compared,
                comparison.compared_up_to,
                comparison.nodes.len()
            )];
        }
        let allowed = if comparison.may_differ {
            "; this is not a failure, as the state machine declares that results may differ"
        } else {
            ""
        };
        let differences = comparison.differences.iter();
        differences
            .map(|difference| format!("{difference}{allowed}"))
            .collect()
    }

    /// The first operation whose results differ and the remedy, in one line.
    pub(super) fn problem(&self) -> Option<String> {
        let difference = self.0.diverged()?;
        let remedy = match self.0.minority().as_deref() {
            Some([node]) => format!(
                "run the same version of the state machine on every node; if you can lose its state and any history that only it has, stop \
                 node {node} with its replicator and state machine, move their data directories away and keep them, start them again and \
                 run raftctl member replace {node}"
            ),
            Some(_) => "run the same version of the state machine on every node; if you can lose their states and any history that only \
                they have, replace the nodes in the minority, each with an empty replicator and state machine (raftctl member replace \
                NODE), one at a time, and keep their old directories"
                .to_owned(),
            None => "no majority agrees, so the right state is unknown: run the same version of the state machine on every node, \
                     compare their states (raftctl query --stale QUERY), and, if you can lose their states and any history that only they \
                     have, replace the nodes with a wrong state"
                .to_owned(),
        };
        Some(format!("{difference}: {remedy}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn results(sides: &[&[u32]], has_majority: bool, may_differ: bool) -> VerifyApplyResultsSection {
        VerifyApplyResultsSection(ResultComparison {
            compared: 5,
            compared_up_to: 9,
            nodes: vec![1, 2, 3],
            may_differ,
            differences: vec![ResultDifference {
                index: 7,
                sides: sides.iter().map(|side| side.to_vec()).collect(),
                has_majority,
            }],
        })
    }

    #[test]
    fn problem_names_the_operation_and_a_remedy() {
        for (sides, has_majority, words) in [
            (
                &[&[1, 2][..], &[3]][..],
                true,
                &["index 7, in the minority: 3: ", "member replace 3"][..],
            ),
            (
                &[&[1, 2, 5], &[3], &[4]],
                true,
                &["in the minority: 3, 4: ", "nodes in the minority"],
            ),
            (
                &[&[1], &[3]],
                false,
                &["no majority agrees", "raftctl query --stale"],
            ),
        ] {
            let problem = results(sides, has_majority, false).problem().unwrap();
            for word in words {
                assert!(problem.contains(word), "{word} is missing in: {problem}");
            }
            assert!(!problem.contains('\n'));
            assert_eq!(results(sides, has_majority, true).problem(), None);
        }
    }

    #[test]
    fn lines_tell_equal_different_and_allowed_results_apart() {
        assert_eq!(VerifyApplyResultsSection::default().lines(3), [] as [String; 0]);
        let mut equal = results(&[], false, false);
        equal.0.differences.clear();
        assert_eq!(
            equal.lines(3),
            ["equal results of 5 operations, up to index 9, on 3 of 3 replicators"]
        );
        for may_differ in [false, true] {
            let lines = results(&[&[1, 2], &[3]], true, may_differ).lines(3);
            assert!(
                lines[0].contains("different results for the operation at index 7"),
                "{lines:?}"
            );
            assert_eq!(lines[0].contains("not a failure"), may_differ, "{lines:?}");
        }
    }

    #[test]
    fn json_lists_the_members_of_each_side() {
        let json = serde_json::to_value(results(&[&[1, 2], &[3]], true, false)).unwrap();
        let expected = serde_json::json!({
            "compared": 5,
            "compared_up_to": 9,
            "nodes": [1, 2, 3],
            "may_differ": false,
            "differences": [
                {"index": 7, "majority": true, "minority": [3], "sides": [{"nodes": [1, 2]}, {"nodes": [3]}]}
            ],
        });
        assert_eq!(json, expected);
    }
}
