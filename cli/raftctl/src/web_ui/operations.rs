//! Reads operations for the web UI from the replicators.

use std::{
    cmp::Reverse,
    sync::{Mutex, PoisonError},
    time::Duration,
};

use anyhow::bail;
use raftlog_client::{Endpoint, Error, OperationLog, Options, Selection};
use raftlog_health::{NodeObservation, member};
use raftlog_proto::{reason, v1::LoggedOperation};
use raftlog_replicate_log::{erasure::ERASE_SUBJECT, expiry::EXPIRE_SUBJECT};
use raftlog_web_ui::UiOperation;
use tokio::task::JoinSet;

use super::RESPONSE_TIMEOUT;
use crate::{
    cluster::replicators,
    operation::attributes,
    settings::common::CommandContext,
    terminal::{failure::CliError, text},
};

/// The variable with the path of a file that says why the web UI may not read operations, or is empty. The operator maintains it.
const REJECTION_FILE: &str = "RAFTCTL_UI_REFUSAL_FILE";
/// Why a web UI that is limited to prefixes lists no latest operations. It does not try: each operation of another client would be a line
/// in the audit log, at every refresh.
const LIMITED: &str =
    "this page may read only some subjects: enter one of its prefixes in the view of events";
/// Number of operations that the web UI lists.
const LATEST_MAX: u64 = 8;
/// Maximum number of bytes of each of them.
const LISTED_BYTES_MAX: usize = 256;
/// Time limit for a search by subject that makes no progress.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(3);

pub(super) struct UiOperationReader {
    /// Searches go through the nodes; each other request selects its replicator.
    log: OperationLog,
    /// The latest operations of the previous response.
    latest: Mutex<Vec<UiOperation>>,
    /// The addresses in `--replicators`, for those that are reached by other names than the nodes know.
    given: Option<Vec<Endpoint>>,
}

/// A replicator that responds.
pub(super) struct ReachableReplicator {
    pub(super) endpoint: Endpoint,
    /// The last operation that it has.
    last_index: u64,
}

impl UiOperationReader {
    pub(super) fn new(common: &CommandContext) -> Result<Self, CliError> {
        Ok(Self {
            log: common
                .log_of(
                    common.endpoints.to_vec(),
                    Options {
                        timeout: SEARCH_TIMEOUT,
                        ..Options::default()
                    },
                )?
                .waiting_for_holders(Duration::ZERO),
            latest: Mutex::default(),
            given: common.replicators.as_ref().map(|given| given.to_vec()),
        })
    }

    /// Finds the replicators that respond, the most advanced first. If there are none, returns the reason, such as a missing permission.
    pub(super) async fn replicators(
        &self,
        nodes: &[NodeObservation],
    ) -> anyhow::Result<Vec<ReachableReplicator>> {
        if let Some(rejection) = rejection() {
            bail!(rejection);
        }
        if let Some(given) = &self.given {
            return self.reachable(given.clone()).await;
        }
        match self.reachable(reported_replicators(nodes)).await {
            // Only the nodes may be reachable from here.
            Err(error) => self
                .reachable(replicators::serving_nodes(nodes))
                .await
                .map_err(|_| error),
            answering => answering,
        }
    }

    async fn reachable(&self, replicators: Vec<Endpoint>) -> anyhow::Result<Vec<ReachableReplicator>> {
        let mut requests = JoinSet::new();
        for replicator in replicators {
            let log = self.log.clone();
            requests.spawn(async move { (log.status_of(&replicator, RESPONSE_TIMEOUT).await, replicator) });
        }
        let mut answering = Vec::new();
        let mut errors = Vec::new();
        for (status, replicator) in requests.join_all().await {
            match status {
                // Only a client that is limited to prefixes gets no hash.
                Ok(status) if status.commit_index > 0 && status.commit_hash == 0 => {
                    errors.push(LIMITED.to_owned());
                }
                Ok(status) => answering.push(ReachableReplicator {
                    endpoint: replicator,
                    last_index: status.commit_index,
                }),
                Err(error) => errors.push(error.to_string()),
            }
        }
        if answering.is_empty() {
            let first = errors.into_iter().min();
            bail!(first.unwrap_or_else(|| "no node reports a connected replicator".to_owned()));
        }
        answering.sort_by_key(|replicator| Reverse(replicator.last_index));
        Ok(answering)
    }

    /// Reads the latest operations from the most advanced replicator, except for those that are known already. The newest is
    /// the first.
    pub(super) async fn latest(&self, answering: &[ReachableReplicator]) -> Vec<UiOperation> {
        let known = self.latest.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let Some(ReachableReplicator { endpoint, last_index }) = answering.first() else {
            // The permission to read them may have been withdrawn.
            return Vec::new();
        };
        let first = last_index.saturating_sub(LATEST_MAX) + 1;
        let last = *last_index;
        let mut operations: Vec<UiOperation> = known
            .into_iter()
            .filter(|operation| (first..=last).contains(&operation.index))
            .collect();
        let (old, new): (Vec<u64>, Vec<u64>) =
            (first..=last).partition(|index| operations.iter().any(|operation| operation.index == *index));
        let added = self.read_each(endpoint, &new).await;
        let removes_others =
            |operation: &UiOperation| [ERASE_SUBJECT, EXPIRE_SUBJECT].contains(&operation.subject.as_str());
        // An operation that could not be read may remove others too.
        if added.len() < new.len() || added.iter().any(removes_others) {
            operations = self.read_each(endpoint, &old).await;
        }
        operations.extend(added);
        operations.sort_by_key(|operation| Reverse(operation.index));
        self.latest
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone_from(&operations);
        operations
    }

    /// Leaves out the operations that cannot be read: the replicator may have dropped some, or end meanwhile.
    async fn read_each(&self, endpoint: &Endpoint, indexes: &[u64]) -> Vec<UiOperation> {
        let mut requests = JoinSet::new();
        for &index in indexes {
            let log = self.log.clone();
            let replicator = endpoint.clone();
            requests.spawn(async move {
                match look_up(&log, &replicator, index).await? {
                    OperationLookupOutcome::Kept(operation) => Some(listed(&operation)),
                    OperationLookupOutcome::Expired => Some(UiOperation {
                        index,
                        expired: true,
                        ..UiOperation::default()
                    }),
                }
            });
        }
        let responses = requests.join_all().await;
        responses.into_iter().flatten().collect()
    }

    /// Reads the latest operations whose subject begins with `prefix`, among those that are still kept. The newest is the first.
    pub(super) async fn matching(&self, prefix: &str) -> anyhow::Result<Vec<UiOperation>> {
        let selection = Selection::new()
            .prefix(prefix)
            .last(LATEST_MAX)
            .allow_stale(true)
            .skip_expired(true);
        let read = |from| {
            self.log
                .read_selected(selection.clone().from_index(from))
                .collect()
        };
        let history = match read(1).await {
            Err(Error::NoLongerHeld { first_index, .. }) => read(first_index).await,
            history => history,
        };
        let operations = history.map_err(anyhow::Error::msg)?.operations;
        Ok(operations.iter().rev().map(listed).collect())
    }

    /// Reads an operation from the first replicator that still has it, or knows that it has expired.
    pub(super) async fn content(
        &self,
        answering: &[ReachableReplicator],
        index: u64,
    ) -> Option<OperationLookupOutcome> {
        for replicator in answering {
            if let Some(read) = look_up(&self.log, &replicator.endpoint, index).await {
                return Some(read);
            }
        }
        None
    }
}

pub(super) enum OperationLookupOutcome {
    Kept(Box<LoggedOperation>),
    Expired,
}

async fn look_up(log: &OperationLog, replicator: &Endpoint, index: u64) -> Option<OperationLookupOutcome> {
    match log.operation_of(replicator, index, RESPONSE_TIMEOUT).await {
        Ok(operation) => Some(OperationLookupOutcome::Kept(Box::new(operation))),
        Err(Error::Refused { reason, .. }) if reason == reason::OUT_OF_RANGE => {
            Some(OperationLookupOutcome::Expired)
        }
        Err(_) => None,
    }
}

/// Why the web UI may not read, if the operator says so. The web UI then does not try: each rejected call would be a line in the audit log.
pub(super) fn rejection() -> Option<String> {
    let rejection = std::fs::read_to_string(std::env::var_os(REJECTION_FILE)?).ok();
    rejection.filter(|rejection| !rejection.is_empty())
}

fn listed(operation: &LoggedOperation) -> UiOperation {
    UiOperation {
        index: operation.index,
        term: operation.term,
        bytes: operation.data.len(),
        text: text::with_lines(&operation.data, LISTED_BYTES_MAX),
        subject: operation.subject.clone(),
        time: attributes::time(operation.time_micros),
        state: String::new(),
        erased: operation.erased,
        expired: false,
    }
}

/// The connected replicators that the nodes report.
fn reported_replicators(nodes: &[NodeObservation]) -> Vec<Endpoint> {
    let views = nodes.iter().filter_map(|node| node.status.as_ref());
    let connected = views.filter(|view| member::replicator(view).is_some());
    connected
        .filter_map(|view| Endpoint::parse(member::replicator_address(view)).ok())
        .collect()
}
