//! The scenario that a seed determines before a run: the settings, the operations, and the faults of the endpoint.

use std::ops::Range;
use std::time::Duration;

use raftlog_executors::scheduler::{
    DeliveryBatchByteLimit, DeliverySchedulerConfig, ExecutorRetryPolicy, OnFailure,
};
use raftlog_model::attributes::{EncodedSubjectAndHeaders, OperationAttributes};
use raftlog_model::ids::{OperationIndex, Term};
use raftlog_replicate_log::LogOperation;
use raftlog_time::MonotonicTime;
use rand::RngExt as _;
use rand_chacha::ChaCha8Rng;

const OPERATIONS: usize = 160;
/// Until this time, everything can fail.
pub(super) const FAULTS_END: MonotonicTime = MonotonicTime(60_000_000);
pub(super) const BATCH_LIMIT: DeliveryBatchByteLimit = DeliveryBatchByteLimit {
    bytes: |operation| operation.data.len(),
    bytes_max: 1_000,
};

/// How the endpoint treats an operation until it is repaired.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PoisonMessageKind {
    Rejected,
    Fails,
    Hangs,
}

#[derive(Debug)]
pub(super) struct DeliverySimScenario {
    pub(super) config: DeliverySchedulerConfig,
    /// The endpoint responds to each operation of a batch, like `exec` with lines.
    pub(super) responds_per_operation: bool,
    /// The share of attempts that fail for no reason.
    pub(super) random_failure_rate: f64,
    /// Far enough apart that every operation is tried in between.
    pub(super) outages: Vec<Range<MonotonicTime>>,
    pub(super) crashes: usize,
    pub(super) commands: usize,
    /// From index 1 on.
    operations: Vec<(LogOperation, Option<PoisonMessageKind>)>,
}

fn one_of<T: Copy>(random: &mut ChaCha8Rng, choices: &[T]) -> T {
    choices[random.random_range(0..choices.len())]
}

impl DeliverySimScenario {
    pub(super) fn draw(random: &mut ChaCha8Rng) -> Self {
        use OnFailure::{Park, Skip, Stop};
        let defaults = DeliverySchedulerConfig::new(ExecutorRetryPolicy {
            wait_first: Duration::from_millis(50),
            wait_longest: Duration::from_secs(2),
            attempts_max: one_of(random, &[None, None, None, Some(3)]),
            on_failure: one_of(random, &[Stop, Skip, Park, Park, Park, Park]),
        });
        let config = DeliverySchedulerConfig {
            parallel: one_of(random, &[1, 1, 2, 8]),
            batch: one_of(random, &[None, None, Some(3), Some(8)]),
            park_after: one_of(random, &[1, 3, 5]),
            parked_max: one_of(random, &[5, 1_000, 1_000, 1_000, 1_000]),
            parked_bytes_max: one_of(random, &[3_000, 1 << 20, 1 << 20, 1 << 20, 1 << 20]),
            window: one_of(random, &[4, 16, 1_000]),
            window_bytes: one_of(random, &[3_000, 1 << 20]),
            ..defaults
        };
        let has_poison = random.random_bool(0.7);
        let outage = |begin: u64| MonotonicTime(begin)..MonotonicTime(begin + 10_000_000);
        let outages = [0..5_000_000, 35_000_000..45_000_000].map(|range| outage(random.random_range(range)));
        Self {
            config,
            responds_per_operation: random.random(),
            random_failure_rate: one_of(random, &[0.0, 0.0, 0.1]),
            outages: outages.into_iter().filter(|_| random.random_bool(0.7)).collect(),
            crashes: one_of(random, &[0, 3, 12]),
            commands: one_of(random, &[0, 20]),
            operations: operations(random, has_poison),
        }
    }

    pub(super) fn last(&self) -> OperationIndex {
        OperationIndex(self.operations.len() as u64)
    }

    fn at(&self, index: OperationIndex) -> &(LogOperation, Option<PoisonMessageKind>) {
        &self.operations[usize::try_from(index.0 - 1).expect("there are few operations")]
    }

    pub(super) fn operation(&self, index: OperationIndex) -> &LogOperation {
        &self.at(index).0
    }

    pub(super) fn poison(&self, index: OperationIndex) -> Option<PoisonMessageKind> {
        self.at(index).1
    }

    pub(super) fn operations(&self) -> impl DoubleEndedIterator<Item = &LogOperation> {
        self.operations.iter().map(|(operation, _)| operation)
    }

    /// The operations before this one that have its subject, latest first.
    pub(super) fn predecessors(&self, index: OperationIndex) -> impl Iterator<Item = OperationIndex> {
        let subject = self.operation(index).subject();
        let earlier = (1..index.0).rev().map(OperationIndex);
        earlier.filter(move |earlier| self.operation(*earlier).subject() == subject)
    }

    /// Whether the endpoint fails in outages only, and no operation fails permanently in them.
    pub(super) fn has_only_outages(&self) -> bool {
        let has_poison = self.operations.iter().any(|(_, poison)| poison.is_some());
        !has_poison && self.random_failure_rate == 0.0 && self.config.policy.attempts_max.is_none()
    }
}

/// Operations in bursts of a subject, which may be longer than the window.
fn operations(random: &mut ChaCha8Rng, has_poison: bool) -> Vec<(LogOperation, Option<PoisonMessageKind>)> {
    let all = [
        ("fails", Some(PoisonMessageKind::Fails)),
        ("a", None),
        ("hangs", Some(PoisonMessageKind::Hangs)),
        ("", Some(PoisonMessageKind::Rejected)),
        ("rejected", Some(PoisonMessageKind::Rejected)),
        ("b", None),
        ("c", None),
        ("d", None),
        ("e", None),
    ];
    let subjects = &all[..one_of(random, &[2, 5, 9])];
    let burst_max = one_of(random, &[1, 4, 24]);
    let mut operations = Vec::new();
    while operations.len() < OPERATIONS {
        let (subject, poison) = one_of(random, subjects);
        for _ in 0..random.random_range(1..=burst_max) {
            let attributes = OperationAttributes {
                envelope: EncodedSubjectAndHeaders::new(subject, []).expect("the subject is valid"),
                ..OperationAttributes::default()
            };
            let operation = LogOperation {
                index: OperationIndex(operations.len() as u64 + 1),
                term: Term(1),
                running_hash: 0,
                data: vec![0; one_of(random, &[10, 10, 10, 400])].into(),
                is_erased: false,
                expired_operations: 0,
                attributes: Some(attributes),
            };
            operations.push((
                operation,
                poison.filter(|_| has_poison && random.random_bool(0.2)),
            ));
        }
    }
    operations
}
