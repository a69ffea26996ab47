//! Advice that depends on where a cluster runs.

use std::net::SocketAddr;

use raftlog_health::DeploymentAdvice;
use raftlog_net::address::raft_cluster;

/// The advice in findings.
pub(crate) const IN_FINDINGS: DeploymentAdvice = DeploymentAdvice {
    when_unreachable: demo,
    when_operator_managed,
};

/// The hint at `raftctl demo`, as the end of a sentence. It is empty unless all endpoints are on this host, where a demo would listen.
pub(crate) fn demo(endpoints: &[&str]) -> &'static str {
    let is_local = |endpoint: &&str| match endpoint.parse::<SocketAddr>() {
        Ok(address) => address.ip().is_loopback(),
        Err(_) => endpoint.starts_with("localhost:"),
    };
    if endpoints.iter().all(is_local) {
        "; `raftctl demo` starts a cluster on this host"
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
        assert!(demo(&["127.0.0.1:5001", "[::1]:5002", "localhost:5003"]).contains("raftctl demo"));
        assert_eq!((demo(&[pod]), demo(&["demo:5001"])), ("", ""));
        assert!(after_restore(pod, String::new()).contains("kubectl describe raft demo"));
        assert_eq!(after_restore("node1:5001", "by hand".into()), "by hand");
    }
}
