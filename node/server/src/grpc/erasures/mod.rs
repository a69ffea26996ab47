//! The service Erasures. The leader checks a request, has its replicator find the range, and appends the `$erase` operation. Each member
//! then carries it out by itself.

mod aged;
mod preconditions;
mod schedules;

use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use futures::future::join_all;
use raftlog_access::{CallerIdentity, Permission, audit_erasure};
use raftlog_core::LeaderInfo;
use raftlog_model::ids::OperationIndex;
use raftlog_model::lineage::is_after_erasure;
use raftlog_model::member::RaftMember;
use raftlog_model::submission::SubmissionOperations;
use raftlog_proto::v1::{self, ErasureState, erasures_client::ErasuresClient, erasures_server::Erasures};
use raftlog_proto::{error, reason};
use raftlog_replicate_log::erasure::{ErasureSelection, check_slips, time_limit};
use raftlog_replicate_log::history_requests::{ErasureProgressRequest, ErasureRangeRequest};
use tokio::sync::Semaphore;
use tokio::time::timeout;
use tonic::transport::Channel;
use tonic::{Code, Request, Response, Status};

use crate::grpc::forward::{ForwardedAuthRequirement, RequestForwardingContext};
use crate::grpc::operations::{LocalOrLeaderRoute, OperationsService};
use crate::grpc::origin::RequestCallerInfo;
use crate::grpc::rejection;
use crate::replicator::member_history::HistoryRequestRouter;

/// Maximum time for a call, and the default if the caller sets no deadline.
const CALL_TIMEOUT_MAX: Duration = Duration::from_mins(1);
/// This many calls query replicators at a time. The others wait, within the node's limit on requests in progress.
const REPLICATOR_CALLS_MAX: usize = 8;

/// The implementation of the service Erasures. Clones share its state.
#[derive(Clone)]
pub(crate) struct ErasureService {
    operations: OperationsService,
    history: Arc<HistoryRequestRouter>,
    replicator_calls: Arc<Semaphore>,
    /// These searches may outlive their calls, and must not block `GetErasure`.
    firing_searches: Arc<Semaphore>,
}

#[tonic::async_trait]
impl Erasures for ErasureService {
    async fn erase(&self, request: Request<v1::EraseRequest>) -> Result<Response<v1::EraseResponse>, Status> {
        let origin = self.operations.origin(&request)?;
        self.operations
            .respond(self.begin(request.into_inner(), &origin).await)
    }

    async fn get_erasure(
        &self,
        request: Request<v1::GetErasureRequest>,
    ) -> Result<Response<v1::GetErasureResponse>, Status> {
        let origin = self.operations.origin(&request)?;
        self.operations
            .respond(self.progress(request.into_inner(), &origin).await)
    }
}

impl ErasureService {
    pub(crate) fn new(operations: OperationsService, history: Arc<HistoryRequestRouter>) -> Self {
        Self {
            operations,
            history,
            replicator_calls: Arc::new(Semaphore::new(REPLICATOR_CALLS_MAX)),
            firing_searches: Arc::new(Semaphore::new(REPLICATOR_CALLS_MAX)),
        }
    }

    /// Serves `Erase`.
    pub(crate) async fn begin(
        &self,
        request: v1::EraseRequest,
        origin: &RequestCallerInfo,
    ) -> Result<v1::EraseResponse, Status> {
        preconditions::check_node(&self.operations.config)?;
        let bytes = prost::Message::encoded_len(&request);
        self.within_limits(origin, bytes, async {
            let LocalOrLeaderRoute::Leader(leader) = self.operations.route(origin.is_forwarded)? else {
                return self.erase_as_leader(request, origin).await;
            };
            let (mut client, request) =
                self.to_leader(request, &leader, origin, ForwardedAuthRequirement::Submitter)?;
            self.await_response(&leader, client.erase(request)).await
        })
        .await
    }

    /// Serves `GetErasure`.
    pub(crate) async fn progress(
        &self,
        request: v1::GetErasureRequest,
        origin: &RequestCallerInfo,
    ) -> Result<v1::GetErasureResponse, Status> {
        self.within_limits(origin, size_of_val(&request), async {
            let LocalOrLeaderRoute::Leader(leader) = self.operations.route(origin.is_forwarded)? else {
                return self.query_members(request).await;
            };
            let (mut client, request) = self.to_leader(
                request,
                &leader,
                origin,
                ForwardedAuthRequirement::Permission(Permission::Erase),
            )?;
            self.await_response(&leader, client.get_erasure(request)).await
        })
        .await
    }

    async fn within_limits<T>(
        &self,
        origin: &RequestCallerInfo,
        bytes: usize,
        call: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Status> {
        let _reservation = self
            .operations
            .limits
            .try_reserve(1, bytes)
            .ok_or_else(rejection::backpressure)?;
        let limit = origin
            .time
            .map_or(CALL_TIMEOUT_MAX, |(_, timeout)| timeout.min(CALL_TIMEOUT_MAX));
        timeout(limit, call).await.unwrap_or_else(|_| {
            let message =
                "no answer within the deadline, so the outcome is unknown: repeat the call, which is safe";
            Err(error::status(Code::DeadlineExceeded, reason::TIMED_OUT, message))
        })
    }

    fn to_leader<T>(
        &self,
        message: T,
        leader: &LeaderInfo,
        origin: &RequestCallerInfo,
        needed: ForwardedAuthRequirement,
    ) -> Result<(ErasuresClient<Channel>, Request<T>), Status> {
        let timeout = origin.time.map(|(_, timeout)| timeout);
        let (channel, request) = self.operations.to_leader(
            message,
            RequestForwardingContext {
                leader,
                origin,
                needed,
                timeout,
            },
        )?;
        Ok((ErasuresClient::new(channel), request))
    }

    async fn await_response<T>(
        &self,
        leader: &LeaderInfo,
        call: impl Future<Output = Result<Response<T>, Status>>,
    ) -> Result<T, Status> {
        let answer = self.operations.forwarder.await_response(leader, call).await;
        answer.map(Response::into_inner)
    }

    async fn commit_index(&self) -> Result<OperationIndex, Status> {
        self.operations
            .core
            .confirmed_commit_index()
            .await
            .ok_or_else(|| rejection::no_leader(None))
    }

    async fn erase_as_leader(
        &self,
        mut request: v1::EraseRequest,
        origin: &RequestCallerInfo,
    ) -> Result<v1::EraseResponse, Status> {
        let slot = self.replicator_calls.acquire().await;
        let commit = self.commit_index().await?.0;
        if request.through == 0 && request.dry_run {
            request.through = commit;
        } else if !(1..=commit).contains(&request.through) {
            return Err(invalid(format!(
                "through has to be the index of a committed operation, so that a repeat erases nothing newer: give at most {commit}"
            )));
        }
        let mut erasure = ErasureSelection::from_request(&request).map_err(|why| invalid(why.to_string()))?;
        check_slips(&request, UNIX_EPOCH.elapsed().unwrap_or_default())
            .map_err(|slip| invalid(format!("{slip}; or set force if you mean it")))?;
        preconditions::check_level(&erasure, &self.operations.core).await?;
        preconditions::check_cluster(&self.operations.core).await?;
        let is_dry_run = request.dry_run;
        let request = ErasureRangeRequest { erasure: request };
        let found = self.history.call_own_replicator(&request).await?;
        let mut response = found.range;
        drop(slot);
        if !is_dry_run {
            erasure.before = time_limit(&request.erasure);
            erasure.through = response.through;
            erasure.from = match response.first_index {
                0 => response.through + 1,
                first => first,
            };
            erasure.indexes.extend(found.settings);
            response.index = if response.has_schedules {
                self.append_with_late_firings(erasure, origin).await?.0
            } else {
                self.append(&erasure, origin).await?.0
            };
        }
        self.include_aged(&request.erasure, &mut response, origin).await?;
        Ok(response)
    }

    /// Returns once this node's replicator masks the operations, because it also serves the consumers.
    async fn append(
        &self,
        erasure: &ErasureSelection,
        origin: &RequestCallerInfo,
    ) -> Result<OperationIndex, Status> {
        let (envelope, data) = erasure.encode();
        let selection = raftlog_text::escape_unicode_controls(&String::from_utf8_lossy(&data)).into_owned();
        let operations =
            SubmissionOperations::new(&[(envelope, data)]).map_err(|why| invalid(why.to_string()))?;
        let service = self.operations.clone();
        let origin = origin.clone();
        // A task of its own, so that a client cannot avoid the audit line by hanging up.
        let appending = tokio::spawn(async move {
            let appended = service
                .append_internal(operations, selection.len(), &origin)
                .await;
            let rejected = appended.as_ref().err().and_then(error::reason_of);
            if rejected.is_none_or(|why| !reason::NOTHING_APPENDED.contains(&why.as_str())) {
                let index = appended.as_ref().ok().map(|index| index.0);
                audit_erasure(
                    index,
                    &selection,
                    origin.identity.as_ref().unwrap_or(&CallerIdentity::Anonymous),
                    origin.from,
                );
            }
            appended
        });
        let index = appending.await.map_err(|_| rejection::timed_out())??;
        self.operations.wait_until_executed(index).await?;
        Ok(index)
    }

    async fn query_members(&self, request: v1::GetErasureRequest) -> Result<v1::GetErasureResponse, Status> {
        let _slot = self.replicator_calls.acquire().await;
        let commit = self.commit_index().await?;
        let status = self.operations.core.status().await;
        // No member is hurried before the index is known to be that of an erasure.
        let own = ErasureProgressRequest {
            erasure: v1::GetErasureRequest {
                hurry: false,
                ..request
            },
            commit,
        };
        let index = self.history.call_own_replicator(&own).await?.index.0;
        if index == 0 && request.index > 0 {
            let message = format!(
                "operation {} is no erasure: read the subject $erase to list them",
                request.index
            );
            return Err(error::status(Code::OutOfRange, reason::OUT_OF_RANGE, message));
        }
        // A restored or recovered cluster may lack erasures that an archive has, and only the members know of that archive.
        let may_have_erased = index > 0 || status.parent.is_some();
        let asked = status.configuration.members().iter().filter(|_| may_have_erased);
        let request = v1::GetErasureRequest { index, ..request };
        let mut members = join_all(asked.map(|member| self.query_member(member, request))).await;
        members.sort_by_key(|member| member.node);
        let predecessor = status.parent.map(|parent| v1::ErasurePredecessor {
            cluster_id: parent.cluster.get(),
            index: parent.operation_index.0,
            running_hash: parent.running_hash,
            restore_may_have_erased: status
                .cluster_id
                .is_some_and(|own| is_after_erasure(own, parent.cluster)),
        });
        Ok(v1::GetErasureResponse {
            index,
            predecessor,
            done: members.iter().all(|member| member.state() == ErasureState::Done),
            members,
        })
    }

    async fn query_member(&self, member: &RaftMember, request: v1::GetErasureRequest) -> v1::MemberErasure {
        let request = ErasureProgressRequest {
            erasure: request,
            commit: OperationIndex(0),
        };
        if let Some(response) = self.history.call_member(member, &request).await {
            let mut progress = response.member;
            if request.erasure.index == 0 {
                progress.set_state(ErasureState::Done);
                progress.message.clear();
            }
            return progress;
        }
        let message = "its node or its replicator does not answer: start them, or remove the member and destroy its volume";
        v1::MemberErasure {
            node: member.node,
            message: message.to_owned(),
            ..Default::default()
        }
    }
}

fn invalid(message: String) -> Status {
    error::status(Code::InvalidArgument, reason::INVALID_REQUEST, message)
}

/// The failure after an erasure, which may have left something. The reason of the cause might claim that nothing was appended.
fn incomplete(erasure: OperationIndex, left: &str, cause: &Status) -> Status {
    let message = format!(
        "erasure {erasure} is committed, but {left} may be left ({}): repeat the call, which is safe",
        cause.message()
    );
    error::status(Code::DeadlineExceeded, reason::TIMED_OUT, message)
}
