//! Follows the operations of a demo in the log lines of its processes. Pure.

use std::collections::BTreeMap;

use super::plan::DemoProcessRole;

/// The operations that were committed, and executed by each replicator.
#[derive(Clone, Debug)]
pub(super) struct DemoProgress {
    /// The number of operations to wait for.
    target: Option<u64>,
    accepted: u64,
    /// Highest committed index that the client has printed.
    committed: u64,
    /// Highest index executed, by node number.
    executed: BTreeMap<u16, u64>,
}

impl DemoProgress {
    pub(super) fn new(nodes: u16, target: Option<u64>) -> Self {
        Self {
            target,
            accepted: 0,
            committed: 0,
            executed: (1..=nodes).map(|node| (node, 0)).collect(),
        }
    }

    /// Processes a log line.
    pub(super) fn observe(&mut self, role: DemoProcessRole, line: &str) {
        match role {
            DemoProcessRole::Client => {
                if let Some(index) = committed_index(line) {
                    self.accepted += 1;
                    self.committed = self.committed.max(index);
                }
            }
            DemoProcessRole::Replicator(node) => {
                if let (Some(index), Some(executed)) = (executed_index(line), self.executed.get_mut(&node)) {
                    *executed = index.max(*executed);
                }
            }
            DemoProcessRole::Node | DemoProcessRole::StateMachine => {}
        }
    }

    /// Whether all replicators have executed the requested number of operations.
    pub(super) fn is_done(&self) -> bool {
        self.are_accepted() && self.executed.values().all(|&index| index >= self.committed)
    }

    /// The index of the last operation, once the client has submitted all.
    pub(super) fn last_index(&self) -> Option<u64> {
        self.are_accepted().then_some(self.committed)
    }

    /// Whether the client has submitted the requested number of operations, after which it ends.
    pub(super) fn are_accepted(&self) -> bool {
        self.target.is_some_and(|target| self.accepted >= target)
    }
}

fn committed_index(line: &str) -> Option<u64> {
    line.strip_prefix("[CLIENT] ")?
        .rsplit_once(" committed at index ")?
        .1
        .parse()
        .ok()
}

fn executed_index(line: &str) -> Option<u64> {
    let rest = line
        .strip_prefix("Node ")?
        .trim_start_matches(|letter: char| letter.is_ascii_digit());
    rest.strip_prefix(" executes op=")?
        .rsplit_once(" at index=")?
        .1
        .parse()
        .ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn accepted(index: u64) -> String {
        format!(
            "[CLIENT] Leader node1:5001 accepted → Operation 'operation-{index}' committed at index {index}"
        )
    }

    fn executes(node: u16, index: u64) -> (DemoProcessRole, String) {
        (
            DemoProcessRole::Replicator(node),
            format!("Node {node} executes op=operation-{index} at index={index}"),
        )
    }

    #[test]
    fn demo_is_done_when_all_replicators_have_executed_all_operations() {
        let mut progress = DemoProgress::new(2, Some(2));
        let steps = [
            (DemoProcessRole::Client, accepted(1), false),
            (executes(1, 1).0, executes(1, 1).1, false),
            (executes(2, 1).0, executes(2, 1).1, false),
            (executes(1, 2).0, executes(1, 2).1, false),
            (DemoProcessRole::Client, accepted(2), false),
            (executes(2, 2).0, executes(2, 2).1, true),
        ];
        for (role, line, done) in steps {
            progress.observe(role, &line);
            assert_eq!(progress.is_done(), done, "after {line}");
        }
    }

    #[test]
    fn demo_without_a_target_never_ends() {
        let mut progress = DemoProgress::new(1, None);
        progress.observe(DemoProcessRole::Client, &accepted(1));
        progress.observe(DemoProcessRole::Replicator(1), &executes(1, 1).1);
        assert!(!progress.is_done() && !progress.are_accepted());
    }

    #[test]
    fn lines_of_other_processes_and_quoted_lines_are_ignored() {
        for (role, line) in [
            (DemoProcessRole::Node, "Node 1 executes op=x at index=1"),
            (DemoProcessRole::Client, "Node 1 executes op=x at index=1"),
            (
                DemoProcessRole::Replicator(1),
                "Node 1: commitIndex=1, total entries=1",
            ),
            (DemoProcessRole::Replicator(1), "Node 1 executes op=x at index=y"),
            (DemoProcessRole::Replicator(7), "Node 7 executes op=x at index=1"),
        ] {
            let mut progress = DemoProgress::new(1, Some(1));
            progress.observe(DemoProcessRole::Client, &accepted(1));
            progress.observe(role, line);
            assert!(!progress.is_done(), "{line}");
        }
        let mut progress = DemoProgress::new(1, Some(1));
        progress.observe(DemoProcessRole::Client, &accepted(1));
        progress.observe(
            DemoProcessRole::Replicator(1),
            "Node 1 executes op=a at index=9 at index=1",
        );
        assert!(progress.is_done());
        assert_eq!(progress.executed[&1], 1);
    }
}
