//! The log lines of the test client. Scripts rely on their wording.

use std::{
    io::{self, Write as _},
    time::SystemTime,
};

use raftlog_client::Committed;
use raftlog_telemetry::logging::LogFormat;
use serde_json::Map;

use crate::terminal::failure::CliError;

/// Printed before each operation.
pub(super) const SENDS: &str = "Client sends RPC SubmitClientRequest to Node Cluster Leader.";

/// Printed after each operation.
pub(super) fn accepted(committed: &Committed, operation: &str) -> String {
    let port = committed
        .leader_address
        .rsplit_once(':')
        .map_or("", |(_, port)| port);
    format!(
        "[CLIENT] Leader node{}:{port} accepted → Operation '{operation}' committed at index {}",
        committed.leader_node, committed.index
    )
}

/// Prints log lines to stdout, without buffering.
#[derive(Clone, Copy, Debug)]
pub(super) struct TestClientLogger {
    format: LogFormat,
}

impl TestClientLogger {
    pub(super) fn new(format: LogFormat) -> Self {
        Self { format }
    }

    pub(super) fn line(self, message: &str) -> Result<(), CliError> {
        let line = self
            .format
            .render(SystemTime::now(), tracing::Level::INFO, message, &Map::new());
        let mut stdout = io::stdout().lock();
        writeln!(stdout, "{line}")
            .and_then(|()| stdout.flush())
            .map_err(|error| CliError::output(&error))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepted_line_names_node_and_port_for_any_address() {
        for (leader_address, expected) in [
            (
                "127.0.0.1:5001",
                "[CLIENT] Leader node2:5001 accepted → Operation 'operation-7' committed at index 9",
            ),
            (
                "demo-1.demo-peers.x.svc:5001",
                "[CLIENT] Leader node2:5001 accepted → Operation 'operation-7' committed at index 9",
            ),
            (
                "[::1]:5002",
                "[CLIENT] Leader node2:5002 accepted → Operation 'operation-7' committed at index 9",
            ),
        ] {
            let committed = Committed {
                index: 9,
                term: 1,
                leader_node: 2,
                leader_address: leader_address.to_owned(),
                result: None,
            };
            assert_eq!(accepted(&committed, "operation-7"), expected);
        }
    }
}
