//! The calls that change or save the cluster itself.

use std::{future::Future, time::Duration};

use raftlog_proto::v1::{self, TransferLeadershipRequest, cluster_client::ClusterClient};
use tonic::{Code, Request, Response, Status, Streaming};

use super::{
    Client,
    call_spec::{ClientCallSpec, RpcMutationTarget},
};
use crate::{connection::GrpcConnection, endpoint::Endpoint, error::Error};

impl Client {
    /// Transfers leadership to `node`, or to a voter that the leader selects. Returns the new leader and its term.
    ///
    /// If an endpoint does not serve the gRPC service `Cluster`, the call goes to the peer address that the node reports.
    pub async fn transfer_leadership(&self, node: Option<u32>) -> Result<(v1::Leader, u64), Error> {
        let message = TransferLeadershipRequest {
            node: node.unwrap_or(0),
        };
        let call = ClientCallSpec {
            action: "transfer leadership",
            timeout: self.options().timeout,
            writes: RpcMutationTarget::Nothing,
            repeatable: false,
        };
        let response = self
            .call_cluster(call, message, |mut cluster, request| async move {
                cluster.transfer_leadership(request).await
            })
            .await?
            .0;
        let leader = response.leader.ok_or_else(|| {
            Error::Failed("the answer does not name the new leader: see `raftctl status`".to_owned())
        })?;
        Ok((leader, response.term))
    }

    /// Changes the members of the cluster, and returns the committed configuration after the change. Retries until a response or the
    /// timeout; a change that is already made is not made again.
    ///
    /// If an endpoint does not serve the gRPC service `Cluster`, the call goes to the peer address that the node reports.
    pub async fn change_membership(
        &self,
        request: v1::ChangeMembershipRequest,
    ) -> Result<v1::Configuration, Error> {
        let call = ClientCallSpec {
            action: "change the membership",
            timeout: self.options().timeout,
            writes: if request.dry_run {
                RpcMutationTarget::Nothing
            } else {
                RpcMutationTarget::Membership
            },
            repeatable: true,
        };
        let response = self
            .call_cluster(call, request, |mut cluster, request| async move {
                cluster.change_membership(request).await
            })
            .await?
            .0;
        Ok(response.configuration.unwrap_or_default())
    }

    /// Raises the feature level to the highest of the leader's version. This cannot be undone. Returns the levels before and after the
    /// call, or is rejected with `FEATURE_UNAVAILABLE` if a member holds the level back.
    pub async fn raise_feature_level(&self) -> Result<v1::RaiseFeatureLevelResponse, Error> {
        let call = ClientCallSpec {
            action: "raise the feature level",
            timeout: self.options().timeout,
            writes: RpcMutationTarget::FeatureLevel,
            repeatable: true,
        };
        let message = v1::RaiseFeatureLevelRequest {};
        let raising = self.call_cluster(call, message, |mut cluster, request| async move {
            cluster.raise_feature_level(request).await
        });
        Ok(raising.await?.0)
    }

    /// Lets a member that lacks history go on without it. This cannot be undone. It is rejected with `NOT_APPLICABLE` while another member
    /// has the history or may have it.
    pub async fn accept_history_loss(
        &self,
        message: v1::AcceptHistoryLossRequest,
    ) -> Result<v1::AcceptHistoryLossResponse, Error> {
        let call = ClientCallSpec {
            action: "accept the loss of history",
            timeout: self.options().timeout,
            writes: if message.dry_run {
                RpcMutationTarget::Nothing
            } else {
                RpcMutationTarget::History
            },
            repeatable: message.dry_run,
        };
        let accepting = self.call_cluster(call, message, |mut cluster, request| async move {
            cluster.accept_history_loss(request).await
        });
        Ok(accepting.await?.0)
    }

    /// Has a node store a snapshot of all operations that it has executed. Returns its description, and the endpoint for
    /// [`Client::download_snapshot`].
    ///
    /// If an endpoint does not serve the gRPC service `Cluster`, the call goes to the peer address that the node reports.
    pub async fn take_snapshot(&self) -> Result<(v1::TakeSnapshotResponse, Endpoint), Error> {
        let call = ClientCallSpec {
            action: "take a snapshot",
            timeout: self.options().timeout,
            writes: RpcMutationTarget::Nothing,
            repeatable: true,
        };
        let message = v1::TakeSnapshotRequest {};
        self.call_cluster(call, message, |mut cluster, request| async move {
            cluster.take_snapshot(request).await
        })
        .await
    }

    /// Returns a page of the committed table of consumers, as an archive stores it.
    pub async fn export_consumers(
        &self,
        message: v1::ExportConsumersRequest,
    ) -> Result<v1::ExportConsumersResponse, Error> {
        let call = ClientCallSpec {
            action: "export the consumers",
            timeout: self.options().timeout,
            writes: RpcMutationTarget::Nothing,
            repeatable: true,
        };
        let exporting = self.call_cluster(call, message, |mut cluster, request| async move {
            cluster.export_consumers(request).await
        });
        Ok(exporting.await?.0)
    }

    /// Like [`Client::export_consumers`], as one attempt at one node. This is no stable interface.
    #[doc(hidden)]
    pub async fn export_consumers_of(
        &self,
        endpoint: &Endpoint,
        request: v1::ExportConsumersRequest,
        timeout: Duration,
    ) -> Option<v1::ExportConsumersResponse> {
        let export = async {
            let channel = self.connect_within(endpoint, timeout).await.ok()?;
            ClusterClient::new(channel).export_consumers(request).await.ok()
        };
        Some(tokio::time::timeout(timeout, export).await.ok()??.into_inner())
    }

    /// Downloads a snapshot from a node, starting at an offset. Errors are not retried, neither of this call nor of the stream.
    pub async fn download_snapshot(
        &self,
        endpoint: &Endpoint,
        request: v1::DownloadSnapshotRequest,
    ) -> Result<Streaming<v1::DownloadSnapshotResponse>, Status> {
        let timeout = self.options().timeout;
        let connected = self.connect_within(endpoint, timeout).await;
        let channel = connected.map_err(|failed| Status::unavailable(failed.message))?;
        let answer = match ClusterClient::new(channel.clone())
            .download_snapshot(request)
            .await
        {
            Err(status) if status.code() == Code::Unimplemented => {
                let peer = self.peer_channel(channel, timeout).await?;
                ClusterClient::new(peer).download_snapshot(request).await
            }
            answer => answer,
        };
        answer
            .map(Response::into_inner)
            .inspect_err(|status| drop(self.attempt_failed(endpoint, status)))
    }

    /// Calls the gRPC service `Cluster` at the endpoint, or at its peer address if the endpoint does not serve it.
    pub(crate) async fn call_cluster<M, T, F>(
        &self,
        call: ClientCallSpec,
        message: M,
        method: impl Fn(ClusterClient<GrpcConnection>, Request<M>) -> F,
    ) -> Result<(T, Endpoint), Error>
    where
        M: Clone,
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let method = &method;
        let message = &message;
        let answer = self.call(call, |channel, remaining| async move {
            let request = || {
                let mut request = Request::new(message.clone());
                request.set_timeout(remaining);
                request
            };
            match method(ClusterClient::new(channel.clone()), request()).await {
                Err(status) if status.code() == Code::Unimplemented => {
                    let peer = self.peer_channel(channel, remaining).await?;
                    method(ClusterClient::new(peer), request()).await
                }
                answer => answer,
            }
        });
        answer.await
    }
}
