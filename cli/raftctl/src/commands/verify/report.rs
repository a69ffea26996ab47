//! The report of `verify`.

use raftlog_proto::v1::LoggedOperation;
use serde::Serialize;

use super::results::VerifyApplyResultsSection;
use super::scrub::{self, ChunkScrubView};
use crate::{operation::attributes::OperationMetadataJson, terminal::text};

#[derive(Debug, Serialize)]
pub(super) struct VerifyReport {
    /// All replicators and nodes responded and agree, no chunk is known to be damaged, and the state machines gave equal results.
    pub(super) equal: bool,
    /// The lowest commit index among the replicators that agree.
    pub(super) equal_up_to: u64,
    pub(super) replicators: Vec<VerifiedReplicatorView>,
    pub(super) nodes: Vec<VerifiedNodeView>,
    pub(super) differences: Vec<LogDivergenceView>,
    pub(super) results: VerifyApplyResultsSection,
    pub(super) chunks: Vec<ChunkScrubView>,
}

#[derive(Debug, Default, Serialize)]
pub(super) struct VerifiedReplicatorView {
    /// Empty if it is not known.
    pub(super) endpoint: String,
    /// Number of its node; 0 if it did not respond.
    pub(super) node: u32,
    pub(super) first_index: u64,
    pub(super) commit_index: u64,
    pub(super) agrees: bool,
    /// The reason why it could not be compared.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) problem: Option<String>,
}

#[derive(Debug, Default, Serialize)]
pub(super) struct VerifiedNodeView {
    pub(super) endpoint: String,
    pub(super) node: u32,
    pub(super) commit_index: u64,
    /// Whether it agrees with the replicators up to its commit index; `None` if it could not be compared.
    pub(super) agrees: Option<bool>,
    /// Only the data of its operations were compared: its log ends with operations that no replicator has.
    pub(super) attributes_unchecked: bool,
    /// The first operation that its state machine has applied again with another result than before.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) changed_result_index: Option<u64>,
    /// The first output of the log that its state machine has not emitted like that.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) differing_output_index: Option<u64>,
    /// The fields whose stored values its state machine has dropped.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) dropped_fields: Vec<String>,
    /// The reason why it could not be compared.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) problem: Option<String>,
}

impl VerifiedNodeView {
    /// The most severe problem that its replicator reports of its state machine. Equal logs and results do not show it.
    fn state_machine_problem(&self) -> Option<String> {
        let defect = if !self.dropped_fields.is_empty() {
            format!("has dropped stored values of {}", self.dropped_fields.join(", "))
        } else if let Some(index) = self.changed_result_index {
            format!("applied operation {index} again with another result than before")
        } else {
            format!(
                "emitted another output than operation {}",
                self.differing_output_index?
            )
        };
        Some(format!("the state machine of node {} {defect}", self.node))
    }
}

/// The first operation at which replicators differ.
#[derive(Debug, Serialize)]
pub(super) struct LogDivergenceView {
    pub(super) index: u64,
    /// They may differ at an earlier operation that is no longer held.
    pub(super) at_the_latest: bool,
    /// The first group is a majority of all replicators.
    pub(super) majority: bool,
    pub(super) sides: Vec<AgreeingReplicatorGroupView>,
}

/// A group of replicators that agree with each other.
#[derive(Debug, Serialize)]
pub(super) struct AgreeingReplicatorGroupView {
    pub(super) nodes: Vec<u32>,
    pub(super) replicators: Vec<String>,
    /// The operation that they hold at the index.
    pub(super) at: Option<ComparedOperationView>,
}

/// An operation, printed for comparison.
#[derive(Debug, Serialize)]
pub(super) struct ComparedOperationView {
    pub(super) term: u64,
    #[serde(skip)]
    pub(super) hashes: RunningLogHashes,
    running_hash: String,
    attributes_hash: String,
    operation: String,
    #[serde(flatten)]
    attributes: OperationMetadataJson,
}

/// The two chained hashes at an index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct RunningLogHashes {
    pub(super) running: u64,
    /// 0 before feature level 3.
    pub(super) attributes: u64,
}

impl RunningLogHashes {
    /// One hash for both. It differs between two logs from the first index at which either hash does.
    pub(super) fn combined(self) -> u64 {
        self.running ^ self.attributes
    }
}

impl ComparedOperationView {
    pub(super) fn new(operation: &LoggedOperation) -> Self {
        Self {
            term: operation.term,
            hashes: RunningLogHashes {
                running: operation.running_hash,
                attributes: operation.attributes_hash,
            },
            attributes_hash: format!("{:016x}", operation.attributes_hash),
            attributes: OperationMetadataJson::of(operation),
            running_hash: format!("{:016x}", operation.running_hash),
            operation: text::printable(&operation.data),
        }
    }
}

impl VerifyReport {
    pub(super) fn new(
        replicators: Vec<VerifiedReplicatorView>,
        nodes: Vec<VerifiedNodeView>,
        differences: Vec<LogDivergenceView>,
        results: VerifyApplyResultsSection,
    ) -> Self {
        let agreeing = replicators.iter().filter(|replicator| replicator.agrees);
        Self {
            equal: replicators.iter().all(|replicator| replicator.agrees)
                && nodes.iter().all(|node| node.agrees == Some(true))
                && nodes.iter().all(|node| node.state_machine_problem().is_none())
                && results.0.diverged().is_none(),
            equal_up_to: agreeing
                .map(|replicator| replicator.commit_index)
                .min()
                .unwrap_or(0),
            replicators,
            nodes,
            differences,
            results,
            chunks: Vec::new(),
        }
    }

    pub(super) fn with_chunks(mut self, chunks: Vec<ChunkScrubView>) -> Self {
        self.equal &= chunks.iter().all(|view| view.damage().is_none());
        self.chunks = chunks;
        self
    }

    fn agreeing_up_to(&self, index: u64) -> usize {
        let agreeing = self.replicators.iter().filter(|replicator| replicator.agrees);
        agreeing
            .filter(|replicator| replicator.commit_index >= index)
            .count()
    }

    pub(super) fn render(&self) -> String {
        let asked = self.replicators.len();
        let mut lines = Vec::new();
        let agreeing = self.agreeing_up_to(0);
        if agreeing > 0 {
            let furthest = self.replicators.iter().filter(|replicator| replicator.agrees);
            let furthest = furthest.map(|replicator| replicator.commit_index).max();
            let further = match furthest {
                Some(index) if index > self.equal_up_to => {
                    format!(
                        ", up to index {index} on {} of {asked}",
                        self.agreeing_up_to(index)
                    )
                }
                _ => String::new(),
            };
            let nodes = self.nodes.iter().filter(|node| node.agrees == Some(true)).count();
            // If the results differ, the line says that only the operations are equal.
            let differ =
                self.results.0.diverged().is_some() || self.state_machine_problems().next().is_some();
            let subject = if differ { "operations are " } else { "" };
            lines.push(format!(
                "{subject}equal up to index {} on {agreeing} of {asked} replicators{further}; {nodes} of {} nodes agree",
                self.equal_up_to,
                self.nodes.len()
            ));
        }
        for difference in &self.differences {
            lines.push(difference.description());
            lines.extend(difference.sides.iter().map(AgreeingReplicatorGroupView::line));
        }
        lines.extend(self.results.lines(asked));
        lines.extend(self.state_machine_problems());
        for node in self.nodes.iter().filter(|node| node.agrees == Some(false)) {
            lines.push(format!(
                "node {} at {} holds something else at or before index {}",
                node.node, node.endpoint, node.commit_index
            ));
        }
        for node in self.nodes.iter().filter(|node| node.attributes_unchecked) {
            lines.push(format!(
                "subjects, headers, times and submitters of node {} were not compared, as its log ends with uncommitted operations",
                node.node
            ));
        }
        lines.extend(scrub::lines(&self.chunks));
        lines.extend(self.not_compared());
        lines.join("\n")
    }

    fn state_machine_problems(&self) -> impl Iterator<Item = String> {
        self.nodes
            .iter()
            .filter_map(VerifiedNodeView::state_machine_problem)
    }

    fn not_compared(&self) -> Vec<String> {
        let replicators = self.replicators.iter().filter_map(|replicator| {
            let error = replicator.problem.as_ref()?;
            let at = match replicator.endpoint.as_str() {
                "" => String::new(),
                endpoint => format!(" at {endpoint}"),
            };
            Some(format!("replicator{at} was not compared: {error}"))
        });
        let nodes = self.nodes.iter().filter_map(|node| {
            let error = node.problem.as_ref()?;
            Some(format!("node at {} was not compared: {error}", node.endpoint))
        });
        replicators.chain(nodes).collect()
    }

    /// The most severe problem and its remedy, in one line.
    pub(super) fn problem(&self) -> Option<String> {
        if let Some(difference) = self.differences.first() {
            return Some(format!(
                "{}: {}",
                difference.description(),
                self.remedy(difference)
            ));
        }
        if let Some(node) = self.nodes.iter().find(|node| node.agrees == Some(false)) {
            let number = node.node;
            return Some(format!(
                "node {number} at {} differs from the replicators at or before index {}: if you can lose the operations that no other \
                 member has, stop it and run raftctl member replace {number}",
                node.endpoint, node.commit_index
            ));
        }
        if let Some(damage) = self.chunks.iter().find_map(ChunkScrubView::damage) {
            return Some(format!("{damage}: delete nothing, and see raftctl explain"));
        }
        // A replacement of the member would not help if the new rules are the cause.
        if let Some(changed) = self.state_machine_problems().next() {
            return Some(format!(
                "{changed}: run its previous version again, or see raftctl explain"
            ));
        }
        if let Some(problem) = self.results.problem() {
            return Some(problem);
        }
        let not_compared = self.not_compared();
        let first = not_compared.first()?;
        let more = not_compared.len() - 1;
        let others = if more == 0 {
            String::new()
        } else {
            format!(" (and {more} more)")
        };
        Some(format!(
            "not everything could be compared: {first}{others}; try again when all nodes and replicators are running and can be \
             reached from here"
        ))
    }

    fn remedy(&self, difference: &LogDivergenceView) -> String {
        if !difference.majority {
            return "no majority agrees, so the right operations are unknown: stop the cluster and compare with your own \
                    records"
                .to_owned();
        }
        let wrong = difference.sides.iter().skip(1).flat_map(|side| &side.nodes);
        let advice = wrong.map(|&number| {
            let node = self.nodes.iter().find(|node| node.node == number);
            if node.is_some_and(|node| node.agrees == Some(true)) {
                format!("if you can lose the history and parked operations that only it has, and repeat its executions, stop the \
                    replicator of node {number}, move its data directory away and start it again; keep that directory, which may be the \
                    only copy of the history")
            } else {
                format!("if you can lose the operations that no other member has, stop node {number} and its replicator and run raftctl \
                    member replace {number}")
            }
        });
        advice.collect::<Vec<_>>().join("; ")
    }
}

impl LogDivergenceView {
    fn description(&self) -> String {
        let from = if self.at_the_latest {
            "at the latest at"
        } else {
            "from"
        };
        let sides = self.sides.iter().map(|side| {
            let nodes: Vec<String> = side.nodes.iter().map(u32::to_string).collect();
            nodes.join(", ")
        });
        let sides: Vec<String> = sides.collect();
        let groups = sides.join(" and those of nodes ");
        let minority = match sides.get(1..) {
            Some(minority) if self.majority => format!(", in the minority: {}", minority.join(", ")),
            _ => String::new(),
        };
        format!(
            "the replicators of nodes {groups} differ {from} index {} on{minority}",
            self.index
        )
    }
}

impl AgreeingReplicatorGroupView {
    fn line(&self) -> String {
        let held = self.at.as_ref().map_or_else(
            || "hold something that could not be read".to_owned(),
            |at| {
                let attributes = at.attributes.describe().map_or_else(String::new, |attributes| {
                    format!(", attributes hash {}, {attributes}", at.attributes_hash)
                });
                format!(
                    "term {}, running hash {}{attributes}: {}",
                    at.term, at.running_hash, at.operation
                )
            },
        );
        format!("  {}: {held}", self.replicators.join(", "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn replicator(node: u32, commit_index: u64, agrees: bool) -> VerifiedReplicatorView {
        VerifiedReplicatorView {
            endpoint: format!("r:{node}"),
            node,
            first_index: 1,
            commit_index,
            agrees,
            problem: None,
        }
    }

    fn node(node: u32, agrees: Option<bool>) -> VerifiedNodeView {
        VerifiedNodeView {
            endpoint: format!("n:{node}"),
            node,
            commit_index: 9,
            agrees,
            attributes_unchecked: false,
            changed_result_index: None,
            differing_output_index: None,
            dropped_fields: Vec::new(),
            problem: agrees.is_none().then(|| "no answer".to_owned()),
        }
    }

    fn difference(majority: bool) -> LogDivergenceView {
        let side = |nodes: &[u32]| AgreeingReplicatorGroupView {
            nodes: nodes.to_vec(),
            replicators: nodes.iter().map(|node| format!("r:{node}")).collect(),
            at: None,
        };
        LogDivergenceView {
            index: 7,
            at_the_latest: false,
            majority,
            sides: vec![side(&[1, 2]), side(&[3])],
        }
    }

    #[test]
    fn report_shows_the_range_that_is_equal() {
        let nodes = || (1..=3).map(|number| node(number, Some(true))).collect();
        let all = (1..=3).map(|number| replicator(number, 9, true)).collect();
        let report = VerifyReport::new(all, nodes(), vec![], VerifyApplyResultsSection::default());
        assert_eq!(
            report.render(),
            "equal up to index 9 on 3 of 3 replicators; 3 of 3 nodes agree"
        );
        assert!(report.equal && report.problem().is_none());
        let behind = vec![
            replicator(1, 9, true),
            replicator(2, 4, true),
            replicator(3, 9, true),
        ];
        let report = VerifyReport::new(behind, nodes(), vec![], VerifyApplyResultsSection::default());
        assert_eq!(
            report.render(),
            "equal up to index 4 on 3 of 3 replicators, up to index 9 on 2 of 3; 3 of 3 nodes agree"
        );
    }

    #[test]
    fn report_lists_the_replicas_that_differ() {
        let replicators = vec![
            replicator(1, 9, true),
            replicator(2, 9, true),
            replicator(3, 9, false),
        ];
        let nodes = vec![node(1, Some(true)), node(2, Some(true)), node(3, Some(false))];
        let report = VerifyReport::new(
            replicators,
            nodes,
            vec![difference(true)],
            VerifyApplyResultsSection::default(),
        );
        let text = report.render();
        let lines: Vec<&str> = text.lines().collect();
        assert_eq!(
            lines,
            [
                "equal up to index 9 on 2 of 3 replicators; 2 of 3 nodes agree",
                "the replicators of nodes 1, 2 and those of nodes 3 differ from index 7 on, in the minority: 3",
                "  r:1, r:2: hold something that could not be read",
                "  r:3: hold something that could not be read",
                "node 3 at n:3 holds something else at or before index 9",
            ]
        );
    }

    #[test]
    fn problem_names_a_remedy() {
        let replicators = || {
            vec![
                replicator(1, 9, true),
                replicator(2, 9, true),
                replicator(3, 9, false),
            ]
        };
        for (nodes, majority, words) in [
            (
                [Some(true); 3],
                true,
                &["index 7", "minority: 3", "replicator of node 3, move"][..],
            ),
            ([Some(true), Some(true), Some(false)], true, &["member replace 3"]),
            ([Some(true); 3], false, &["no majority"]),
        ] {
            let nodes = nodes
                .into_iter()
                .zip(1..)
                .map(|(agrees, number)| node(number, agrees));
            let report = VerifyReport::new(
                replicators(),
                nodes.collect(),
                vec![difference(majority)],
                VerifyApplyResultsSection::default(),
            );
            let problem = report.problem().unwrap();
            assert!(!report.equal && !problem.contains('\n'));
            for word in words {
                assert!(problem.contains(word), "{word} is missing in: {problem}");
            }
        }
        let nodes = vec![node(1, Some(true)), node(2, None), node(3, Some(true))];
        let all = (1..=3).map(|number| replicator(number, 9, true)).collect();
        let report = VerifyReport::new(all, nodes, vec![], VerifyApplyResultsSection::default());
        let problem = report.problem().unwrap();
        assert!(
            !report.equal && problem.contains("n:2") && problem.contains("no answer"),
            "{problem}"
        );
    }
}
