//! The order of the executor's messages to the driver.

use raftlog_storage::simulated::MemoryDisk;
use rand::SeedableRng as _;
use rand_chacha::ChaCha8Rng;

use super::*;
use crate::core::{Config, ExecuteOn, ExecutorKind, Replicator};
use crate::runtime::executor::{self, Outcomes};
use crate::runtime::handle;
use crate::scheduler::{Change, Command, CommandId, OnFailure, Policy, Selection};

struct Rejecting;

impl std::fmt::Display for Rejecting {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("an endpoint that rejects everything")
    }
}

impl Endpoint for Rejecting {
    fn another(&self) -> Self {
        Self
    }

    async fn attempt(&mut self, _: &Call<'_>) -> Answer {
        Answer::Whole(Err(Failed::never("400")))
    }

    async fn end(&mut self) {}
}

#[tokio::test]
async fn an_operation_is_reported_as_parked_before_it_is_loaded() {
    let mut random = ChaCha8Rng::seed_from_u64(1);
    let core = Replicator::open(Config::new(1), &mut MemoryDisk::new(1 << 30), &mut random).unwrap();
    let (handle, _inbox, _) = handle::channels(core.status(), CancellationToken::new());
    let (kind, none) = (ExecutorKind::Http, OperationIndex(0));
    let outcomes = Outcomes::new((kind, ExecuteOn::EveryNode), true, (none, none));
    let (driver, link) = executor::link((1, kind), &handle, 1, none, outcomes);
    let setup = CallingSetup {
        attempt_timeout: Duration::from_mins(1),
        schedule: scheduler::Config::new(Policy {
            wait_first: Duration::ZERO,
            wait_longest: Duration::ZERO,
            attempts_max: None,
            on_failure: OnFailure::Park,
        }),
        dead_letters: None,
        dead_letters_at: (PathBuf::new(), 0),
        metrics: CallMetrics::default(),
        random: Box::new(random),
        handle,
    };
    let (mut executor, mut calling) = CallingExecutor::new(Rejecting, link, setup);
    let lease = driver.held_runs.lease().unwrap();
    executor.begin_tenure(Takeover::default(), None, lease).await;
    executor.handle(Event::Committed(vec![Operation {
        index: OperationIndex(1),
        term: Term(1),
        running_hash: 0,
        data: "op".into(),
        attributes: None,
    }]));
    let scheduler = &mut executor.tenure.as_mut().unwrap().scheduler;
    let Some(Effect::Attempt { id, .. }) = scheduler.effects(Time(0)).pop() else {
        panic!("the operation is attempted");
    };
    let (answer, random) = (Answer::Whole(Err(Failed::never("400"))), 1.0);
    executor.handle(Event::Answered { id, answer, random });
    // It gets room and is released at once.
    executor.handle(Event::MayPark(true));
    executor.handle(Event::Command(CommandId(1), Command::Retry(Selection::All)));
    executor.handle(Event::Confirmed(CommandId(1)));
    executor.carry_out().await;
    let Ok(FromCalling::Report(report)) = calling.reports.try_recv() else {
        panic!("the report is first");
    };
    assert!(
        matches!(report.changes[..], [Change::Parked { .. }]),
        "{report:?}"
    );
    assert!(matches!(calling.reports.try_recv(), Ok(FromCalling::Load { .. })));
}
