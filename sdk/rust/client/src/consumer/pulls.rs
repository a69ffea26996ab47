//! The name of a worker, and its pulls.
//!
//! Every attempt has a new number, and names the last one that got a response. So the cluster releases the leases of responses that never
//! arrived, which would otherwise have to expire.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use raftlog_proto::v1;
use tonic::Response;

use super::calls::ConsumerCallError;
use super::dual_clock::DualClockInstant;
use super::milliseconds;
use super::pull_sizing::PullResponseSizer;
use crate::client::{Client, RpcMutationTarget};
use crate::error::{Error, reason_of};

/// Many gateways end a request after 15 seconds.
const PULL_WAIT: Duration = Duration::from_secs(10);
/// A stop waits no longer for the closing pull, as during an outage.
const CLOSING_PULL_TIMEOUT: Duration = Duration::from_secs(2);
/// Towards the limit of a response, the cluster counts at least this much more for each operation.
const OPERATION_BYTES: usize = 256;
/// This leaves room for the random part in the 64 bytes of a name.
const HOST_BYTES_MAX: usize = 47;

pub(super) fn new_worker_name() -> String {
    // The standard library has no call for it.
    let host = std::fs::read_to_string("/proc/sys/kernel/hostname").or_else(|_| std::env::var("HOSTNAME"));
    worker_name(host.unwrap_or_default().trim(), rand::random())
}

fn worker_name(host: &str, random: u64) -> String {
    let host = if host.is_empty() { "worker" } else { host };
    let printable = |letter: char| if letter.is_ascii_graphic() { letter } else { '_' };
    let host: String = host.chars().map(printable).take(HOST_BYTES_MAX).collect();
    format!("{host}-{random:016x}")
}

/// The response to a pull.
#[derive(Debug)]
pub(super) struct TimedPullResponse {
    pub(super) response: v1::PullResponse,
    /// When its attempt was sent.
    pub(super) sent: DualClockInstant,
}

#[derive(Debug)]
pub(super) struct ConsumerLeasePuller {
    /// The fields common to all pull requests.
    template: v1::PullRequest,
    state: Mutex<ConsumerLeasePullerState>,
}

#[derive(Debug, Default)]
struct ConsumerLeasePullerState {
    number: u64,
    last_answered: u64,
    /// Set at the stop. Only the closing pull makes further attempts.
    is_closed: bool,
    response_sizer: PullResponseSizer,
    /// The beginning and the wait of the attempt that has no response yet.
    outstanding: Option<(Instant, Duration)>,
}

impl ConsumerLeasePullerState {
    fn assign_number(&mut self, request: &mut v1::PullRequest) {
        self.number += 1;
        request.number = self.number;
        request.last_answered = self.last_answered;
    }

    /// Completes the request of an attempt, and returns the time. Returns `None` after the stop.
    fn begin(&mut self, request: &mut v1::PullRequest, wait: Duration) -> Option<DualClockInstant> {
        if self.is_closed {
            return None;
        }
        self.assign_number(request);
        request.wait_milliseconds = Some(milliseconds(wait));
        request.max_bytes = count(self.response_sizer.bytes);
        let now = DualClockInstant::now();
        self.outstanding = Some((now.monotonic, wait));
        Some(now)
    }

    fn on_response(&mut self, number: u64, pulled: &TimedPullResponse) {
        let operations = pulled.response.leases.iter().flat_map(|lease| &lease.operations);
        let bytes = operations.map(weight).sum();
        let lease_timeout = Duration::from_millis(pulled.response.lease_timeout_milliseconds);
        let took = pulled.sent.monotonic.elapsed();
        self.response_sizer.on_response(bytes, took, lease_timeout);
        self.last_answered = number;
        self.outstanding = None;
    }

    /// The attempt has failed with this reason, which is empty if the cluster has given none.
    fn failed(&mut self, reason: &str) {
        if let Some((began, wait)) = self.outstanding.take().filter(|_| reason.is_empty()) {
            self.response_sizer.on_no_response(began.elapsed(), wait);
        }
    }
}

fn count(number: usize) -> u32 {
    u32::try_from(number).unwrap_or(u32::MAX)
}

fn weight(operation: &v1::LoggedOperation) -> usize {
    let headers = operation.headers.iter();
    let headers: usize = headers.map(|(name, value)| name.len() + value.len()).sum();
    let tags: usize = operation.tags.iter().map(String::len).sum();
    OPERATION_BYTES
        + tags
        + operation.data.len()
        + operation.subject.len()
        + operation.submitter.len()
        + headers
}

impl ConsumerLeasePuller {
    pub(super) fn new(declaration: &v1::DeclareConsumerRequest) -> Self {
        let settings = declaration.settings.as_ref();
        let template = v1::PullRequest {
            name: declaration.name.clone(),
            worker: declaration.worker.clone(),
            filter: settings.and_then(|settings| settings.filter.clone()),
            delay_milliseconds: settings.and_then(|settings| settings.delay_milliseconds),
            ..Default::default()
        };
        Self {
            template,
            state: Mutex::default(),
        }
    }

    fn state(&self) -> MutexGuard<'_, ConsumerLeasePullerState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Makes attempts until a response or the timeout. After [`ConsumerLeasePuller::close`] it makes no further one, and returns no leases.
    pub(super) async fn pull(
        &self,
        client: &Client,
        leases: usize,
        operations: usize,
    ) -> Result<TimedPullResponse, ConsumerCallError> {
        let slack = self.state().response_sizer.slack;
        let timeout = client.options().timeout.saturating_add(PULL_WAIT + slack);
        let mut call = client.consumers_call("pull", RpcMutationTarget::Nothing);
        call.timeout = timeout;
        let request = v1::PullRequest {
            leases: count(leases),
            max_operations: count(operations),
            ..self.template.clone()
        };
        let began = Instant::now();
        let attempts = client.attempt_consumers(call, request, move |mut service, mut request| async move {
            // A repeated pull waits only for the rest of its time. So it ends in time, also if a gateway cuts each long request.
            let wait = PULL_WAIT.saturating_sub(began.elapsed());
            let sent = self.state().begin(request.get_mut(), wait);
            let Some(sent) = sent else {
                return Ok(Response::new(TimedPullResponse {
                    response: v1::PullResponse::default(),
                    sent: DualClockInstant::now(),
                }));
            };
            let number = request.get_ref().number;
            request.set_timeout(timeout.saturating_sub(began.elapsed()));
            match service.pull(request).await {
                Ok(response) => {
                    let response = response.into_inner();
                    let pulled = TimedPullResponse { response, sent };
                    self.state().on_response(number, &pulled);
                    Ok(Response::new(pulled))
                }
                Err(status) => {
                    self.state().failed(&reason_of(&status));
                    Err(status)
                }
            }
        });
        let answer = attempts.await;
        // The timeout of the call drops an attempt, which then reports nothing.
        self.state().failed("");
        answer.map_err(ConsumerCallError::of_pull)
    }

    /// Returns whether the closing pull is needed, because an attempt has no response yet.
    pub(super) fn close(&self) -> bool {
        let mut state = self.state();
        state.is_closed = true;
        state.last_answered < state.number
    }

    /// Ends the pull that waits, and releases the leases of a response that is on its way. It may get one lease itself.
    pub(super) async fn closing_pull(&self, client: &Client) -> Result<TimedPullResponse, Error> {
        let mut call = client.consumers_call("pull", RpcMutationTarget::Nothing);
        call.timeout = CLOSING_PULL_TIMEOUT;
        let request = v1::PullRequest {
            wait_milliseconds: Some(0),
            ..self.template.clone()
        };
        let attempts = client.attempt_consumers(call, request, move |mut service, mut request| async move {
            self.state().assign_number(request.get_mut());
            request.set_timeout(CLOSING_PULL_TIMEOUT);
            service.pull(request).await
        });
        let response = attempts.await.map_err(|failed| failed.error)?;
        let sent = DualClockInstant::now();
        Ok(TimedPullResponse { response, sent })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_is_short_and_printable() {
        assert_eq!(worker_name("bü ro\n", 255), "b__ro_-00000000000000ff");
        assert_eq!(worker_name("", 0), "worker-0000000000000000");
        assert_eq!(worker_name(&"ü".repeat(99), 0).len(), 64);
    }
}
