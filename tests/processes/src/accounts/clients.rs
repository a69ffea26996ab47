//! The clients. Some use an SDK. Of the others, half retry in a session, and half with idempotency keys.

use super::frontier::HighestObservedCommitIndex;
use super::sdk_client::SdkConditionalAppendClient;
use super::{ACCOUNT, COUNTER, RecordedAppend, RecordedAppendOutcome, RecordedFilterRead, enrolments, value};
use crate::address::ServiceAddress;
use crate::drivers::{BuiltSdkTestDriver, SdkLanguage};
use crate::real_time::micros_since;
use crate::{api, events, load};
use raftlog_proto::reason::{self, Retry};
use raftlog_proto::v1::operation_log_client::OperationLogClient;
use raftlog_proto::v1::operations_client::OperationsClient;
use raftlog_proto::v1::{
    AppendRequest, AppendSubmission, Condition, LoggedOperation, ReadManyRequest, ReadRequest,
};
use rand::seq::IndexedRandom as _;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tonic::transport::Channel;

const ACCOUNT_CLIENTS: u64 = 24;
const ENROLLING_CLIENTS: u64 = 8;
/// A read of enrolments begins at most this far before the end of the client's last one, so that its length does not grow with the run.
const READ_BACK_MAX: u64 = 2_000;
/// Number of account clients that share the client of each SDK.
const CLIENTS_PER_SDK: usize = 4;
const COUNTERS: u32 = 8;
const ACCOUNTS: u32 = 4;

/// Running clients.
#[derive(Debug)]
pub struct ConditionalAppendWorkload {
    stop: Arc<AtomicBool>,
    has_used_read_many: Arc<AtomicBool>,
    clients: JoinSet<Vec<RecordedAppend>>,
}

struct ConditionalAppendTestClient {
    name: String,
    sdk: Option<(SdkLanguage, SdkConditionalAppendClient)>,
    has_session: bool,
    /// For a client that enrols, `searched_through` of its last read.
    enrolments_read: Option<u64>,
    nodes: Vec<OperationsClient<Channel>>,
    logs: Vec<OperationLogClient<Channel>>,
    frontier: Arc<HighestObservedCommitIndex>,
    has_used_read_many: Arc<AtomicBool>,
    random: ChaCha8Rng,
    stop: Arc<AtomicBool>,
}

impl ConditionalAppendWorkload {
    /// Starts the clients of these nodes and replicators. They pause for up to `pause_max` between submissions. Times are relative to
    /// `began`.
    pub fn start(
        pods: &[(u32, ServiceAddress, ServiceAddress)],
        sdks: Vec<(SdkLanguage, BuiltSdkTestDriver)>,
        began: Instant,
        seed: u64,
        pause_max: Duration,
    ) -> Self {
        let nodes: Vec<_> = pods.iter().map(|&(_, node, _)| api::operations(node)).collect();
        let logs: Vec<_> = pods
            .iter()
            .flat_map(|&(_, node, replicator)| [node, replicator])
            .map(api::operation_log)
            .collect();
        let addresses: Vec<String> = pods.iter().map(|(_, node, _)| node.to_string()).collect();
        let mut sdks = sdks.into_iter().flat_map(|(sdk, built)| {
            std::iter::repeat_n(
                (sdk, SdkConditionalAppendClient::new(built.start(&addresses))),
                CLIENTS_PER_SDK,
            )
        });
        let stop = Arc::new(AtomicBool::new(false));
        let frontier = Arc::new(HighestObservedCommitIndex::default());
        let has_used_read_many = Arc::new(AtomicBool::new(false));
        let mut clients = JoinSet::new();
        for number in 1..=ACCOUNT_CLIENTS + ENROLLING_CLIENTS {
            let client = ConditionalAppendTestClient {
                name: format!("accounts-{number}"),
                sdk: sdks.next(),
                has_session: number % 2 == 0,
                enrolments_read: (number > ACCOUNT_CLIENTS).then_some(0),
                nodes: nodes.clone(),
                logs: logs.clone(),
                frontier: Arc::clone(&frontier),
                has_used_read_many: Arc::clone(&has_used_read_many),
                random: ChaCha8Rng::seed_from_u64(seed ^ (number << 32)),
                stop: Arc::clone(&stop),
            };
            clients.spawn(client.run(began, pause_max));
        }
        Self {
            stop,
            has_used_read_many,
            clients,
        }
    }

    /// Stops the clients, and returns all submissions.
    ///
    /// # Panics
    /// When a client received an unexpected error or a stale result, or no call of `ReadMany` has succeeded.
    pub async fn finish(self) -> Vec<RecordedAppend> {
        self.stop.store(true, Ordering::Relaxed);
        let attempts = self.clients.join_all().await.concat();
        assert!(
            self.has_used_read_many.load(Ordering::Relaxed),
            "the run has shown nothing about ReadMany"
        );
        attempts
    }
}

impl ConditionalAppendTestClient {
    async fn run(mut self, began: Instant, pause_max: Duration) -> Vec<RecordedAppend> {
        let mut attempts = Vec::new();
        while !self.stop.load(Ordering::Relaxed) {
            let sequence = attempts.len() as u64 + 1;
            let decision = match self.enrolments_read {
                Some(known) => self.enrol(sequence, known).await,
                None => self.decide(sequence).await.map(|submission| (submission, None)),
            };
            if let Some((submission, read)) = decision {
                let submitted_micros = micros_since(began);
                let answer = self.append(submission.clone(), sequence).await;
                if let RecordedAppendOutcome::Committed(index) = answer {
                    self.frontier.advance(index);
                }
                attempts.push(RecordedAppend {
                    submission,
                    read,
                    sdk: self.sdk.as_ref().map(|(sdk, _)| *sdk),
                    submitted_micros,
                    outcome: answer,
                });
            }
            sleep(self.random.random_range(Duration::ZERO..=pause_max)).await;
        }
        attempts
    }

    /// Reads a counter or two accounts, and returns their change; `None` if a read fails.
    async fn decide(&mut self, sequence: u64) -> Option<AppendSubmission> {
        let changes = if self.random.random_bool(0.6) {
            vec![(format!("{COUNTER}{}", self.random.random_range(0..COUNTERS)), 1)]
        } else {
            let from = self.random.random_range(0..ACCOUNTS);
            let to = (from + self.random.random_range(1..ACCOUNTS)) % ACCOUNTS;
            let amount = self.random.random_range(1..100);
            vec![
                (format!("{ACCOUNT}{from}"), -amount),
                (format!("{ACCOUNT}{to}"), amount),
            ]
        };
        let mut submission = AppendSubmission::default();
        for ((subject, change), part) in changes.iter().zip(1..) {
            let (value, since) = self.read(subject).await?;
            let data = format!("{}/{sequence}/{part} {}", self.name, value + change);
            let part = events::submission(&[(subject, &data)], &[(subject, since)]);
            submission.operations.extend(part.operations);
            submission.conditions.extend(part.conditions);
        }
        Some(submission)
    }

    /// Reads the filter of a new enrolment, and completes its condition; `None` if the read fails.
    async fn enrol(
        &mut self,
        sequence: u64,
        known: u64,
    ) -> Option<(AppendSubmission, Option<RecordedFilterRead>)> {
        let mut submission = enrolments::draw(&self.name, sequence, known, &mut self.random);
        let condition = submission.conditions.first_mut()?;
        condition.unchanged_since = known.saturating_sub(self.random.random_range(0..=READ_BACK_MAX));
        let filter = condition.clone();
        let request = ReadRequest {
            subject_prefixes: filter.prefixes.clone(),
            tags: filter.tags.clone(),
            from_index: filter.unchanged_since + 1,
            ..ReadRequest::default()
        };
        let (operations, searched_through) = self.load(request).await?;
        self.enrolments_read = Some(searched_through);
        match self.random.random_range(0..16) {
            0 => {
                *condition = Condition {
                    all: true,
                    unchanged_since: searched_through,
                    ..Condition::default()
                };
            }
            // The last event is older, so that a new leader may have to ask its replicator.
            1..8 => {
                let before = filter.unchanged_since.min(searched_through);
                condition.unchanged_since = operations.last().map_or(before, |last| last.index);
            }
            _ => condition.unchanged_since = searched_through,
        }
        let read = RecordedFilterRead {
            filter,
            operations,
            searched_through,
        };
        Some((submission, Some(read)))
    }

    /// Reads at any node or replicator. A stale read is as safe as any other, and makes conflicts more likely.
    async fn load(&mut self, mut request: ReadRequest) -> Option<(Vec<LoggedOperation>, u64)> {
        request.allow_stale = self.random.random_bool(0.2);
        let log = self.logs.choose(&mut self.random)?.clone();
        if request.allow_stale {
            load_by_stream(log, request).await
        } else if self.random.random() {
            self.frontier
                .check(&self.name, load_by_stream(log, request))
                .await
        } else {
            let loaded = self
                .frontier
                .check(&self.name, load_by_read_many(log, request))
                .await?;
            self.has_used_read_many.store(true, Ordering::Relaxed);
            Some(loaded)
        }
    }

    /// The value of a subject, and an index for `unchanged_since`.
    async fn read(&mut self, subject: &str) -> Option<(i64, u64)> {
        if let Some((_, sdk)) = &mut self.sdk {
            return self.frontier.check(&self.name, Box::pin(sdk.read(subject))).await;
        }
        let request = ReadRequest {
            subjects: vec![subject.to_owned()],
            last: 1,
            ..ReadRequest::default()
        };
        let (operations, searched_through) = self.load(request).await?;
        let (value, index) = operations
            .last()
            .map_or((0, 0), |last| (value(&last.data), last.index));
        // The subject's own last index is older, so that a new leader may have to ask its replicator.
        Some((
            value,
            if self.random.random() {
                searched_through
            } else {
                index
            },
        ))
    }

    /// Repeats the submission at random nodes until its outcome is known.
    async fn append(&mut self, mut submission: AppendSubmission, sequence: u64) -> RecordedAppendOutcome {
        if let Some((_, sdk)) = &self.sdk {
            return sdk.append(&submission).await;
        }
        let mut request = AppendRequest::default();
        if self.has_session {
            request.client_id = self.name.clone();
            request.acknowledged_through = sequence - 1;
            submission.sequence = sequence;
        } else {
            submission.idempotency_key = format!("{}/{sequence}", self.name);
        }
        request.submissions.push(submission);
        while !self.stop.load(Ordering::Relaxed) {
            let mut node = self
                .nodes
                .choose(&mut self.random)
                .expect("there are nodes")
                .clone();
            match api::call(node.append(request.clone())).await {
                Err(status) => load::assert_can_be_retried(&self.name, sequence, &status),
                Ok(mut response) => {
                    let outcome = response.outcomes.pop().expect("an outcome for each submission");
                    let metadata = |name| {
                        outcome
                            .error_metadata
                            .get(name)
                            .expect("the metadata of a conflict")
                    };
                    match &*outcome.error_reason {
                        "" => return RecordedAppendOutcome::Committed(outcome.first_index),
                        reason::CONDITION_FAILED => {
                            return RecordedAppendOutcome::Conflict(
                                metadata("index").parse().expect("an index"),
                                metadata("subject").clone(),
                            );
                        }
                        other => {
                            assert_ne!(reason::retry(other), Retry::Never, "{outcome:?} for {request:?}");
                        }
                    }
                }
            }
            sleep(Duration::from_millis(self.random.random_range(20..100))).await;
        }
        RecordedAppendOutcome::Unknown
    }
}

/// The operations and `searched_through`; `None` if the read fails.
async fn load_by_stream(
    mut log: OperationLogClient<Channel>,
    request: ReadRequest,
) -> Option<(Vec<LoggedOperation>, u64)> {
    let reading = timeout(api::CALL_TIMEOUT, events::read(&mut log, request));
    let (operations, searched_through) = reading.await.ok()?.ok()?;
    Some((
        operations,
        searched_through.expect("a filtered read says how far it has searched"),
    ))
}

/// Like [`load_by_stream`].
async fn load_by_read_many(
    mut log: OperationLogClient<Channel>,
    request: ReadRequest,
) -> Option<(Vec<LoggedOperation>, u64)> {
    let request = ReadManyRequest { reads: vec![request] };
    let mut outcomes = api::call(log.read_many(request)).await.ok()?.outcomes;
    let response = outcomes.pop().expect("an outcome for each read").response?;
    Some((
        response.operations,
        response
            .searched_through
            .expect("a filtered read says how far it has searched"),
    ))
}
