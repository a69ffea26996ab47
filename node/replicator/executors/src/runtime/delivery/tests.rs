//! The order of the executor's messages to the driver.

use raftlog_delivery::{DeliveryCall, DeliveryFailure};
use raftlog_history::OperationFetchError;
use raftlog_proto::v1::ExecutorStatus;
use tokio::sync::watch;

use super::*;
use crate::runtime::link::{ExecutorLogSource, ExecutorProcessResources};
use crate::runtime::run_tracker::ExecutionPermitTracker;
use crate::scheduler::{
    self, ExecutorAdminCommand, ExecutorCommandId, ExecutorRetryPolicy, ParkedOperationSelection,
    SchedulerParkingChange,
};

struct MockRejectingEndpoint;

struct MockEmptyLogSource;

#[tonic::async_trait]
impl ExecutorLogSource for MockEmptyLogSource {
    fn mask_expired(&self, operations: Vec<LogOperation>) -> Vec<LogOperation> {
        operations
    }

    async fn read(
        &self,
        _: OperationIndex,
        _: OperationIndex,
        _: usize,
    ) -> Option<Result<Vec<LogOperation>, OperationFetchError>> {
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
    let host = ExecutorProcessResources {
        source: Arc::new(MockEmptyLogSource),
        cluster: watch::channel(None).1,
        stopping: CancellationToken::new(),
    };
    let link = ExecutorTaskContext {
        node: 1,
        host,
        queries: mpsc::channel(1).1,
        status: watch::channel(ExecutorStatus::default()).0,
    };
    let config = DeliveryExecutorConfig {
        attempt_timeout: Duration::from_mins(1),
        schedule: scheduler::DeliverySchedulerConfig::new(ExecutorRetryPolicy {
            wait_first: Duration::ZERO,
            wait_longest: Duration::ZERO,
            attempts_max: None,
            on_failure: OnFailure::Park,
        }),
        dead_letters_bytes_max: 0,
    };
    let setup = DeliveryExecutorSetup::new(1, config, 1, Path::new(""), &mut Registry::default());
    let (mut executor, mut calling) = DeliveryExecutor::new(MockRejectingEndpoint, link, setup);
    let permit = ExecutionPermitTracker::default().permit().unwrap();
    executor
        .begin_epoch(SchedulerTakeover::default(), None, permit)
        .await;
    executor.handle(DeliverySchedulerEvent::Committed(vec![LogOperation {
        index: OperationIndex(1),
        term: Term(1),
        running_hash: 0,
        data: "op".into(),
        attributes: None,
        is_erased: false,
        expired_operations: 0,
    }]));
    let scheduler = &mut executor.epoch.as_mut().unwrap().scheduler;
    let Some(DeliverySchedulerEffect::Attempt { id, .. }) = scheduler.effects(MonotonicTime(0)).pop() else {
        panic!("the operation is attempted");
    };
    let outcomes = DeliveryAttemptOutcomes::Whole(Err(DeliveryFailure::permanent("400")));
    let random = 1.0;
    executor.handle(DeliverySchedulerEvent::AttemptFinished { id, outcomes, random });
    // It gets room and is released at once.
    executor.handle(DeliverySchedulerEvent::MayPark(true));
    executor.handle(DeliverySchedulerEvent::Command(
        ExecutorCommandId(1),
        ExecutorAdminCommand::Retry(ParkedOperationSelection::All),
    ));
    executor.handle(DeliverySchedulerEvent::Confirmed(ExecutorCommandId(1)));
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
