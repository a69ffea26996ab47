//! The log lines that trace each operation through the cluster. Scripts rely on their exact text.

use std::fmt;
use std::sync::LazyLock;

use raftlog_model::ids::{MemberId, NodeNumber, Term};
use raftlog_process::systemd::LogDestination;
use raftlog_raft::membership::MembershipConfig;
use raftlog_telemetry::rate_limited_log::{RateLimitedLogLine, RateLimitedLogger, SuppressedLogLineMetrics};
use tokio::runtime::Handle;

/// The `tracing` target of lines about messages between nodes. It does not change with the module, because filters in `RUST_LOG` name it:
/// `info,raftlog_server::lines=off` omits heartbeats.
const TARGET: &str = "raftlog_server::lines";

/// The name of a member in log lines: its node number, or its member ID if the configuration does not list it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum MemberDisplayName {
    Node(NodeNumber),
    Member(MemberId),
}

/// The name of a member according to `configuration`.
pub(crate) fn member_name(configuration: &MembershipConfig, member: MemberId) -> MemberDisplayName {
    configuration
        .member(member)
        .map_or(MemberDisplayName::Member(member), |member| {
            MemberDisplayName::Node(member.node)
        })
}

impl MemberDisplayName {
    fn node(self) -> Option<NodeNumber> {
        match self {
            Self::Node(node) => Some(node),
            Self::Member(_) => None,
        }
    }
}

impl fmt::Display for MemberDisplayName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node(node) => node.fmt(f),
            Self::Member(member) => member.fmt(f),
        }
    }
}

/// The lines that are printed for each request. Each kind has its own rate limit.
#[derive(Debug, Clone)]
pub(crate) struct RateLimitedRequestLogs {
    pub(crate) submit: RateLimitedLogger<SubmitReceivedLogLine>,
    pub(crate) forward: RateLimitedLogger<ForwardToLeaderLogLine>,
    pub(crate) replicate: RateLimitedLogger<SendToReplicatorLogLine>,
}

impl RateLimitedRequestLogs {
    pub(crate) fn new(suppressed: &SuppressedLogLineMetrics, runtime: &Handle) -> Self {
        Self {
            submit: RateLimitedLogger::new(suppressed, runtime.clone()),
            forward: RateLimitedLogger::new(suppressed, runtime.clone()),
            replicate: RateLimitedLogger::new(suppressed, runtime.clone()),
        }
    }

    /// Prints all lines that are held back, at the end of the process.
    pub(crate) fn flush(&self) {
        self.submit.flush();
        self.forward.flush();
        self.replicate.flush();
    }
}

/// A client has called this node.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SubmitReceivedLogLine {
    pub(crate) node: NodeNumber,
    pub(crate) method: &'static str,
}

impl RateLimitedLogLine for SubmitReceivedLogLine {}

impl fmt::Display for SubmitReceivedLogLine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "Node {} runs RPC {} called by a client.",
            self.node, self.method
        )
    }
}

/// This node forwards a request to the leader.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ForwardToLeaderLogLine {
    pub(crate) node: NodeNumber,
    pub(crate) leader: NodeNumber,
}

impl RateLimitedLogLine for ForwardToLeaderLogLine {
    fn peer(&self) -> Option<NodeNumber> {
        Some(self.leader)
    }
}

impl fmt::Display for ForwardToLeaderLogLine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "Node {} forwards client req to Leader {}",
            self.node, self.leader
        )
    }
}

/// This node sends operations or a commit index to its replicator.
#[derive(Debug, Clone)]
pub(crate) struct SendToReplicatorLogLine {
    pub(crate) node: NodeNumber,
    pub(crate) replicator: std::sync::Arc<str>,
}

impl RateLimitedLogLine for SendToReplicatorLogLine {}

impl fmt::Display for SendToReplicatorLogLine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "Node {} sends RPC ReplicateLog to Node {}",
            self.node, self.replicator
        )
    }
}

/// In the journal, heartbeats have the level debug, because they would displace the lines of all services of the host.
fn heartbeat(peer: MemberDisplayName, term: Term, line: fmt::Arguments<'_>) {
    static DESTINATION: LazyLock<LogDestination> = LazyLock::new(|| LogDestination::of(std::io::stdout()));
    match *DESTINATION {
        LogDestination::Journal => {
            tracing::debug!(target: TARGET, peer = peer.node(), term = term.0, "{line}");
        }
        LogDestination::Other => tracing::info!(target: TARGET, peer = peer.node(), term = term.0, "{line}"),
    }
}

/// This node sends a heartbeat as leader.
pub(crate) fn sends_heartbeat(leader: NodeNumber, to: MemberDisplayName, term: Term) {
    heartbeat(
        to,
        term,
        format_args!("Leader Node {leader} sends AppendEntries (Heartbeat) to Node {to}"),
    );
}

/// This node receives a heartbeat.
pub(crate) fn runs_append_entries(node: NodeNumber, by: MemberDisplayName, term: Term) {
    heartbeat(
        by,
        term,
        format_args!("Node {node} runs RPC AppendEntries called by Node {by}"),
    );
}

/// This node receives the offer of a leader's snapshot.
pub(crate) fn runs_install_snapshot(node: NodeNumber, by: MemberDisplayName, term: Term) {
    tracing::info!(target: TARGET, peer = by.node(), term = term.0, "Node {node} runs RPC InstallSnapshot called by Node {by}");
}

/// This node requests a vote as candidate.
pub(crate) fn sends_request_vote(node: NodeNumber, to: MemberDisplayName, term: Term) {
    tracing::info!(target: TARGET, peer = to.node(), term = term.0, "Node {node} sends RPC RequestVote to Node {to}");
}

/// This node receives a request for its vote.
pub(crate) fn runs_request_vote(node: NodeNumber, by: MemberDisplayName, term: Term) {
    tracing::info!(target: TARGET, peer = by.node(), term = term.0, "Node {node} runs RPC RequestVote called by Node {by}");
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use tracing::span::{Attributes, Id, Record};
    use tracing::{Event, Metadata, Subscriber};

    use super::*;

    /// Collects the target of every event.
    #[derive(Default)]
    struct TracingTargetCollector(Mutex<Vec<String>>);

    impl Subscriber for TracingTargetCollector {
        fn enabled(&self, _: &Metadata<'_>) -> bool {
            true
        }

        fn new_span(&self, _: &Attributes<'_>) -> Id {
            Id::from_u64(1)
        }

        fn record(&self, _: &Id, _: &Record<'_>) {}

        fn record_follows_from(&self, _: &Id, _: &Id) {}

        fn event(&self, event: &Event<'_>) {
            self.0.lock().unwrap().push(event.metadata().target().to_owned());
        }

        fn enter(&self, _: &Id) {}

        fn exit(&self, _: &Id) {}
    }

    #[test]
    fn log_filters_find_lines_about_messages_by_their_module() {
        let targets = Arc::new(TracingTargetCollector::default());
        tracing::subscriber::with_default(Arc::clone(&targets), || {
            sends_heartbeat(1, MemberDisplayName::Node(2), Term(1));
            runs_append_entries(2, MemberDisplayName::Node(1), Term(1));
            runs_install_snapshot(2, MemberDisplayName::Node(1), Term(1));
            sends_request_vote(1, MemberDisplayName::Node(2), Term(1));
            runs_request_vote(2, MemberDisplayName::Node(1), Term(1));
        });
        assert_eq!(*targets.0.lock().unwrap(), ["raftlog_server::lines"; 5]);
    }

    #[test]
    fn lines_have_the_documented_text() {
        for (line, expected) in [
            (
                SubmitReceivedLogLine {
                    node: 1,
                    method: "SubmitClientRequest",
                }
                .to_string(),
                "Node 1 runs RPC SubmitClientRequest called by a client.",
            ),
            (
                ForwardToLeaderLogLine { node: 1, leader: 2 }.to_string(),
                "Node 1 forwards client req to Leader 2",
            ),
            (
                SendToReplicatorLogLine {
                    node: 1,
                    replicator: "q4node1".into(),
                }
                .to_string(),
                "Node 1 sends RPC ReplicateLog to Node q4node1",
            ),
            (MemberDisplayName::Node(3).to_string(), "3"),
            (
                MemberDisplayName::Member(MemberId::new(0xab).unwrap()).to_string(),
                "00000000000000ab",
            ),
        ] {
            assert_eq!(line, expected);
        }
    }
}
