//! The leader's part of a call: it passes the call to its replicator, together with the client's permissions and its own commit index.

use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use raftlog_consumer_model::calls::start_of;
use raftlog_core::NodeRole;
use raftlog_model::feature::FeatureLevelBlocker;
use raftlog_model::ids::OperationIndex;
use raftlog_proto::v1::consumer_call::Request;
use raftlog_proto::v1::consumer_start::At;
use raftlog_proto::{error, reason, v1};
use raftlog_replicate_log::relayed::{BEFORE_START, LAST_POSSIBLE_ERASURE, OUTSIDE_PREFIXES, UNCHECKED};
use raftlog_time::UnixMicros;
use tokio::time::Instant;
use tonic::Status;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::metadata::AsciiMetadataValue;

use super::kind::ConsumerRpcCategory;
use super::{ConsumerRouter, encoded, errors, guard, identity};
use crate::grpc::origin::RequestCallerInfo;

/// A leader serves consumers only a moment after its election, and after its replicator has connected. A call is repeated for this long.
const RETRY_TIMEOUT: Duration = Duration::from_secs(1);
const RETRY_WAIT: Duration = Duration::from_millis(25);
const CALL_CONSUMERS: &str = "/raftlog.v1.Replicator/CallConsumers";

impl ConsumerRouter {
    /// Passes a call to this node's replicator. The call is retried briefly while the replicator does not serve consumers yet.
    pub(super) async fn serve_as_leader(
        &self,
        mut request: Request,
        origin: &RequestCallerInfo,
    ) -> Result<Bytes, Status> {
        let guard = &self.node.guard;
        let kind = ConsumerRpcCategory::of(&request);
        let patient_until = Instant::now() + RETRY_TIMEOUT;
        loop {
            let caller = guard.consumer_caller(identity(origin));
            let response = tokio::select! {
                biased;
                // The access rules have changed while the pull waits. It is sent again with the new permissions, and does not wait again.
                () = guard.consumer_caller_changed(identity(origin), &caller), if kind == ConsumerRpcCategory::Pull => {
                    if let Request::Pull(pull) = &mut request {
                        pull.wait_milliseconds = Some(0);
                    }
                    continue;
                }
                response = self.call_replicator(&request, caller.clone(), origin) => response,
            };
            let reason = response.as_ref().err().and_then(error::reason_of);
            if !matches!(reason.as_deref(), Some(reason::NO_LEADER | reason::NO_REPLICATOR)) {
                return response;
            }
            let next = Instant::now() + RETRY_WAIT;
            let status = self.node.core.published();
            let is_in_time = origin.execution_deadline().is_none_or(|until| next < until);
            let is_patient = next < patient_until || status.lacks_served_level;
            if !(status.role == NodeRole::Leader && is_in_time && is_patient) {
                return response;
            }
            tokio::time::sleep_until(next).await;
        }
    }

    async fn call_replicator(
        &self,
        request: &Request,
        caller: v1::ConsumerCaller,
        origin: &RequestCallerInfo,
    ) -> Result<Bytes, Status> {
        let guard = &self.node.guard;
        let commit = self.commit_index(ConsumerRpcCategory::of(request)).await?;
        let published = self.node.core.published();
        let is_rising = published.lacks_served_level
            || published.feature_level_blocker == Some(FeatureLevelBlocker::Raising);
        match guard::check_level(request, published.feature_level) {
            Err(_) if is_rising => return Err(errors::no_leader("the feature level is rising: try again")),
            checked => checked?,
        }
        let before_start = self.before_start(request).await;
        let channel = self.upstream.for_consumers().await;
        let channel = channel.map_err(errors::no_replicator)?;
        let is_member = |id| published.configuration.member(id).is_some();
        let without_request = v1::ConsumerCall {
            member_id: published.member_id.get(),
            caller: Some(caller),
            commit_index: commit.0,
            request: None,
            affordable_pool_size: self.node.core.pool_capacity().of_cluster(is_member),
        };
        // The request is appended as the last field, so that it need not be copied for each attempt.
        let mut message = Vec::with_capacity(without_request.encoded_len() + request.encoded_len());
        without_request.encode(&mut message).expect("a vector grows");
        request.encode(&mut message);
        let mut call = tonic::Request::new(message);
        if let Some(index) = before_start {
            call.metadata_mut().insert(BEFORE_START, index.0.into());
        }
        // The status of a leader covers the entries of all earlier leaders.
        if matches!(request, Request::Pull(_)) && published.role == NodeRole::Leader {
            call.metadata_mut()
                .insert(LAST_POSSIBLE_ERASURE, published.last_possible_erasure.0.into());
        }
        if !guard.has_rules() {
            call.metadata_mut()
                .insert(UNCHECKED, AsciiMetadataValue::from_static("1"));
        }
        let response = encoded::call(channel, PathAndQuery::from_static(CALL_CONSUMERS), call).await;
        let response = response.map_err(|status| {
            if let Some(outside) = status.metadata().get_bin(OUTSIDE_PREFIXES) {
                let outside = outside.to_bytes().unwrap_or_default();
                guard.outside_prefixes(identity(origin), String::from_utf8_lossy(&outside).lines())
            } else {
                errors::from_replicator(&status)
            }
        })?;
        encoded::first_field(response).ok_or_else(errors::connection_broken)
    }

    /// If the start of the request is a time, returns an index up to which all operations are earlier: see [`BEFORE_START`].
    async fn before_start(&self, request: &Request) -> Option<OperationIndex> {
        let At::TimeMicros(time) = start_of(request)? else {
            return None;
        };
        let _asking = self.core_requests.acquire().await;
        Some(self.node.core.last_snapshot_before(UnixMicros(time)).await)
    }

    /// The index up to which the response has to take operations into account.
    async fn commit_index(&self, kind: ConsumerRpcCategory) -> Result<OperationIndex, Status> {
        let index = match kind {
            // Workers need no confirmation that this node still leads: the leases of a deposed leader only cause repeated deliveries. A
            // status from such a leader would be outdated.
            ConsumerRpcCategory::Pull | ConsumerRpcCategory::Acknowledge => {
                self.node.core.leader_commit().get()
            }
            ConsumerRpcCategory::ReadOnly | ConsumerRpcCategory::Command => {
                let _asking = self.core_requests.acquire().await;
                self.node.core.confirmed_commit_index().await
            }
        };
        index.ok_or_else(|| errors::no_leader("this node could not confirm that it still leads: try again"))
    }
}
