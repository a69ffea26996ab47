//! Calls to a cluster, retried at different nodes until a response or the timeout.

mod administration;
mod attempts;
pub(crate) mod batches;
mod call_spec;
mod submit;

use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use bytes::Bytes;
use raftlog_net::dns::DnsCache;
use raftlog_proto::{
    QUERY_BYTES_MAX,
    v1::{self, NodeStatus, QueryRequest, QueryResponse},
};
use tonic::Request;

use crate::{
    cause::{Cause, ProbeError},
    channels::ConnectionPool,
    connection::{operations, status_through},
    credentials::Credentials,
    endpoint::Endpoint,
    error::Error,
    leader_preference::ReadRoutingLeaderHint,
    operation_log::OperationLog,
    options::Options,
    security::CredentialProvider,
    targets::EndpointSelector,
};
use attempts::cluster_of;
use batches::{DeduplicationMode, SubmissionBatcher};
pub(crate) use call_spec::{ClientCallSpec, FailedCallAttempt, RpcMutationTarget};
pub use submit::{Committed, Receipt, Submission};
pub(crate) use submit::{check_client_id, check_operation};

/// An attempt of a query may take the remaining time divided by this.
pub(crate) const QUERY_ATTEMPTS: u32 = 3;
/// Minimum time limit for an attempt of a query.
pub(crate) const QUERY_ATTEMPT_MIN: Duration = Duration::from_secs(1);

/// The error message for an endpoint that is not a node.
const NOT_A_NODE: &str = "not a node's client port; check --endpoints";

/// The state of an operation that a submission waits for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum WaitFor {
    /// A majority of the voters holds the operation on disk.
    #[default]
    Committed,
    /// The leader's replicator has executed the operation, or has skipped it: [`Client::submit_with_receipt`] tells which.
    Executed,
}

/// The response of an executor to a query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueryAnswer {
    /// The result, in a format that depends on the executor.
    pub result: Bytes,
    /// Index of the last operation that the response reflects; 0 if there is none.
    pub index: u64,
    /// Term of that operation.
    pub term: u64,
}

/// A client of a cluster. Clones are cheap, and share connections and the address of the leader.
#[derive(Clone, Debug)]
pub struct Client {
    shared: Arc<SharedClientState>,
    pub(crate) proxy_denials: ProxyAuthErrorPolicy,
}

/// The meaning, for a call to the consumer API, of a status 401 or 403 that carries none of the cluster's error reasons.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ProxyAuthErrorPolicy {
    Refusal,
    /// A gateway denies every request while its authorizer is down.
    Outage,
}

#[derive(Debug)]
struct SharedClientState {
    options: Options,
    targets: Mutex<EndpointSelector>,
    channels: Arc<ConnectionPool>,
    load_target: Arc<ReadRoutingLeaderHint>,
    /// Held during an attempt to connect to the leader.
    following: tokio::sync::Mutex<()>,
    batches: Arc<SubmissionBatcher<Bytes>>,
    appends: AppendBatchers,
    appends_with_keys: AppendBatchers,
}

/// One batcher for each state to wait for, because all submissions of a request wait for the same state.
#[derive(Debug)]
struct AppendBatchers {
    committed: Arc<SubmissionBatcher<v1::AppendSubmission>>,
    executed: Arc<SubmissionBatcher<v1::AppendSubmission>>,
}

impl AppendBatchers {
    fn new(deduplication: DeduplicationMode) -> Self {
        Self {
            committed: SubmissionBatcher::new(deduplication, WaitFor::Committed),
            executed: SubmissionBatcher::new(deduplication, WaitFor::Executed),
        }
    }
}

impl Client {
    /// Creates a client that uses these endpoints. It connects with the first call, and with TLS if an endpoint is `https://HOST:PORT` or
    /// it uses [the volume of its pod](Credentials).
    pub fn new(endpoints: Vec<Endpoint>, options: Options) -> Result<Self, Error> {
        Self::with_credentials(endpoints, options, Credentials::default())
    }

    /// Creates a client that uses these endpoints and credentials. All its connections use TLS, or none does: also that to the leader,
    /// whose address the nodes name. Fails if a file of the credentials cannot be read.
    pub fn with_credentials(
        endpoints: Vec<Endpoint>,
        options: Options,
        credentials: Credentials,
    ) -> Result<Self, Error> {
        if endpoints.is_empty() {
            return Err(Error::Invalid(
                "a client needs at least one endpoint: give the HOST:PORT of a node".to_owned(),
            ));
        }
        let security = CredentialProvider::new(credentials, &endpoints)?;
        let names = DnsCache::of_process().clone();
        let channels = Arc::new(ConnectionPool::new(
            &endpoints,
            security,
            names,
            Arc::new(cluster_of),
        ));
        let targets = Mutex::new(EndpointSelector::new(endpoints, options.follow_leader));
        let following = tokio::sync::Mutex::new(());
        Ok(Self {
            proxy_denials: ProxyAuthErrorPolicy::Refusal,
            shared: Arc::new(SharedClientState {
                options,
                targets,
                channels,
                load_target: Arc::default(),
                following,
                batches: SubmissionBatcher::new(DeduplicationMode::Session, WaitFor::Committed),
                appends: AppendBatchers::new(DeduplicationMode::Session),
                appends_with_keys: AppendBatchers::new(DeduplicationMode::Keys),
            }),
        })
    }

    /// The options of this client.
    pub fn options(&self) -> &Options {
        &self.shared.options
    }

    /// The endpoints that were passed to [`Client::new`].
    pub fn endpoints(&self) -> Vec<Endpoint> {
        self.targets().endpoints().to_vec()
    }

    /// A reader of the committed operations that uses the endpoints, credentials and connections of this client. Make it once, and
    /// clone it: it remembers which node works.
    pub fn log(&self) -> OperationLog {
        OperationLog::with_channels(
            self.endpoints(),
            *self.options(),
            Arc::clone(&self.shared.channels),
            Arc::clone(&self.shared.load_target),
        )
    }

    /// The endpoint for the next call.
    pub fn target(&self) -> Endpoint {
        self.targets().current()
    }

    /// Selects the next endpoint in turn for the next call.
    pub fn advance(&self) {
        self.targets().advance();
    }

    /// Sends a query to the executor of any replicator. Unless `allow_stale`, the response reflects every operation that was
    /// acknowledged before the call.
    ///
    /// Retries at the other endpoints until a response or the timeout. Each attempt gets only a part of the time, as a node may
    /// wait for a replicator that is stuck.
    pub async fn query(&self, query: impl Into<Bytes>, allow_stale: bool) -> Result<QueryAnswer, Error> {
        let query: Bytes = query.into();
        if query.len() > QUERY_BYTES_MAX {
            return Err(Error::Invalid(format!(
                "the query has {} bytes: at most {QUERY_BYTES_MAX} are allowed",
                query.len()
            )));
        }
        let message = QueryRequest { query, allow_stale };
        let call = ClientCallSpec {
            action: "query",
            timeout: self.options().timeout,
            writes: RpcMutationTarget::Nothing,
            repeatable: true,
        };
        let (response, _) = self
            .call(call, |channel, remaining| {
                let mut request = Request::new(message.clone());
                let timeout = (remaining / QUERY_ATTEMPTS).max(QUERY_ATTEMPT_MIN);
                request.set_timeout(timeout.min(remaining));
                async move { operations(channel).query(request).await }
            })
            .await?;
        let QueryResponse { result, index, term } = response;
        Ok(QueryAnswer { result, index, term })
    }

    /// Requests the status of a node. The request is neither forwarded nor retried.
    pub async fn status_of(&self, endpoint: &Endpoint, timeout: Duration) -> Result<NodeStatus, Error> {
        self.probe(endpoint, timeout)
            .await
            .map_err(|error| Error::Failed(format!("{endpoint}: {error}")))
    }

    /// Like [`Client::status_of`], with the cause of a failure. This is no stable interface.
    #[doc(hidden)]
    pub async fn probe(&self, endpoint: &Endpoint, timeout: Duration) -> Result<NodeStatus, ProbeError> {
        let fetch = async {
            let channel = self.connect_within(endpoint, timeout).await?;
            let status = status_through(channel).await;
            status.map_err(|status| self.attempt_failed(endpoint, &status))
        };
        match tokio::time::timeout(timeout, fetch).await {
            Ok(answer) => {
                answer.map_err(|FailedCallAttempt { cause, message, .. }| ProbeError { cause, message })
            }
            Err(_) => Err(ProbeError {
                cause: Cause::TimedOut,
                message: format!("no answer within {} ms", timeout.as_millis()),
            }),
        }
    }

    /// The plain submissions in progress.
    fn batches(&self) -> &Arc<SubmissionBatcher<Bytes>> {
        &self.shared.batches
    }

    /// The appends in progress. A request has either a session or idempotency keys.
    pub(crate) fn appends(
        &self,
        with_keys: bool,
        wait_for: WaitFor,
    ) -> &Arc<SubmissionBatcher<v1::AppendSubmission>> {
        let appends = if with_keys {
            &self.shared.appends_with_keys
        } else {
            &self.shared.appends
        };
        match wait_for {
            WaitFor::Committed => &appends.committed,
            WaitFor::Executed => &appends.executed,
        }
    }

    pub(crate) fn targets(&self) -> MutexGuard<'_, EndpointSelector> {
        self.shared.targets.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(crate) fn wire_wait_for(wait_for: WaitFor) -> v1::WaitFor {
    match wait_for {
        WaitFor::Committed => v1::WaitFor::Committed,
        WaitFor::Executed => v1::WaitFor::Executed,
    }
}
