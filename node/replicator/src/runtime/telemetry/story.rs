//! Log lines that show the progress of operations.

use std::fmt;

use raftlog_raft::ids::{NodeNumber, OperationIndex};
use raftlog_telemetry::story::StoryLine;

use crate::core::Operation;
use crate::runtime::telemetry::escape::shown;

/// The node sent operations.
pub(in crate::runtime) struct ReplicateLogLine {
    pub(in crate::runtime) node: NodeNumber,
    pub(in crate::runtime) from: NodeNumber,
}

impl StoryLine for ReplicateLogLine {}

impl fmt::Display for ReplicateLogLine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "Node {} runs RPC ReplicateLog called by Node {}",
            self.node, self.from
        )
    }
}

/// The commit index advanced.
pub(in crate::runtime) struct CommitLine {
    pub(in crate::runtime) node: NodeNumber,
    pub(in crate::runtime) commit: OperationIndex,
    pub(in crate::runtime) total: OperationIndex,
}

impl StoryLine for CommitLine {
    fn index(&self) -> Option<u64> {
        Some(self.commit.0)
    }
}

impl fmt::Display for CommitLine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "Node {}: commitIndex={}, total entries={}",
            self.node, self.commit, self.total
        )
    }
}

/// An operation is executed: the output of the `log` executor.
pub(in crate::runtime) struct ExecutesLine<'a> {
    pub(in crate::runtime) node: NodeNumber,
    pub(in crate::runtime) operation: &'a Operation,
}

impl fmt::Display for ExecutesLine<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (op, index) = (shown(&self.operation.data), self.operation.index);
        write!(f, "Node {} executes op={op} at index={index}", self.node)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use raftlog_raft::ids::Term;

    use super::*;

    #[test]
    fn log_lines_have_the_documented_format() {
        let operation = Operation {
            index: OperationIndex(1),
            term: Term(1),
            running_hash: 0,
            data: Bytes::from_static(b"operation-1"),
            attributes: None,
        };
        for (line, expected) in [
            (
                ReplicateLogLine { node: 1, from: 1 }.to_string(),
                "Node 1 runs RPC ReplicateLog called by Node 1",
            ),
            (
                CommitLine {
                    node: 1,
                    commit: OperationIndex(1),
                    total: OperationIndex(1),
                }
                .to_string(),
                "Node 1: commitIndex=1, total entries=1",
            ),
            (
                ExecutesLine {
                    node: 2,
                    operation: &operation,
                }
                .to_string(),
                "Node 2 executes op=operation-1 at index=1",
            ),
        ] {
            assert_eq!(line, expected);
        }
    }
}
