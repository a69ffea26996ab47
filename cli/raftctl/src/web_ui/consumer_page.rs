//! Makes the calls of the page of a consumer. An action is the same call as that of `raftctl consumer`, so nodes authorize and audit it.

use std::time::Duration;

use raftlog_client::{Client, Error};
use raftlog_health::ObservedConsumer;
use raftlog_http_api::ConsumerJson;
use raftlog_proto::v1::{Group, ListGroupsRequest, ListQueuesRequest, Queue, QueueState, RetryQueuesRequest};
use raftlog_web_ui::{
    UiRequestError,
    consumer::{
        UiConsumerAction, UiConsumerDetails, UiConsumerGroup, UiConsumerLag, UiConsumerSource, UiGroupPage,
        UiOpenQueue, UiQueuePage, UiQueueRange, UiQueueState,
    },
};

use super::{
    collector,
    request::{admit, request_error},
};
use crate::{
    cluster::groups, diagnosis::consumers, settings::common::CommandContext, terminal::failure::CliError,
};

/// Time limit for each call. It outlasts an election.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The groups share their page with the queues, so their list is short.
const PAGE_GROUPS: u32 = 20;

pub(super) struct UiConsumerClient(Client);

impl UiConsumerClient {
    pub(super) fn new(common: &CommandContext) -> Result<Self, CliError> {
        common.client_with_timeout(TIMEOUT).map(Self)
    }
}

impl UiConsumerSource for UiConsumerClient {
    async fn lags(&self) -> Result<Vec<(String, UiConsumerLag)>, UiRequestError> {
        // The operator's word costs no line in the audit log, so it needs no pause.
        if admit(&[]).is_err() {
            return Ok(Vec::new());
        }
        let listed = self.0.list_consumers().await.map_err(request_error)?;
        let all = listed.into_iter().map(consumers::observed);
        Ok(all
            .map(|observed| (observed.consumer.name.clone(), lag(&observed)))
            .collect())
    }

    async fn details(&self, name: &str) -> Result<UiConsumerDetails, UiRequestError> {
        admit(&[])?;
        let consumer = self.0.get_consumer(name).await.map_err(request_error)?;
        let observed = consumers::with_parked(self.0.clone(), consumer).await;
        let consumer = serde_json::to_value(ConsumerJson::of(&observed.consumer));
        Ok(UiConsumerDetails {
            consumer: consumer.map_err(|error| UiRequestError::Failed(error.to_string()))?,
            last_pull: observed.last_pull(),
            findings: observed.findings().into_iter().map(collector::finding).collect(),
            lag: lag(&observed),
        })
    }

    async fn groups(&self, name: &str, after: u64) -> Result<UiGroupPage, UiRequestError> {
        admit(&[])?;
        let request = ListGroupsRequest {
            name: name.to_owned(),
            after_index: after,
            limit: PAGE_GROUPS,
        };
        let page = self.0.list_groups(request).await.map_err(request_error)?;
        Ok(UiGroupPage {
            next: groups::continuation(&page, after),
            groups: page.groups.into_iter().map(group).collect(),
        })
    }

    async fn queues(&self, range: &UiQueueRange) -> Result<UiQueuePage, UiRequestError> {
        admit(&[])?;
        let state = match range.state {
            None => QueueState::Unspecified,
            Some(UiQueueState::Ready) => QueueState::Ready,
            Some(UiQueueState::Leased) => QueueState::Leased,
            Some(UiQueueState::Waiting | UiQueueState::Postponed) => QueueState::Waiting,
            Some(UiQueueState::Parked) => QueueState::Parked,
        };
        let request = ListQueuesRequest {
            name: range.consumer.clone(),
            state: state.into(),
            after_index: range.after,
            limit: range.limit,
            ..ListQueuesRequest::default()
        };
        let page = self.0.list_queues(request).await.map_err(request_error)?;
        let last = page.queues.last().map(|queue| queue.index);
        Ok(UiQueuePage {
            next: last.filter(|last| page.more && *last > range.after),
            queues: page.queues.into_iter().map(open_queue).collect(),
        })
    }

    async fn act(&self, name: &str, action: UiConsumerAction) -> Result<u32, UiRequestError> {
        let changed = match action {
            UiConsumerAction::Retry { subjects } => {
                let request = RetryQueuesRequest {
                    name: name.to_owned(),
                    subjects,
                    all: false,
                    force: false,
                };
                self.0.retry_queues(request).await
            }
            UiConsumerAction::Drop { indexes } => self.0.drop_operations(name, indexes).await,
            UiConsumerAction::Redeliver { subject, from } => self.0.redeliver(name, subject, from).await,
            UiConsumerAction::Pause => self.0.pause_consumer(name).await.map(|_| 0),
            UiConsumerAction::Resume => self.0.resume_consumer(name).await.map(|_| 0),
        };
        changed.map_err(|error| match error {
            // The page then says that nothing has changed.
            Error::Refused { message, .. } | Error::NoLeader(message) => UiRequestError::Invalid(message),
            error => request_error(error),
        })
    }
}

fn lag(observed: &ObservedConsumer) -> UiConsumerLag {
    let status = observed.status();
    UiConsumerLag {
        pending: status.pending,
        age_milliseconds: match status.oldest_pending_index {
            0 => Some(0),
            _ => observed.age_milliseconds(),
        },
    }
}

fn group(listed: Group) -> UiConsumerGroup {
    UiConsumerGroup {
        priority: listed.priority,
        lag: UiConsumerLag {
            pending: listed.pending,
            age_milliseconds: groups::age_milliseconds(&listed, raftlog_process::clock::wall()),
        },
        oldest_pending_index: listed.oldest_pending_index,
        leased: listed.leased,
        wait: listed.wait().name(),
        name: listed.name,
    }
}

fn open_queue(queue: Queue) -> UiOpenQueue {
    UiOpenQueue {
        state: match queue.state() {
            QueueState::Ready => UiQueueState::Ready,
            QueueState::Leased => UiQueueState::Leased,
            QueueState::Parked => UiQueueState::Parked,
            QueueState::Waiting if queue.postponed => UiQueueState::Postponed,
            QueueState::Waiting | QueueState::Unspecified => UiQueueState::Waiting,
        },
        subject: queue.subject,
        index: queue.index,
        attempts: queue.attempts,
        postponements: queue.postponements,
        error: if queue.out_of_range {
            "OUT_OF_RANGE: no member has this operation".to_owned()
        } else {
            queue.error
        },
        worker: queue.worker,
        leased_since_micros: queue.leased_since_micros,
        next_attempt_micros: queue.next_attempt_time_micros,
    }
}
