//! Log lines that show the progress of operations.

use std::fmt;

use raftlog_model::ids::{NodeNumber, OperationIndex};
use raftlog_telemetry::rate_limited_log::RateLimitedLogLine;

/// The node sent operations.
pub(in crate::runtime) struct ReplicateLogLine {
    pub(in crate::runtime) node: NodeNumber,
    pub(in crate::runtime) from: NodeNumber,
}

impl RateLimitedLogLine for ReplicateLogLine {}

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
}

impl RateLimitedLogLine for CommitLine {
    fn index(&self) -> Option<u64> {
        Some(self.commit.0)
    }
}

impl fmt::Display for CommitLine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "Node {0}: commitIndex={1}, total entries={1}",
            self.node, self.commit
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_lines_have_the_documented_format() {
        for (line, expected) in [
            (
                ReplicateLogLine { node: 1, from: 1 }.to_string(),
                "Node 1 runs RPC ReplicateLog called by Node 1",
            ),
            (
                CommitLine {
                    node: 1,
                    commit: OperationIndex(1),
                }
                .to_string(),
                "Node 1: commitIndex=1, total entries=1",
            ),
        ] {
            assert_eq!(line, expected);
        }
    }
}
