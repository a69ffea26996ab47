//! `RaiseFeatureLevel`: asks the leader to raise the feature level, and waits for the result.

use std::time::Duration;

use raftlog_core::{NodeInput, NodeRole};
use raftlog_model::feature::{FeatureLevel, FeatureLevelBlocker};
use raftlog_proto::{error, reason, v1};
use tonic::{Code, Status};

use crate::grpc::cluster::ClusterService;
use crate::grpc::origin::RequestCallerInfo;
use crate::grpc::{forward, rejection};
use crate::wire;

/// Maximum time for the call, and the default if the caller sets no deadline.
const RAISE_TIMEOUT_MAX: Duration = Duration::from_secs(30);

impl ClusterService {
    /// Raises the level, or forwards the call to the leader.
    pub(super) async fn raise(
        &self,
        origin: &RequestCallerInfo,
        timeout: Option<Duration>,
    ) -> Result<v1::RaiseFeatureLevelResponse, Status> {
        let timeout = timeout.map_or(RAISE_TIMEOUT_MAX, |timeout| timeout.min(RAISE_TIMEOUT_MAX));
        let raised = tokio::time::timeout(timeout, self.route_raise(origin, timeout)).await;
        raised.unwrap_or_else(|_| {
            let message = "the feature level was not raised within the deadline, and may still be raised; repeat the call";
            Err(error::status(Code::DeadlineExceeded, reason::TIMED_OUT, message))
        })
    }

    async fn route_raise(
        &self,
        origin: &RequestCallerInfo,
        timeout: Duration,
    ) -> Result<v1::RaiseFeatureLevelResponse, Status> {
        let status = self.core.published();
        match (&status.leader, status.role) {
            (_, NodeRole::Leader) => Ok(v1::RaiseFeatureLevelResponse {
                previous_level: wire::level_to_wire(status.feature_level),
                level: self.raise_as_leader(status.feature_level).await?,
            }),
            (Some(leader), _) if !origin.is_forwarded => {
                let request = v1::RaiseFeatureLevelRequest {};
                let (address, mut client, request) =
                    self.to_leader(request, leader, origin, Some(timeout)).await?;
                match client.raise_feature_level(request).await {
                    Ok(response) => Ok(response.into_inner()),
                    Err(status) => Err(forward::failure(&address, &status)),
                }
            }
            (leader, _) => Err(rejection::no_leader(leader.as_ref())),
        }
    }

    /// Waits until the highest level that all members support is committed, and returns it. It may be below the highest level of this
    /// version.
    async fn raise_as_leader(&self, previous: Option<FeatureLevel>) -> Result<u32, Status> {
        let mut watch = self.core.watch();
        loop {
            watch.mark_unchanged();
            // The input is repeated in each round, because the request lapses if a member has been away for a moment.
            self.core.input(NodeInput::RaiseFeatureLevel).await;
            let status = self.core.status().await;
            let level = wire::level_to_wire(status.feature_level);
            if status.feature_level >= Some(status.supports.max()) {
                return Ok(level);
            }
            match status.feature_level_blocker {
                Some(blocker) if blocker.node().is_some() && status.feature_level > previous => {
                    return Ok(level);
                }
                Some(blocker) if blocker.node().is_some() => return Err(blocked_error(blocker)),
                Some(_) if watch.changed().await.is_ok() => {}
                _ => {
                    let message = "leadership was lost before the feature level was raised: the outcome is unknown; repeat the call";
                    return Err(error::status(Code::Aborted, reason::LEADERSHIP_LOST, message));
                }
            }
        }
    }
}

fn blocked_error(blocker: FeatureLevelBlocker) -> Status {
    let message = format!("the feature level cannot be raised: {blocker}");
    error::status(Code::FailedPrecondition, reason::FEATURE_UNAVAILABLE, message)
}
