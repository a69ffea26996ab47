//! Observes the status of nodes from inside the network of a Kubernetes node.

use std::process::{Child, Stdio};

use crate::kube_node_faults::KubeNodeFaultInjector;
use crate::output_collector::ProcessOutputCollector;

/// A change of the status of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeStatusChange {
    /// In milliseconds of the Unix epoch.
    pub at_ms: i64,
    /// The pod.
    pub pod: String,
    /// The status code of `/readyz`; 0 without a response.
    pub code: u16,
    /// The role, such as leader or follower.
    pub role: String,
    /// Its term.
    pub term: u64,
}

/// A running observation, which ends when this is dropped.
#[derive(Debug)]
pub struct NodeStatusRecorder {
    child: Child,
    changes: ProcessOutputCollector<NodeStatusChange>,
}

impl NodeStatusRecorder {
    /// Observes pods, each given as `NAME=IP:PORT`, with `binary`, which is poll-nodes.
    ///
    /// # Panics
    /// When the binary cannot be run.
    pub fn new(machines: &KubeNodeFaultInjector, machine: &str, binary: &str, pods: &[String]) -> Self {
        let mut child = machines
            .command_in_network(machine, binary)
            .args(pods)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap_or_else(|error| panic!("cannot run {binary}: {error}"));
        let seen = ProcessOutputCollector::default();
        seen.collect_from(child.stdout.take(), parse);
        Self { child, changes: seen }
    }

    /// Returns the first change since a time that `is` accepts.
    pub fn first(
        &self,
        since: i64,
        is: impl Fn(&NodeStatusChange) -> bool,
    ) -> Result<NodeStatusChange, String> {
        let seen = self.changes.so_far();
        let found = seen.iter().find(|seen| seen.at_ms >= since && is(seen)).cloned();
        found.ok_or_else(|| format!("seen so far: {seen:#?}"))
    }
}

impl Drop for NodeStatusRecorder {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn parse(line: &str) -> Option<NodeStatusChange> {
    let mut words = line.split(' ');
    Some(NodeStatusChange {
        at_ms: words.next()?.parse().ok()?,
        pod: words.next()?.to_owned(),
        code: words.next()?.parse().ok()?,
        role: words.next()?.to_owned(),
        term: words.next()?.parse().ok()?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_is_parsed() {
        let expected = NodeStatusChange {
            at_ms: 1_000,
            pod: "demo-0".into(),
            code: 503,
            role: "leader".into(),
            term: 7,
        };
        assert_eq!(parse("1000 demo-0 503 leader 7"), Some(expected));
        assert_eq!(parse("1000 demo-0"), None);
    }
}
