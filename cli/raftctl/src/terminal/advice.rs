//! Advice that depends on where a cluster runs.

use raftlog_health::{DeploymentAdvice, NodeObservation, UnreachableReason};
use raftlog_net::address::{is_loopback, raft_cluster};

/// The advice in findings.
pub(crate) const IN_FINDINGS: DeploymentAdvice = DeploymentAdvice {
    when_unreachable,
    when_operator_managed,
};

/// [`when_nothing_listens`], for nodes of which none responds.
pub(crate) fn when_unreachable(nodes: &[NodeObservation]) -> &'static str {
    let endpoints: Vec<&str> = nodes.iter().map(|node| node.endpoint.as_str()).collect();
    let refusing = nodes
        .iter()
        .filter(|node| node.unreachable_reason() == Some(UnreachableReason::ConnectionRefused));
    let refusing: Vec<&str> = refusing.map(|node| node.endpoint.as_str()).collect();
    when_nothing_listens(&endpoints, &refusing)
}

/// The end of a sentence about endpoints that cannot be reached, of which some are `refusing` connections. It may be empty.
pub(crate) fn when_nothing_listens(endpoints: &[&str], refusing: &[&str]) -> &'static str {
    let is_other_host = |endpoint: &&str| !is_loopback(endpoint) && raft_cluster(endpoint).is_none();
    if endpoints.iter().copied().all(is_loopback) {
        "; `raftctl demo` starts a cluster on this host"
    } else if refusing.iter().any(is_other_host) {
        "; a server without --tls-dir or --insecure listens only on loopback"
    } else {
        ""
    }
}

/// The advice for a node that is no member, if it is a pod of the operator. Nobody else should change the members of such a cluster.
pub(crate) fn when_operator_managed(address: &str) -> Option<String> {
    let name = raft_cluster(address)?;
    Some(format!(
        "the operator adds and removes members: `kubectl describe raft {name}` shows its progress"
    ))
}

/// The steps after the restore of the node with that address. `by_hand` are those without an operator.
pub(crate) fn after_restore(address: &str, by_hand: String) -> String {
    when_operator_managed(address).map_or(by_hand, |advice| format!("Once it runs, {advice}."))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pods_get_no_advice_for_hosts() {
        let pod = "demo-0.demo-peers.shop.svc:5001";
        let refused = |endpoints: &[&str]| when_nothing_listens(endpoints, endpoints);
        assert!(refused(&["127.0.0.1:5001", "[::1]:5002", "localhost:5003"]).contains("raftctl demo"));
        assert!(refused(&["node1:5001"]).contains("only on loopback"));
        assert_eq!(refused(&[pod]), "");
        assert_eq!(when_nothing_listens(&["demo:5001"], &[]), "");
        assert!(after_restore(pod, String::new()).contains("kubectl describe raft demo"));
        assert_eq!(after_restore("node1:5001", "by hand".into()), "by hand");
    }
}
