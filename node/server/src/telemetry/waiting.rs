//! Reports on stderr why a node belongs to no cluster. Otherwise a node that was started by hand would wait in silence.

use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

use crate::PROGRAM;
use crate::config::NodeServerConfig;
use raftlog_core::NodeCoreStatus;
use raftlog_process::systemd::{JournalPriority, print_to_stderr};

/// Time for nodes that start together to form a cluster, before the first report and between reports.
const FORMATION_GRACE: Duration = Duration::from_secs(5);

/// Reports each reason, until the node belongs to a cluster.
pub(crate) async fn report(
    config: &NodeServerConfig,
    mut status: watch::Receiver<std::sync::Arc<NodeCoreStatus>>,
) {
    let mut report_at = Instant::now();
    if !config.peers.is_empty() {
        report_at += FORMATION_GRACE;
    }
    let mut reported = None;
    loop {
        let reason = {
            let status = status.borrow_and_update();
            if status.cluster_id.is_some() {
                return;
            }
            status.waiting_for.clone()
        };
        tokio::select! {
            changed = status.changed() => if changed.is_err() {
                return;
            },
            () = tokio::time::sleep_until(report_at), if reason.is_some() && reason != reported => {
                if let Some(reason) = &reason {
                    print_to_stderr(JournalPriority::Warning, &format!("{PROGRAM}: {}", line(config, reason)));
                }
                reported = reason;
                report_at = Instant::now() + FORMATION_GRACE;
            }
        }
    }
}

fn line(config: &NodeServerConfig, reason: &str) -> String {
    let NodeServerConfig {
        node, client_address, ..
    } = config;
    let hint = match raftlog_net::address::raft_cluster(client_address) {
        _ if !config.peers.is_empty() => String::new(),
        Some(name) => format!(". The operator adds it: `kubectl describe raft {name}` shows its progress"),
        None => format!(
            ". Add it with `raftctl member add {client_address}`, or give --peer to form a cluster; `raftctl demo` starts a cluster on \
             this host"
        ),
    };
    format!("Node {node} {reason}{hint}")
}
