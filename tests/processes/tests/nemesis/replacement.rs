//! Replaces a pod that lost its directories, while other faults occur. It repeats `raftctl member replace` until it
//! succeeds, as a user would.

use processes::cluster::TestCluster;
use processes::process::TestProcess;

/// The replacement of a pod, with the running raftctl.
#[derive(Debug)]
pub(crate) struct LostPodReplacement {
    node: u32,
    raftctl: Option<TestProcess>,
}

impl LostPodReplacement {
    /// Prepares a replacement.
    pub(crate) fn of(node: u32) -> Self {
        Self { node, raftctl: None }
    }

    /// Continues the replacement, and returns whether it is complete.
    pub(crate) async fn is_complete(&mut self, cluster: &mut TestCluster) -> bool {
        if let Some(raftctl) = &mut self.raftctl {
            let Some(status) = raftctl.try_status() else {
                return false;
            };
            if status.success() {
                return true;
            }
            println!(
                "node {} is not replaced yet: {}",
                self.node,
                raftctl.stderr().join(" ")
            );
            // The response to an earlier attempt may have been lost.
            if is_member(cluster, self.node).await {
                return true;
            }
        }
        let number = self.node.to_string();
        let address = cluster.address(self.node).to_string();
        let arguments = ["member", "replace", &number, &address, "--timeout", "10s"];
        self.raftctl = Some(cluster.start_raftctl("replace", &arguments));
        false
    }
}

/// Whether the running node is the only member with its number in the committed configuration, and a voter.
async fn is_member(cluster: &TestCluster, node: u32) -> bool {
    let Ok(status) = cluster.status(node).await else {
        return false;
    };
    let configuration = status.configuration.unwrap_or_default();
    let mut namesakes = configuration.members.iter().filter(|member| member.node == node);
    let is_voter = namesakes.all(|member| member.member_id == status.member_id && member.voter);
    let is_stable = configuration.old_voters.is_empty() && configuration.version <= status.commit_log_index;
    is_stable && is_voter && configuration.members.iter().any(|member| member.node == node)
}
