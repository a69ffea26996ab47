//! The calls to peers while the cluster forms: for their status, and Bootstrap.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{anyhow, bail};
use raftlog_core::{NodeInput, PeerBootstrapState};
use raftlog_model::ids::{ClusterId, MemberId, NodeNumber};
use raftlog_model::member::RaftMember;
use raftlog_proto::v1::{self, cluster_client::ClusterClient};
use tokio::task::{AbortHandle, JoinSet};
use tonic::transport::Channel;

use crate::handle::NodeCoreHandle;
use crate::peers::connect::PeerDialer;
use crate::peers::reach;
use crate::wire;

/// Timeout of a call, including the connection attempt.
const CALL_TIMEOUT: Duration = Duration::from_secs(1);

/// The calls in progress: for each peer the latest status request and the latest Bootstrap.
pub(crate) struct ClusterFormationClient {
    core: NodeCoreHandle,
    dialer: PeerDialer,
    calls: JoinSet<()>,
    status_calls: BTreeMap<NodeNumber, AbortHandle>,
    bootstrap_calls: BTreeMap<NodeNumber, AbortHandle>,
}

impl ClusterFormationClient {
    pub(crate) fn new(core: NodeCoreHandle, dialer: PeerDialer) -> Self {
        Self {
            core,
            dialer,
            calls: JoinSet::new(),
            status_calls: BTreeMap::new(),
            bootstrap_calls: BTreeMap::new(),
        }
    }

    /// Requests the status of a peer, and reports it to the core, or that the peer is unreachable.
    pub(crate) fn probe(&mut self, node: NodeNumber, address: String) {
        while self.calls.try_join_next().is_some() {}
        let core = self.core.clone();
        let dialer = self.dialer.clone();
        let call = self.calls.spawn(async move {
            let report = match tokio::time::timeout(CALL_TIMEOUT, status_of(&dialer, &address)).await {
                Ok(Ok(report)) => report,
                Ok(Err(why)) => {
                    tracing::debug!(
                        peer = node,
                        "asked Node {node} at {address} for its status: {why}"
                    );
                    PeerBootstrapState::Unreachable
                }
                Err(_) => PeerBootstrapState::Unreachable,
            };
            core.input(NodeInput::PeerReport { node, report }).await;
        });
        if let Some(previous) = self.status_calls.insert(node, call) {
            previous.abort();
        }
    }

    /// Sends Bootstrap to a peer. The core learns the result from the peer's next status.
    pub(crate) fn bootstrap(
        &mut self,
        node: NodeNumber,
        address: String,
        cluster_id: ClusterId,
        to_member: MemberId,
        members: &[RaftMember],
    ) {
        let request = v1::BootstrapRequest {
            cluster_id: cluster_id.get(),
            members: wire::members_to_wire(members),
            to_member: to_member.get(),
        };
        let dialer = self.dialer.clone();
        let call = self.calls.spawn(async move {
            match tokio::time::timeout(CALL_TIMEOUT, send_bootstrap(&dialer, &address, request)).await {
                Ok(Ok(())) => {}
                Ok(Err(why)) => {
                    tracing::warn!(peer = node, "Node {node} at {address} refuses Bootstrap: {why}");
                }
                Err(_) => tracing::debug!(
                    peer = node,
                    "Node {node} at {address} did not answer Bootstrap in time"
                ),
            }
        });
        if let Some(previous) = self.bootstrap_calls.insert(node, call) {
            previous.abort();
        }
    }
}

/// Connects to a node whose member ID is not known yet. This fails if the node's name cannot be resolved now: another node may have its
/// last address, and without an ID nothing would show that.
async fn connect(dialer: &PeerDialer, address: &str) -> anyhow::Result<Channel> {
    let connection = dialer.open(address, CALL_TIMEOUT).await?;
    if connection.is_remembered {
        bail!("its name cannot be resolved");
    }
    Ok(connection.channel)
}

async fn status_of(dialer: &PeerDialer, address: &str) -> anyhow::Result<PeerBootstrapState> {
    let channel = connect(dialer, address).await?;
    let status = reach::status(channel).await?;
    Ok(wire::peer_report(status)?)
}

async fn send_bootstrap(
    dialer: &PeerDialer,
    address: &str,
    request: v1::BootstrapRequest,
) -> anyhow::Result<()> {
    let channel = connect(dialer, address).await?;
    let mut client = ClusterClient::new(channel);
    client
        .bootstrap(request)
        .await
        .map_err(|status| anyhow!("{}", status.message()))?;
    Ok(())
}
