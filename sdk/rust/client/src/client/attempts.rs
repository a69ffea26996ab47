//! Repeats a call at different nodes, and follows the leader.

use std::{
    future::Future,
    pin::Pin,
    time::{Duration, Instant},
};

use raftlog_proto::{
    reason,
    v1::{self},
};
use tonic::{Code, Response, Status};

use super::{
    Client, NOT_A_NODE,
    batches::PriorAttemptsOutcome,
    call_spec::{ClientCallSpec, FailedCallAttempt, RpcMutationTarget},
};
use crate::{
    cause::Cause,
    connection::{GrpcConnection, status_through},
    endpoint::Endpoint,
    error::{Class, Error, classify_status, describe, is_denied, reason_of, reason_of_denial},
    retry::{CallAttemptFailure, CallRetryDecision, CallRetryProperties, CallRetryState},
    security::CallCredentials,
};

impl Client {
    /// Calls the endpoints in turn until a response or the timeout. `attempt` receives a connection and the remaining time.
    /// Returns the response and the endpoint that it is from.
    pub(crate) async fn call<T, F, A>(&self, call: ClientCallSpec, attempt: A) -> Result<(T, Endpoint), Error>
    where
        A: Fn(GrpcConnection, Duration) -> F,
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let deadline = Instant::now() + call.timeout;
        self.call_until(deadline, PriorAttemptsOutcome::NotAppended, call, attempt)
            .await
    }

    /// Like [`Client::call`], for a call that began earlier. `earlier` says whether an attempt may have appended the operation.
    pub(crate) async fn call_until<T, F, A>(
        &self,
        deadline: Instant,
        earlier: PriorAttemptsOutcome,
        call: ClientCallSpec,
        attempt: A,
    ) -> Result<(T, Endpoint), Error>
    where
        A: Fn(GrpcConnection, Duration) -> F,
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let mut attempts = CallRetryState::new(
            self.options().backoff,
            self.targets().count(),
            CallRetryProperties {
                appends: call.writes != RpcMutationTarget::Nothing,
                repeatable: call.repeatable,
            },
        );
        if earlier != PriorAttemptsOutcome::NotAppended {
            attempts.mark_maybe_appended();
        }
        // An earlier failure that tells more than the last: that a submitted operation is committed, or what a read waits for. The last
        // attempt may have had too little time for a response.
        let mut best_error = None;
        loop {
            let target = self.targets().current();
            let remaining = deadline.saturating_duration_since(Instant::now());
            let failed = match self.connect(&target, remaining).await {
                Err(failed) => failed,
                Ok(channel) => {
                    let identity = channel.identity().clone();
                    let remaining = deadline.saturating_duration_since(Instant::now());
                    match tokio::time::timeout(remaining, attempt(channel, remaining)).await {
                        Ok(Ok(response)) => return Ok((response.into_inner(), target)),
                        Ok(Err(status)) => self.attempt_failed_as(&identity, &target, &status),
                        Err(_) => FailedCallAttempt::timed_out(),
                    }
                }
            };
            self.targets().failed(&target);
            if failed.reason == reason::NOT_EXECUTED {
                best_error = Some((target.clone(), failed.clone()));
            }
            let remaining = deadline.saturating_duration_since(Instant::now());
            let failure = match (call.writes, failed.reason.as_str()) {
                (RpcMutationTarget::Execution | RpcMutationTarget::Erasure, reason::NO_REPLICATOR) => {
                    CallAttemptFailure::Errored(Class::Retry)
                }
                (RpcMutationTarget::Execution | RpcMutationTarget::Erasure, reason::INVALID_REQUEST) => {
                    CallAttemptFailure::Errored(Class::Invalid)
                }
                _ => failed.failure,
            };
            match attempts.failed(failure, remaining, rand::random()) {
                CallRetryDecision::Retry(delay) => tokio::time::sleep(delay).await,
                CallRetryDecision::Stop(verdict) => {
                    let best_error = best_error
                        .filter(|_| call.writes == RpcMutationTarget::Log || failed.reason.is_empty());
                    let (target, failed) = best_error.unwrap_or((target, failed));
                    return Err(call.error_for(verdict, &target, failed));
                }
            }
        }
    }

    /// Connects to `target`, or returns the existing connection.
    pub(crate) async fn connect(
        &self,
        target: &Endpoint,
        remaining: Duration,
    ) -> Result<GrpcConnection, FailedCallAttempt> {
        self.connect_within(target, self.options().connect_timeout.min(remaining))
            .await
    }

    /// Like [`Client::connect`], for a call that has no other endpoint to try.
    pub(super) async fn connect_within(
        &self,
        target: &Endpoint,
        timeout: Duration,
    ) -> Result<GrpcConnection, FailedCallAttempt> {
        self.shared
            .channels
            .get(target, self.options(), timeout)
            .await
            .map_err(|failed| FailedCallAttempt {
                failure: if failed.is_untrusted {
                    CallAttemptFailure::Errored(Class::NotANode)
                } else {
                    CallAttemptFailure::NotConnected
                },
                reason: String::new(),
                cause: failed.cause,
                message: format!("cannot connect: {}", failed.message),
            })
    }

    /// Classifies a failed attempt of a call that does not depend on who the client is.
    pub(crate) fn attempt_failed(&self, target: &Endpoint, status: &Status) -> FailedCallAttempt {
        self.attempt_failed_as(&self.shared.channels.identity(), target, status)
    }

    /// Classifies a failed attempt that was made with this identity. Drops the connection unless the failure has a reason, which proves
    /// that the connection works.
    pub(crate) fn attempt_failed_as(
        &self,
        identity: &CallCredentials,
        target: &Endpoint,
        status: &Status,
    ) -> FailedCallAttempt {
        let reason = reason_of(status);
        if reason.is_empty() {
            self.shared.channels.forget(target);
        }
        let message = describe(status);
        if is_denied(status.code()) {
            // A token that has expired meanwhile was replaced in time, and the call can succeed with the new token.
            let has_replaced = self.shared.channels.has_replaced(identity);
            let class = if has_replaced {
                Class::Retry
            } else {
                Class::Refused
            };
            return FailedCallAttempt {
                failure: CallAttemptFailure::Errored(class),
                cause: if status.code() == Code::Unauthenticated {
                    Cause::Untrusted
                } else {
                    Cause::Other
                },
                reason: reason_of_denial(status),
                message,
            };
        }
        let failure = if reason.is_empty() && raftlog_proto::error::never_sent(status) {
            CallAttemptFailure::NotConnected
        } else {
            CallAttemptFailure::Errored(classify_status(status))
        };
        let (cause, message) = match failure {
            CallAttemptFailure::Errored(Class::NotANode) if identity.certificates().is_none() => (
                Cause::NotANode,
                format!("{NOT_A_NODE}, or give the CA (--cacert) if it requires TLS"),
            ),
            CallAttemptFailure::Errored(Class::NotANode) => (Cause::NotANode, NOT_A_NODE.to_owned()),
            _ => (Cause::of(status), message),
        };
        FailedCallAttempt {
            failure,
            cause,
            reason,
            message,
        }
    }

    /// Processes a response from `leader` that arrived through `target`. Uses the leader's address from now on if it is reachable
    /// within [`Options::follow_timeout`](crate::Options::follow_timeout) and leads the same cluster. Checks this in the background.
    pub(crate) fn consider_leader(&self, target: &Endpoint, leader: &str) {
        let now = Instant::now();
        if self.options().follow_leader {
            self.shared.load_target.observe(target, leader, now);
        }
        let Some(leader) = self.targets().on_response(target, leader, now) else {
            return;
        };
        let client = self.clone();
        let target = target.clone();
        tokio::spawn(async move {
            let Ok(_guard) = client.shared.following.try_lock() else {
                return;
            };
            let timeout = client.options().follow_timeout;
            let confirmed =
                tokio::time::timeout(timeout, client.leads_same_cluster(&target, &leader, timeout)).await;
            if confirmed.unwrap_or(false) {
                client.targets().follow_leader(leader);
            } else {
                client.targets().avoid(leader, Instant::now());
            }
        });
    }

    /// Whether the node at `leader` leads the cluster of the node at `target`. On this network, the advertised address may belong
    /// to another host.
    async fn leads_same_cluster(&self, target: &Endpoint, leader: &Endpoint, timeout: Duration) -> bool {
        let (current, candidate) = tokio::join!(self.probe(target, timeout), self.probe(leader, timeout));
        matches!((current, candidate), (Ok(current), Ok(candidate))
            if current.cluster_id != 0
                && current.cluster_id == candidate.cluster_id
                && candidate.role() == v1::Role::Leader)
    }

    /// Connects to the peer address of the node that `channel` is connected to.
    pub(super) async fn peer_channel(
        &self,
        channel: GrpcConnection,
        remaining: Duration,
    ) -> Result<GrpcConnection, Status> {
        let status = status_through(channel).await?;
        let peer = Endpoint::parse(&status.peer_address).map_err(Status::unavailable)?;
        let connected = self.connect(&peer, remaining).await;
        connected.map_err(|failed| Status::unavailable(format!("peer address {peer}: {}", failed.message)))
    }
}

/// The cluster that a node belongs to.
pub(super) fn cluster_of(channel: GrpcConnection) -> Pin<Box<dyn Future<Output = Option<u64>> + Send>> {
    Box::pin(async {
        let status = status_through(channel).await.ok()?;
        Some(status.cluster_id).filter(|&cluster| cluster != 0)
    })
}
