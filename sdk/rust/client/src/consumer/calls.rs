//! The calls of the gRPC service `Consumers`. Each is safe to repeat, so each is retried at other nodes until a response or the timeout.

use std::time::{Duration, Instant};

use raftlog_proto::v1::{self, consumers_client::ConsumersClient};
use raftlog_proto::{MESSAGE_BYTES_MAX, reason};
use tonic::{Code, Request, Response, Status};

use super::milliseconds;
use crate::client::{
    Client, ClientCallSpec, FailedCallAttempt, ProxyAuthErrorPolicy, QUERY_ATTEMPT_MIN, QUERY_ATTEMPTS,
    RpcMutationTarget,
};
use crate::connection::GrpcConnection;
use crate::error::{Class, Error, describe, is_denied, reason_of};
use crate::retry::{
    CallAttemptFailure, CallRetryDecision, CallRetryProperties, CallRetryState, FailedCallOutcome,
};

/// The time for which a pull waits by default, and the longest time.
const WAIT_DEFAULT: Duration = Duration::from_secs(20);
const WAIT_MAX: Duration = Duration::from_mins(1);
/// A planned change of leader takes a moment, in which deliveries pause. So for about two seconds, the delay of a call does not grow.
const PROMPT_DELAY: Duration = Duration::from_millis(50);
const PROMPT_RETRIES_MAX: u32 = 60;
const NAME_BYTES_MAX: usize = 128;

/// A call of the service `Consumers` that has failed.
#[derive(Debug)]
pub(super) struct ConsumerCallError {
    pub(super) error: Error,
    /// The cluster has rejected the last attempt, so a repeated call would fail too.
    pub(super) is_refused: bool,
    /// No endpoint is a node, or none is trusted.
    pub(super) has_no_node: bool,
}

impl ConsumerCallError {
    /// For a pull, operations that are gone are no rejection: they may appear again, or the consumer may be reset.
    pub(super) fn of_pull(mut self) -> Self {
        if matches!(&self.error, Error::Refused { reason, .. } if reason == reason::OUT_OF_RANGE) {
            self.is_refused = false;
        }
        self
    }
}

impl Client {
    /// A clone whose calls about consumers take the denial of a proxy for an outage. So they fail with `UNAUTHENTICATED` or `FORBIDDEN`
    /// only if the cluster has said so. This is no stable interface.
    #[doc(hidden)]
    #[must_use]
    pub fn outlasting_proxy_denials(&self) -> Self {
        let mut client = self.clone();
        client.proxy_denials = ProxyAuthErrorPolicy::Outage;
        client
    }

    /// Creates a consumer, or changes its settings. It is rejected with `CONSUMER_DIFFERS` if the consumer has another order, filter or
    /// group depth, or other tags, and with `FEATURE_UNAVAILABLE` if it has tags or groups and the cluster does not support them.
    pub async fn declare_consumer(
        &self,
        request: v1::DeclareConsumerRequest,
    ) -> Result<v1::DeclareConsumerResponse, Error> {
        self.try_declare(request).await.map_err(|failed| failed.error)
    }

    pub(super) async fn try_declare(
        &self,
        mut request: v1::DeclareConsumerRequest,
    ) -> Result<v1::DeclareConsumerResponse, ConsumerCallError> {
        if request.settings.as_ref().is_some_and(has_tags_or_groups) && request.guarded_name.is_empty() {
            // A server that would drop these settings finds no name.
            request.guarded_name = std::mem::take(&mut request.name);
        }
        let is_guarded = request.name.is_empty() && is_consumer_name(&request.guarded_name);
        let call = self.consumers_call("declare the consumer", RpcMutationTarget::Consumer);
        let answer = self.attempt_consumers(call, request, |mut service, request| async move {
            let answer = service.declare_consumer(request).await;
            answer.map_err(|status| {
                if is_guarded {
                    explain_missed_name(status)
                } else {
                    status
                }
            })
        });
        answer.await
    }

    /// The settings and the status of a consumer, from the leader. It is rejected with `NO_SUCH_CONSUMER` if there is none.
    pub async fn get_consumer(&self, name: impl Into<String>) -> Result<v1::Consumer, Error> {
        let call = self.consumers_call("get the consumer", RpcMutationTarget::Nothing);
        let request = v1::GetConsumerRequest { name: name.into() };
        let answer = self.call_consumers(call, request, |mut service, request| async move {
            service.get_consumer(request).await
        });
        present(answer.await?.consumer)
    }

    /// The consumers that this client may view, by name.
    pub async fn list_consumers(&self) -> Result<Vec<v1::Consumer>, Error> {
        self.send_list(v1::ListConsumersRequest::default()).await
    }

    /// The consumers whose filter has this subject. The `queue` of each says how far it is with the subject.
    pub async fn consumers_of_subject(&self, subject: impl Into<String>) -> Result<Vec<v1::Consumer>, Error> {
        let subject = Some(subject.into());
        self.send_list(v1::ListConsumersRequest { subject }).await
    }

    async fn send_list(&self, request: v1::ListConsumersRequest) -> Result<Vec<v1::Consumer>, Error> {
        let call = self.consumers_call("list the consumers", RpcMutationTarget::Nothing);
        let answer = self.call_consumers(call, request, |mut service, request| async move {
            service.list_consumers(request).await
        });
        Ok(answer.await?.consumers)
    }

    /// Deletes a consumer, which ends its workers.
    pub async fn delete_consumer(&self, name: impl Into<String>) -> Result<(), Error> {
        let call = self.consumers_call("delete the consumer", RpcMutationTarget::Consumer);
        let request = v1::DeleteConsumerRequest { name: name.into() };
        let answer = self.call_consumers(call, request, |mut service, request| async move {
            service.delete_consumer(request).await
        });
        match answer.await {
            // An earlier attempt, whose response was lost, has deleted the consumer.
            Err(Error::Unknown { reason, .. }) if reason == reason::NO_SUCH_CONSUMER => Ok(()),
            answer => answer.map(drop),
        }
    }

    /// Leases operations; [`Client::consume`] does this for you. The wait of the request adds to the timeout of the client. Leases expire
    /// if their response is lost.
    pub async fn pull(&self, request: v1::PullRequest) -> Result<v1::PullResponse, Error> {
        let wait = request
            .wait_milliseconds
            .map_or(WAIT_DEFAULT, Duration::from_millis);
        let mut call = self.consumers_call("pull", RpcMutationTarget::Nothing);
        call.timeout = call.timeout.saturating_add(wait.min(WAIT_MAX));
        let began = Instant::now();
        self.call_consumers(call, request, |mut service, mut request| async move {
            let elapsed = began.elapsed();
            // The cluster rejects a longer wait.
            if wait <= WAIT_MAX {
                request.get_mut().wait_milliseconds = Some(milliseconds(wait.saturating_sub(elapsed)));
            }
            request.set_timeout(call.timeout.saturating_sub(elapsed));
            service.pull(request).await
        })
        .await
    }

    /// Ends or extends leases, and returns the tokens that are lost. [`Client::consume`] does this for you.
    pub async fn acknowledge(&self, request: v1::AcknowledgeRequest) -> Result<Vec<String>, Error> {
        let response = self.try_acknowledge(request).await;
        response.map(|it| it.lost).map_err(|failed| failed.error)
    }

    pub(super) async fn try_acknowledge(
        &self,
        request: v1::AcknowledgeRequest,
    ) -> Result<v1::AcknowledgeResponse, ConsumerCallError> {
        let call = self.consumers_call("acknowledge", RpcMutationTarget::Nothing);
        let answer = self.attempt_consumers(call, request, |mut service, request| async move {
            service.acknowledge(request).await
        });
        answer.await
    }

    /// A page of the open queues of a consumer, by their next index.
    pub async fn list_queues(&self, request: v1::ListQueuesRequest) -> Result<v1::ListQueuesResponse, Error> {
        let call = self.consumers_call("list the queues", RpcMutationTarget::Nothing);
        self.call_consumers(call, request, |mut service, request| async move {
            service.list_queues(request).await
        })
        .await
    }

    /// A page of the groups of a consumer that have pending operations, by the oldest of these.
    pub async fn list_groups(&self, request: v1::ListGroupsRequest) -> Result<v1::ListGroupsResponse, Error> {
        let call = self.consumers_call("list the groups", RpcMutationTarget::Nothing);
        self.call_consumers(call, request, |mut service, request| async move {
            match service.list_groups(request).await {
                // Otherwise the server would count as no node.
                Err(status) if status.code() == Code::Unimplemented => Err(too_old("groups")),
                answer => answer,
            }
        })
        .await
    }

    /// Resumes parked queues, and ends the backoff of others. Returns their number, without those of an attempt whose response was lost.
    pub async fn retry_queues(&self, request: v1::RetryQueuesRequest) -> Result<u32, Error> {
        let call = self.consumers_call("retry the queues", RpcMutationTarget::Consumer);
        let answer = self.call_consumers(call, request, |mut service, request| async move {
            service.retry_queues(request).await
        });
        Ok(answer.await?.queues)
    }

    /// Counts these operations as done, if each is the next of a queue that has failed. Returns their number, without those of an
    /// attempt whose response was lost.
    pub async fn drop_operations(&self, name: impl Into<String>, indexes: Vec<u64>) -> Result<u32, Error> {
        let request = v1::DropOperationsRequest {
            name: name.into(),
            indexes,
            force: false,
        };
        self.send_drop(request).await
    }

    /// Like [`Client::drop_operations`], and also drops an operation that is leased, as by a handler that hangs. That ends the lease.
    pub async fn force_drop_operations(
        &self,
        name: impl Into<String>,
        indexes: Vec<u64>,
    ) -> Result<u32, Error> {
        let request = v1::DropOperationsRequest {
            name: name.into(),
            indexes,
            force: true,
        };
        self.send_drop(request).await
    }

    async fn send_drop(&self, request: v1::DropOperationsRequest) -> Result<u32, Error> {
        let call = self.consumers_call("drop the operations", RpcMutationTarget::Consumer);
        let answer = self.call_consumers(call, request, |mut service, request| async move {
            service.drop_operations(request).await
        });
        Ok(answer.await?.queues)
    }

    /// Sets a new [`Start`](super::Start), and forgets all queues and leases.
    pub async fn reset_consumer(
        &self,
        name: impl Into<String>,
        start: impl Into<v1::ConsumerStart>,
    ) -> Result<v1::Consumer, Error> {
        let call = self.consumers_call("reset the consumer", RpcMutationTarget::Consumer);
        let request = v1::ResetConsumerRequest {
            name: name.into(),
            start: Some(start.into()),
        };
        let answer = self.call_consumers(call, request, |mut service, request| async move {
            service.reset_consumer(request).await
        });
        present(answer.await?.consumer)
    }

    /// Gives no new leases until [`Client::resume_consumer`]. Running leases finish.
    pub async fn pause_consumer(&self, name: impl Into<String>) -> Result<v1::Consumer, Error> {
        let call = self.consumers_call("pause the consumer", RpcMutationTarget::Consumer);
        let request = v1::PauseConsumerRequest { name: name.into() };
        let answer = self.call_consumers(call, request, |mut service, request| async move {
            service.pause_consumer(request).await
        });
        present(answer.await?.consumer)
    }

    /// Ends the pause of a consumer. A declaration does not end it.
    pub async fn resume_consumer(&self, name: impl Into<String>) -> Result<v1::Consumer, Error> {
        let call = self.consumers_call("resume the consumer", RpcMutationTarget::Consumer);
        let request = v1::ResumeConsumerRequest { name: name.into() };
        let answer = self.call_consumers(call, request, |mut service, request| async move {
            service.resume_consumer(request).await
        });
        present(answer.await?.consumer)
    }

    /// Delivers the operations of a subject again from this index on, once a running lease has ended. Returns the number of changed
    /// queues: 1, or 0 if all these operations were still to be delivered.
    pub async fn redeliver(
        &self,
        name: impl Into<String>,
        subject: impl Into<String>,
        from_index: u64,
    ) -> Result<u32, Error> {
        let call = self.consumers_call("redeliver", RpcMutationTarget::Consumer);
        let request = v1::RedeliverRequest {
            name: name.into(),
            subject: subject.into(),
            from_index,
        };
        let answer = self.call_consumers(call, request, |mut service, request| async move {
            service.redeliver(request).await
        });
        Ok(answer.await?.queues)
    }

    pub(super) fn consumers_call(&self, action: &'static str, writes: RpcMutationTarget) -> ClientCallSpec {
        ClientCallSpec {
            action,
            timeout: self.options().timeout,
            writes,
            repeatable: true,
        }
    }

    async fn call_consumers<M: Clone, T, F: Future<Output = Result<Response<T>, Status>>>(
        &self,
        call: ClientCallSpec,
        message: M,
        method: impl Fn(ConsumersClient<GrpcConnection>, Request<M>) -> F,
    ) -> Result<T, Error> {
        let answer = self.attempt_consumers(call, message, method).await;
        answer.map_err(|failed| failed.error)
    }

    /// Each attempt gets only a part of the time, as a node may wait for a leader that is stuck.
    pub(super) async fn attempt_consumers<M: Clone, T, F: Future<Output = Result<Response<T>, Status>>>(
        &self,
        call: ClientCallSpec,
        message: M,
        method: impl Fn(ConsumersClient<GrpcConnection>, Request<M>) -> F,
    ) -> Result<T, ConsumerCallError> {
        let began = Instant::now();
        let remaining = || call.timeout.saturating_sub(began.elapsed());
        let backoff = self.options().backoff;
        let endpoints = self.targets().count();
        let kind = CallRetryProperties {
            appends: call.writes != RpcMutationTarget::Nothing,
            repeatable: true,
        };
        let mut attempts = CallRetryState::new(backoff, endpoints, kind);
        let mut prompt_retries = PROMPT_RETRIES_MAX;
        loop {
            let target = self.target();
            let failed = match self.connect(&target, remaining()).await {
                Err(failed) => failed,
                Ok(channel) => {
                    let mut request = Request::new(message.clone());
                    let limit = (remaining() / QUERY_ATTEMPTS).max(QUERY_ATTEMPT_MIN);
                    request.set_timeout(limit.min(remaining()));
                    let service =
                        ConsumersClient::new(channel.clone()).max_decoding_message_size(MESSAGE_BYTES_MAX);
                    let attempt = async {
                        match method(service, request).await {
                            Err(status) if self.is_outage_of_proxy(&status) => Err(as_outage(&status)),
                            answer => answer,
                        }
                    };
                    match tokio::time::timeout(remaining(), Box::pin(attempt)).await {
                        Ok(Ok(response)) => return Ok(response.into_inner()),
                        Ok(Err(status)) => self.attempt_failed_as(channel.identity(), &target, &status),
                        Err(_) => FailedCallAttempt::timed_out(),
                    }
                }
            };
            let failure = match failed.reason.as_str() {
                reason::INVALID_REQUEST => CallAttemptFailure::Errored(Class::Invalid),
                reason::OUT_OF_RANGE => CallAttemptFailure::Errored(Class::Refused),
                reason::NO_REPLICATOR | reason::UNFORMED => CallAttemptFailure::Errored(Class::Retry),
                _ => failed.failure,
            };
            let is_refused = matches!(
                failure,
                CallAttemptFailure::Errored(Class::Invalid | Class::Refused)
            );
            if !is_refused {
                self.targets().failed(&target);
            }
            let lacks_leader = [reason::NO_LEADER, reason::NO_REPLICATOR].contains(&failed.reason.as_str());
            // Near the timeout, a further attempt might only be cut off, and so hide the reason.
            if lacks_leader && prompt_retries > 0 && !kind.appends && remaining() > QUERY_ATTEMPT_MIN {
                prompt_retries -= 1;
                tokio::time::sleep(raftlog_time::jitter(PROMPT_DELAY, rand::random())).await;
                continue;
            }
            match attempts.failed(failure, remaining(), rand::random()) {
                CallRetryDecision::Retry(delay) => tokio::time::sleep(delay).await,
                CallRetryDecision::Stop(verdict) => {
                    return Err(ConsumerCallError {
                        error: call.error_for(verdict, &target, failed),
                        is_refused,
                        has_no_node: verdict == FailedCallOutcome::NoNode,
                    });
                }
            }
        }
    }

    fn is_outage_of_proxy(&self, status: &Status) -> bool {
        self.proxy_denials == ProxyAuthErrorPolicy::Outage
            && is_denied(status.code())
            && reason_of(status).is_empty()
    }

    /// The responses about consumers do not name the leader. So this queries the current node, in the background.
    pub(super) fn look_for_leader(&self) {
        let client = self.clone();
        let target = self.target();
        if self.options().follow_leader {
            tokio::spawn(async move {
                let status = client.probe(&target, client.options().connect_timeout).await;
                if let Some(leader) = status.ok().and_then(|status| status.leader) {
                    client.consider_leader(&target, &leader.client_address);
                }
            });
        }
    }
}

fn has_tags_or_groups(settings: &v1::ConsumerSettings) -> bool {
    let tags = settings.tags.as_ref();
    tags.is_some_and(|it| !it.alternatives.is_empty()) || settings.uses_groups()
}

fn is_consumer_name(name: &str) -> bool {
    let is_letter = |letter: char| letter.is_ascii_lowercase() || letter.is_ascii_digit();
    name.len() <= NAME_BYTES_MAX
        && name.starts_with(is_letter)
        && name
            .chars()
            .all(|letter| is_letter(letter) || "._-".contains(letter))
}

/// A server that rejects a valid name in `guarded_name` has not seen it, and so knows neither tags nor groups.
fn explain_missed_name(status: Status) -> Status {
    if reason_of(&status) != reason::INVALID_REQUEST || !status.message().contains("the name of a consumer") {
        return status;
    }
    too_old("a consumer with tags or groups")
}

fn too_old(feature: &str) -> Status {
    let message = format!(
        "the server is too old for {feature}: upgrade all members, and run 'raftctl feature-level raise'"
    );
    raftlog_proto::error::status(Code::FailedPrecondition, reason::FEATURE_UNAVAILABLE, message)
}

fn as_outage(denial: &Status) -> Status {
    Status::unavailable(format!("a proxy denies the call: {}", describe(denial)))
}

fn present(consumer: Option<v1::Consumer>) -> Result<v1::Consumer, Error> {
    consumer
        .ok_or_else(|| Error::Failed("the answer has no consumer: see `raftctl consumer list`".to_owned()))
}
