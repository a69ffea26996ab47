//! Calls to the Cluster service of nodes.

use std::time::Duration;

use anyhow::anyhow;
use raftlog_proto::v1::cluster_client::ClusterClient;
use raftlog_proto::v1::{BootstrapRequest, ChangeMembershipRequest, TransferLeadershipRequest};
use tonic::transport::Channel;

use crate::controller::observe::dialer::PodDialer;

/// The time limit of a call. A change is complete, or a successor elected, within one or two election timeouts.
const CALL_TIMEOUT: Duration = Duration::from_secs(15);

pub(super) async fn bootstrap(
    dialer: &PodDialer,
    ip: &str,
    request: &BootstrapRequest,
) -> anyhow::Result<()> {
    call_node(dialer, ip, async |mut client| {
        client.bootstrap(request.clone()).await.map(drop)
    })
    .await
}

pub(super) async fn change(
    dialer: &PodDialer,
    ip: &str,
    request: &ChangeMembershipRequest,
) -> anyhow::Result<()> {
    call_node(dialer, ip, async |mut client| {
        let request = with_timeout(request.clone());
        client.change_membership(request).await.map(drop)
    })
    .await
}

pub(super) async fn transfer(dialer: &PodDialer, ip: &str, to: u32) -> anyhow::Result<()> {
    call_node(dialer, ip, async |mut client| {
        let request = with_timeout(TransferLeadershipRequest { node: to });
        client.transfer_leadership(request).await.map(drop)
    })
    .await
}

fn with_timeout<T>(request: T) -> tonic::Request<T> {
    let mut request = tonic::Request::new(request);
    request.set_timeout(CALL_TIMEOUT);
    request
}

async fn call_node(
    dialer: &PodDialer,
    ip: &str,
    method: impl AsyncFnOnce(ClusterClient<Channel>) -> Result<(), tonic::Status>,
) -> anyhow::Result<()> {
    let response = async {
        let channel = dialer.connect(ip).await?;
        let response = method(ClusterClient::new(channel)).await;
        response.map_err(|status| anyhow!("{}", status.message()))
    };
    match tokio::time::timeout(CALL_TIMEOUT, response).await {
        Ok(response) => response,
        Err(_) => Err(anyhow!("no response within {} s", CALL_TIMEOUT.as_secs())),
    }
}
