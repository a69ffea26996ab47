//! The order of the executor's messages to the driver.

use raftlog_delivery::{DeliveryCall, DeliveryFailure};
use raftlog_history::FetchError;
use raftlog_proto::v1::ExecutorStatus;
use tokio::sync::watch;

use super::*;
use crate::runtime::held_runs::HeldRuns;
use crate::runtime::link::{Host, Source};
use crate::scheduler::{self, Change, Command, CommandId, Policy, Selection};

struct Rejecting;

struct NoLog;

#[tonic::async_trait]
impl Source for NoLog {
    async fn read(
        &self,
        _: OperationIndex,
        _: OperationIndex,
        _: usize,
    ) -> Option<Result<Vec<LogOperation>, FetchError>> {
        None
    }
}

impl std::fmt::Display for Rejecting {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("an endpoint that rejects everything")
    }
}

impl DeliveryEndpoint for Rejecting {
    fn new_instance(&self) -> Self {
        Self
    }

    async fn attempt(&mut self, _: &DeliveryCall<'_>) -> AttemptOutcomes {
        AttemptOutcomes::Whole(Err(DeliveryFailure::permanent("400")))
    }

    async fn end(&mut self) {}
}

#[tokio::test]
async fn an_operation_is_reported_as_parked_before_it_is_loaded() {
    let host = Host {
        source: Arc::new(NoLog),
        cluster: watch::channel(None).1,
        stopping: CancellationToken::new(),
    };
    let link = Link {
        node: 1,
        host,
        queries: mpsc::channel(1).1,
        status: watch::channel(ExecutorStatus::default()).0,
    };
    let config = CallingConfig {
        attempt_timeout: Duration::from_mins(1),
        schedule: scheduler::Config::new(Policy {
            wait_first: Duration::ZERO,
            wait_longest: Duration::ZERO,
            attempts_max: None,
            on_failure: OnFailure::Park,
        }),
        dead_letters_bytes_max: 0,
    };
    let setup = CallingSetup::new(1, config, 1, Path::new(""), &mut Registry::default());
    let (mut executor, mut calling) = CallingExecutor::new(Rejecting, link, setup);
    let permit = HeldRuns::default().permit().unwrap();
    executor.begin_epoch(Takeover::default(), None, permit).await;
    executor.handle(Event::Committed(vec![LogOperation {
        index: OperationIndex(1),
        term: Term(1),
        running_hash: 0,
        data: "op".into(),
        attributes: None,
        is_erased: false,
    }]));
    let scheduler = &mut executor.epoch.as_mut().unwrap().scheduler;
    let Some(Effect::Attempt { id, .. }) = scheduler.effects(MonotonicTime(0)).pop() else {
        panic!("the operation is attempted");
    };
    let answer = AttemptOutcomes::Whole(Err(DeliveryFailure::permanent("400")));
    let random = 1.0;
    executor.handle(Event::Answered { id, answer, random });
    // It gets room and is released at once.
    executor.handle(Event::MayPark(true));
    executor.handle(Event::Command(CommandId(1), Command::Retry(Selection::All)));
    executor.handle(Event::Confirmed(CommandId(1)));
    executor.carry_out().await;
    let Ok(ExecutorEvent::Report(report)) = calling.reports.try_recv() else {
        panic!("the report is first");
    };
    assert!(
        matches!(report.changes[..], [Change::Parked { .. }]),
        "{report:?}"
    );
    assert!(matches!(
        calling.reports.try_recv(),
        Ok(ExecutorEvent::LoadParked(_))
    ));
}
