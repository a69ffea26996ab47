//! Clients that write continuously, and the check of their acknowledgements.

use std::process::{Child, Command, Stdio};

use jiff::Timestamp;
use serde_json::Value;

use crate::history::{WriterAck, longest_gap_ms, violations};
use crate::output_collector::ProcessOutputCollector;
use crate::raft_cluster::RaftClusterHandle;
use crate::toolbox::ToolboxPod;
use crate::wait::eventually;

/// The time between an acknowledgement and the next operation of a client.
const INTERVAL: &str = "20ms";
/// The number of clients. Each has its own node, which forwards operations to the leader. If a node is down, its client
/// waits, and the others show how long no operation is committed.
pub const CLIENTS: u32 = 4;

/// Several test clients of raftctl in a toolbox, each in its own session. They end when this is dropped.
#[derive(Debug)]
pub struct ToolboxWriteLoad<'a> {
    toolbox: &'a ToolboxPod<'a>,
    cluster: &'a RaftClusterHandle<'a>,
    children: Vec<Child>,
    acknowledgements: ProcessOutputCollector<WriterAck>,
    errors: ProcessOutputCollector<String>,
}

impl<'a> ToolboxWriteLoad<'a> {
    /// Starts the clients, and waits until operations are acknowledged.
    ///
    /// # Panics
    /// When none is acknowledged.
    pub fn start(toolbox: &'a ToolboxPod<'a>, cluster: &'a RaftClusterHandle<'a>) -> Self {
        let mut writer = Self {
            toolbox,
            cluster,
            children: Vec::new(),
            acknowledgements: ProcessOutputCollector::default(),
            errors: ProcessOutputCollector::default(),
        };
        for client in 1..=CLIENTS {
            let mut child = writer
                .client(client)
                .stdout(Stdio::piped())
                .stderr(Stdio::piped())
                .spawn()
                .unwrap_or_else(|error| panic!("cannot run kubectl: {error}"));
            writer
                .acknowledgements
                .collect_from(child.stdout.take(), move |line| parse(client, line));
            writer
                .errors
                .collect_from(child.stderr.take(), |line| Some(line.to_owned()));
            writer.children.push(child);
        }
        writer.wait_for_progress();
        writer
    }

    fn client(&self, number: u32) -> Command {
        let own = |addresses: &str| addresses.split(',').next_back().unwrap_or_default().to_owned();
        self.toolbox.command(&[
            "--endpoints",
            &own(&self.cluster.endpoints(number)),
            "--replicators",
            &own(&self.cluster.replicators(number)),
            "client",
            "--client-id",
            &format!("checker-{number}"),
            "--interval",
            INTERVAL,
            "--log-format",
            "json",
        ])
    }

    /// The acknowledgements so far.
    pub fn acknowledgements(&self) -> Vec<WriterAck> {
        self.acknowledgements.so_far().clone()
    }

    /// Waits for the acknowledgement of an operation that is submitted after this call.
    pub fn wait_for_progress(&self) {
        let before = self.acknowledgements().len();
        eventually("an acknowledgement", || {
            let errors = self.errors.so_far();
            // Each client may have had a pending operation at the call.
            let news = self.acknowledgements().len() > before.saturating_add(self.children.len());
            news.then_some(())
                .ok_or_else(|| format!("the last error is {:?}", errors.last()))
        });
    }

    /// The longest time without an acknowledgement since then, in milliseconds.
    pub fn longest_gap_ms(&self, since: i64) -> i64 {
        self.wait_for_progress();
        longest_gap_ms(&self.acknowledgements(), since)
    }

    /// Stops the clients, and compares their acknowledgements, and those of `earlier` clients, with the operations of
    /// each of the first `nodes` replicators. Returns all acknowledgements.
    ///
    /// # Panics
    /// When there are differences.
    pub fn check(mut self, earlier: &[WriterAck], nodes: u32) -> Vec<WriterAck> {
        self.end();
        let told = [earlier, &self.acknowledgements()].concat();
        self.toolbox.until_verified(self.cluster, nodes);
        for node in 1..=nodes {
            let held = self.toolbox.stored_operations(self.cluster, node);
            let faults = violations(CLIENTS, &told, &held);
            let shown = faults.iter().take(20).cloned().collect::<Vec<_>>().join("\n");
            assert!(
                faults.is_empty(),
                "{} differences in the {} operations of node {node}:\n{shown}",
                faults.len(),
                held.len()
            );
        }
        told
    }

    fn end(&mut self) {
        for child in &mut self.children {
            // It may have ended by itself.
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

impl Drop for ToolboxWriteLoad<'_> {
    fn drop(&mut self) {
        self.end();
    }
}

/// Parses a line such as `{"timestamp": ..., "message": "[CLIENT] Leader node1:5001 accepted → Operation 'operation-1'
/// committed at index 1"}`.
fn parse(client: u32, line: &str) -> Option<WriterAck> {
    let line: Value = serde_json::from_str(line).ok()?;
    let at: Timestamp = line.get("timestamp")?.as_str()?.parse().ok()?;
    let rest = line
        .get("message")?
        .as_str()?
        .strip_prefix("[CLIENT] Leader node")?;
    let (leader, rest) = rest.split_once(':')?;
    let (_, rest) = rest.split_once("Operation '")?;
    let (operation, index) = rest.split_once("' committed at index ")?;
    Some(WriterAck {
        client,
        operation: operation.to_owned(),
        index: index.parse().ok()?,
        leader: leader.parse().ok()?,
        at_ms: at.as_millisecond(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_line_of_a_client_is_parsed() {
        let line = r#"{"timestamp":"2001-09-09T01:46:40.250Z","level":"INFO","message":"[CLIENT] Leader node3:5001 accepted → Operation 'operation-7' committed at index 9"}"#;
        let expected = WriterAck {
            client: 2,
            operation: "operation-7".into(),
            index: 9,
            leader: 3,
            at_ms: 1_000_000_000_250,
        };
        assert_eq!(parse(2, line), Some(expected));
        assert_eq!(
            parse(
                2,
                r#"{"timestamp":"2001-09-09T01:46:40Z","message":"Client sends"}"#
            ),
            None
        );
    }
}
