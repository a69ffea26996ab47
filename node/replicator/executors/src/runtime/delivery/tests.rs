//! The order of the executor's messages to the driver.

use raftlog_delivery::{DeliveryCall, DeliveryFailure};
use raftlog_history::FetchError;
use raftlog_proto::v1::ExecutorStatus;
use tokio::sync::watch;

use super::*;
use crate::runtime::link::{ExecutorHost, ExecutorLogSource};
use crate::runtime::run_tracker::ExecutorRunTracker;
use crate::scheduler::{
    self, ExecutorAdminCommand, ExecutorCommandId, ExecutorRetryPolicy, ParkedOperationSelection,
    SchedulerParkingChange,
};

struct MockRejectingEndpoint;

struct MockEmptyLogSource;

#[tonic::async_trait]
impl ExecutorLogSource for MockEmptyLogSource {
    async fn read(
        &self,
        _: OperationIndex,
        _: OperationIndex,
        _: usize,
    ) -> Option<Result<Vec<LogOperation>, FetchError>> {
        None
    }
}

impl std::fmt::Display for MockRejectingEndpoint {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("an endpoint that rejects everything")
    }
}

impl DeliveryEndpoint for MockRejectingEndpoint {
    fn new_instance(&self) -> Self {
        Self
    }

    async fn attempt(&mut self, _: &DeliveryCall<'_>) -> DeliveryAttemptOutcomes {
        DeliveryAttemptOutcomes::Whole(Err(DeliveryFailure::permanent("400")))
    }

    async fn end(&mut self) {}
}

#[tokio::test]
async fn an_operation_is_reported_as_parked_before_it_is_loaded() {
    let host = ExecutorHost {
        source: Arc::new(MockEmptyLogSource),
        cluster: watch::channel(None).1,
        stopping: CancellationToken::new(),
    };
    let link = ExecutorTaskLink {
        node: 1,
        host,
        queries: mpsc::channel(1).1,
        status: watch::channel(ExecutorStatus::default()).0,
    };
    let config = DeliveryExecutorConfig {
        attempt_timeout: Duration::from_mins(1),
        schedule: scheduler::SchedulerConfig::new(ExecutorRetryPolicy {
            wait_first: Duration::ZERO,
            wait_longest: Duration::ZERO,
            attempts_max: None,
            on_failure: OnFailure::Park,
        }),
        dead_letters_bytes_max: 0,
    };
    let setup = DeliveryExecutorSetup::new(1, config, 1, Path::new(""), &mut Registry::default());
    let (mut executor, mut calling) = DeliveryExecutor::new(MockRejectingEndpoint, link, setup);
    let permit = ExecutorRunTracker::default().permit().unwrap();
    executor
        .begin_epoch(SchedulerTakeover::default(), None, permit)
        .await;
    executor.handle(SchedulerEvent::Committed(vec![LogOperation {
        index: OperationIndex(1),
        term: Term(1),
        running_hash: 0,
        data: "op".into(),
        attributes: None,
        is_erased: false,
    }]));
    let scheduler = &mut executor.epoch.as_mut().unwrap().scheduler;
    let Some(SchedulerEffect::Attempt { id, .. }) = scheduler.effects(MonotonicTime(0)).pop() else {
        panic!("the operation is attempted");
    };
    let outcomes = DeliveryAttemptOutcomes::Whole(Err(DeliveryFailure::permanent("400")));
    let random = 1.0;
    executor.handle(SchedulerEvent::AttemptFinished { id, outcomes, random });
    // It gets room and is released at once.
    executor.handle(SchedulerEvent::MayPark(true));
    executor.handle(SchedulerEvent::Command(
        ExecutorCommandId(1),
        ExecutorAdminCommand::Retry(ParkedOperationSelection::All),
    ));
    executor.handle(SchedulerEvent::Confirmed(ExecutorCommandId(1)));
    executor.apply_effects().await;
    let Ok(ExecutorEvent::Report(report)) = calling.reports.try_recv() else {
        panic!("the report is first");
    };
    assert!(
        matches!(report.changes[..], [SchedulerParkingChange::Parked { .. }]),
        "{report:?}"
    );
    assert!(matches!(
        calling.reports.try_recv(),
        Ok(ExecutorEvent::LoadParked(_))
    ));
}
