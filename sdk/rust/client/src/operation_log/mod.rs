//! Reads committed operations from the replicators, and reconnects as necessary.

mod batch;
mod replicators;
mod stream;
mod watch;

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use raftlog_net::dns::DnsCache;
use raftlog_proto::{
    error::expired_through_of,
    v1::{
        GetLogStatusRequest, GetLogStatusResponse, GetResultHashesRequest, GetResultHashesResponse,
        ListSubjectsRequest, ListSubjectsResponse, LoggedOperation, ReadRequest, ScheduleListing,
        result_log_client::ResultLogClient,
    },
};
use tonic::{Code, Status};

use crate::{
    channels::ConnectionPool,
    credentials::Credentials,
    endpoint::Endpoint,
    error::{Class, Error, describe},
    leader_preference::ReadRoutingLeaderHint,
    options::Options,
    retry::CallAttemptFailure,
    schedule_list::{ScheduleListQuery, SchedulePage},
    security::CredentialProvider,
    selection::Selection,
    subjects::{SubjectPage, SubjectQuery},
    targets::EndpointSelector,
};
pub use batch::Batch;
use replicators::{SharedLogReaderState, cluster_of, log_client};
use watch::LogReadMode;
pub use watch::Watch;

/// Reads committed operations. It uses any reachable replicator, and continues at the next after a failure.
///
/// The client address of a node can stand for its replicator.
#[derive(Clone, Debug)]
pub struct OperationLog {
    shared: Arc<SharedLogReaderState>,
    is_archiver: bool,
    /// See [`OperationLog::waiting_for_holders`].
    holder_wait: Duration,
}

impl OperationLog {
    /// Creates a reader that uses these replicators. It connects with the first call, and with TLS if a replicator is
    /// `https://HOST:PORT` or it uses [the volume of its pod](Credentials).
    pub fn new(replicators: Vec<Endpoint>, options: Options) -> Result<Self, Error> {
        Self::with_credentials(replicators, options, Credentials::default())
    }

    /// Creates a reader that uses these replicators and credentials. Fails if a file of the credentials cannot be read.
    pub fn with_credentials(
        replicators: Vec<Endpoint>,
        options: Options,
        credentials: Credentials,
    ) -> Result<Self, Error> {
        if replicators.is_empty() {
            return Err(Error::Invalid(
                "a reader needs at least one replicator: give its HOST:PORT".to_owned(),
            ));
        }
        let security = CredentialProvider::new(credentials, &replicators)?;
        let names = DnsCache::of_process().clone();
        let channels = ConnectionPool::new(&replicators, security, names, Arc::new(cluster_of));
        Ok(Self::with_channels(
            replicators,
            options,
            Arc::new(channels),
            Arc::default(),
        ))
    }

    pub(crate) fn with_channels(
        endpoints: Vec<Endpoint>,
        options: Options,
        channels: Arc<ConnectionPool>,
        load_target: Arc<ReadRoutingLeaderHint>,
    ) -> Self {
        // Any replicator serves the log, so there is no leader to follow.
        let follow_leader = false;
        let targets = Mutex::new(EndpointSelector::new(endpoints, follow_leader));
        Self {
            shared: Arc::new(SharedLogReaderState {
                options,
                targets,
                channels,
                load_target,
            }),
            is_archiver: false,
            holder_wait: Duration::MAX,
        }
    }

    /// Lets the watches of this reader take the few slots that replicators reserve for archivers. They get holes in place of expired
    /// operations.
    #[doc(hidden)]
    #[must_use]
    pub fn for_archiver(self) -> Self {
        Self {
            is_archiver: true,
            ..self
        }
    }

    /// Shortens the wait for replicators that do not respond, when the others have dropped the next operation. Each is still queried once.
    #[doc(hidden)]
    #[must_use]
    pub fn waiting_for_holders(self, holder_wait: Duration) -> Self {
        Self { holder_wait, ..self }
    }

    /// Watches the committed operations, starting at `from_index` (0 means 1), and continues with operations as they are committed.
    ///
    /// With `until_current` the watch ends after the operations that are committed at the time of the call. This is linearizable
    /// unless `allow_stale`, as in [`OperationLog::read`].
    ///
    /// A replicator whose node is down receives no new operations. If another replicator has had newer operations for some seconds, the
    /// watch continues there.
    ///
    /// Replicators drop old operations. If none of them still holds the next operation, the watch ends with [`Error::NoLongerHeld`], which
    /// contains the first index that is available. Until the timeout, it waits for replicators that do not respond.
    pub fn watch(&self, from_index: u64, until_current: bool, allow_stale: bool) -> Watch {
        let selection = Selection::new().from_index(from_index).allow_stale(allow_stale);
        self.watch_selected(selection, until_current)
    }

    /// Watches the selected operations like [`OperationLog::watch`]. It fails with [`Error::NoLongerHeld`] instead of leaving out
    /// operations that were dropped.
    pub fn watch_selected(&self, selection: Selection, until_current: bool) -> Watch {
        self.start(selection, LogReadMode::Watch { until_current })
    }

    /// Continues a watch after the operation or batch that had `resume_token`, for example in another process. See [`OperationLog::watch`]
    /// for the other parameters.
    ///
    /// The watch ends with [`Error::OtherPast`] if the cluster holds a different history than the operations that were read before. Every
    /// watch checks this also when it reconnects.
    pub fn resume(&self, resume_token: String, until_current: bool, allow_stale: bool) -> Watch {
        self.watch_selected(
            Selection::new().resume(resume_token).allow_stale(allow_stale),
            until_current,
        )
    }

    /// Reads the committed operations from `from_index` (0 means 1) to `to_index` (inclusive; 0 means the last).
    ///
    /// The read is linearizable unless `allow_stale`: it then uses the commit index of the replicator, which may lag behind. Ends with
    /// [`Error::NoLongerHeld`] like [`OperationLog::watch`].
    pub fn read(&self, from_index: u64, to_index: u64, allow_stale: bool) -> Watch {
        let selection = Selection::new().from_index(from_index).to_index(to_index);
        self.read_selected(selection.allow_stale(allow_stale))
    }

    /// Reads the selected operations like [`OperationLog::read`]. It fails with [`Error::NoLongerHeld`] instead of returning a part of a
    /// subject's history. [`Watch::collect`] returns all of them, with the index for a condition.
    ///
    /// A read with a filter that starts at the beginning, or has [`Selection::last`], leaves out expired operations: see
    /// [`History::expired_through`](crate::History::expired_through). Other reads [fail](Watch::expired) at them.
    pub fn read_selected(&self, selection: Selection) -> Watch {
        let mode = match selection.resume_token {
            Some(_) => LogReadMode::Watch { until_current: true },
            None if selection.is_load() => LogReadMode::Load,
            None => LogReadMode::Read,
        };
        self.start(selection, mode)
    }

    /// Returns a page of the subjects in byte order, each with its latest operation. [`SubjectPage::next`] asks for the next page.
    ///
    /// It is linearizable, and fails with [`Error::NoLongerHeld`] instead of leaving out subjects whose operations were dropped.
    pub async fn subjects(&self, query: SubjectQuery) -> Result<SubjectPage, Error> {
        let response = self.list(&query.0).await?;
        Ok(query.page(response))
    }

    /// Returns a page of the pending schedules. [`SchedulePage::next`] asks for the next page. It is linearizable.
    pub async fn schedules(&self, query: ScheduleListQuery) -> Result<SchedulePage, Error> {
        let response = self.list(&query.0).await?;
        Ok(query.page(response))
    }

    async fn list(&self, request: &ListSubjectsRequest) -> Result<ListSubjectsResponse, Error> {
        let mode = if request.schedules() == ScheduleListing::default() {
            LogReadMode::Subjects
        } else {
            LogReadMode::Schedules
        };
        // The list borrows the state of a read, which has the rules for retries and for the search for a replicator that keeps enough.
        let mut read = self.start(Selection::new(), mode);
        loop {
            let (target, status, failure) = match read.connection().await {
                Ok((target, channel)) => match read
                    .in_time(log_client(channel).list_subjects(request.clone()))
                    .await
                {
                    Ok(response) => return Ok(response.into_inner()),
                    Err(status) if status.code() == Code::Unimplemented => {
                        (target, status, CallAttemptFailure::Errored(Class::NotANode))
                    }
                    Err(status) => (target, status, CallAttemptFailure::NotConnected),
                },
                Err(failed) => failed,
            };
            read.failed(&target, &status, failure).await?;
        }
    }

    /// Requests the status of a replicator. Errors are not retried.
    pub async fn status_of(
        &self,
        replicator: &Endpoint,
        timeout: Duration,
    ) -> Result<GetLogStatusResponse, Error> {
        self.shared.status_of(replicator, timeout).await
    }

    /// Asks a replicator to check every byte of its chunks, and returns its status at once. That scrub is over once
    /// [`OperationLog::status_of`] reports as `finished` what this status has as `wanted`. Errors are not retried.
    pub async fn request_scrub_of(
        &self,
        replicator: &Endpoint,
        timeout: Duration,
    ) -> Result<GetLogStatusResponse, Error> {
        self.shared
            .log_status(replicator, GetLogStatusRequest { scrub: true }, timeout)
            .await
    }

    /// Requests the hashes of a replicator's results from `from_index` on, for a [`ResultComparison`](crate::ResultComparison). Returns
    /// `None` if the endpoint does not serve them, as the client address of a node does not. Errors are not retried.
    pub async fn result_hashes_of(
        &self,
        replicator: &Endpoint,
        from_index: u64,
        timeout: Duration,
    ) -> Result<Option<GetResultHashesResponse>, Error> {
        let request = async {
            let channel = self.shared.channel(replicator, timeout).await?;
            let mut client = ResultLogClient::new(channel);
            match client
                .get_result_hashes(GetResultHashesRequest { from_index })
                .await
            {
                Ok(response) => Ok(Some(response.into_inner())),
                Err(status) if status.code() == Code::Unimplemented => Ok(None),
                Err(status) => Err(status),
            }
        };
        self.shared.call_once(replicator, timeout, request).await
    }

    /// Reads a committed operation from a replicator. Errors are not retried.
    pub async fn operation_of(
        &self,
        replicator: &Endpoint,
        index: u64,
        timeout: Duration,
    ) -> Result<LoggedOperation, Error> {
        let request = async {
            let channel = self.shared.channel(replicator, timeout).await?;
            let range = ReadRequest {
                from_index: index,
                to_index: index,
                allow_stale: true,
                ..Default::default()
            };
            let mut stream = log_client(channel).read(range).await?.into_inner();
            let message = stream.message().await?;
            let mut operations = message.unwrap_or_default().operations.into_iter();
            operations
                .find(|operation| operation.index == index)
                .ok_or_else(|| Status::not_found(format!("it did not return operation {index}")))
        };
        // An expired operation is no reason to connect again.
        let request = async {
            match Box::pin(request).await {
                Err(status) if expired_through_of(&status).is_some() => Ok(Err(Error::Refused {
                    reason: raftlog_proto::reason::OUT_OF_RANGE.to_owned(),
                    message: describe(&status),
                })),
                response => response.map(Ok),
            }
        };
        self.shared.call_once(replicator, timeout, request).await?
    }

    fn start(&self, selection: Selection, mode: LogReadMode) -> Watch {
        Watch::new(
            Arc::clone(&self.shared),
            self.is_archiver,
            self.holder_wait,
            selection,
            mode,
        )
    }
}
