//! The first instance, which is never disturbed. It decides where the log has ticks and outputs, and all other instances are compared
//! with it.

use std::time::Instant;

use anyhow::{anyhow, bail};
use bytes::Bytes;
use raftlog_proto::v1::AppliedOperation;
use tonic::Code;

use super::{
    input::ConformanceInput,
    instance::StateMachineInstance,
    outputs::{ConformanceBaselineOutputs, StateMachineOutboxRange, is_output},
    report::{ConformanceResultExt as _, ConformanceRule, ConformanceViolation},
};
use crate::{operation::attributes, terminal::text::quote};

/// A short file is repeated until the log has this many of its lines. Every file is applied twice at least, as results often show the
/// state only when an operation is repeated.
const LINES_MIN: usize = 64;
/// The time between two lines.
const STEP_MICROS: u64 = 100_000;
/// The distance of log time from the clock.
const OFFSET_MICROS: u64 = 300 * 1_000_000;
/// The last three digits of the times of operations. A deadline that ends with them was computed from such a time.
const SUFFIX_MICROS: u64 = 457;
/// The remainder of a time by this number is its last three digits.
const SUFFIX_MODULUS: u64 = 1_000;
/// After the first pass through the file, one in this many lines gets the time of the next deadline, and so has to fire a timer.
const LINES_PER_DEADLINE: usize = 5;
/// The first checkpoint is in the middle of the first pass, but after this many lines at the latest.
const FIRST_CHECKPOINT_MAX: usize = 8;
/// A deadline that is further away than this stands for "never".
const HORIZON_MICROS: u64 = 100 * 365 * 86_400 * 1_000_000;
/// A timer may set itself again for ever.
const TICKS_MAX: usize = 16;
/// The outputs that are appended after a line, at most.
const OUTPUTS_MAX: usize = 16;
const BATCH_BYTES_MAX: usize = 1 << 20;

/// An operation, and the first instance's result, deadline and outputs after it.
struct ConformanceBaselineStep {
    operation: AppliedOperation,
    result: Option<Bytes>,
    wake_at: u64,
    queue: StateMachineOutboxRange,
}

/// The state of the first instance after an operation.
pub(super) struct ConformanceBaselineSnapshot {
    pub(super) index: u64,
    pub(super) snapshot: Bytes,
    responses: Vec<Result<Bytes, Code>>,
}

pub(super) struct ConformanceBaselineRun<'a> {
    instance: StateMachineInstance<'a>,
    queries: &'a [Bytes],
    steps: Vec<ConformanceBaselineStep>,
    outputs: ConformanceBaselineOutputs,
    /// The time of the last step.
    time: u64,
    horizon: u64,
    /// In ascending order, at least three. The last is at the end of the log.
    pub(super) checkpoints: Vec<ConformanceBaselineSnapshot>,
    pub(super) finished: Instant,
    /// Whether snapshots with different content show different states.
    pub(super) compares_snapshots: bool,
}

impl<'a> ConformanceBaselineRun<'a> {
    /// Applies the input one by one. The first half of the log is behind the clock and the second ahead of it, so a timer that looks at
    /// the clock fires too early, and then too late.
    pub(super) async fn record(
        instance: StateMachineInstance<'a>,
        input: &'a ConformanceInput,
    ) -> Result<Self, ConformanceViolation> {
        let time = now().saturating_sub(OFFSET_MICROS);
        let mut this = Self {
            instance,
            queries: &input.queries,
            steps: Vec::new(),
            outputs: ConformanceBaselineOutputs::default(),
            time,
            horizon: time + HORIZON_MICROS,
            checkpoints: Vec::new(),
            finished: Instant::now(),
            compares_snapshots: false,
        };
        let lines = input.operations.len();
        let total = lines * LINES_MIN.div_ceil(lines).max(2);
        let early = lines.div_ceil(2).min(FIRST_CHECKPOINT_MAX);
        let three_quarters = total * 3 / 4;
        let checkpoints_after = [early, lines, three_quarters];
        for (line, count) in input.operations.iter().cycle().zip(1..=total) {
            let mut next = this.time + STEP_MICROS;
            if count == total / 2 + 1 {
                next = next.max(now() + OFFSET_MICROS);
            }
            match this.deadline() {
                // After the first pass, ordinary operations have to fire timers too.
                Some(due) if count > lines && count % LINES_PER_DEADLINE == 0 => {
                    this.apply(line, next.max(due)).await?;
                }
                Some(due) if count <= lines && due < next => {
                    this.tick(1).await?;
                    this.apply(line, next).await?;
                }
                _ => this.apply(line, next).await?,
            }
            // One output stays in the queue, so that snapshots, restarts and new streams have to keep it.
            this.append_outputs(1).await?;
            if checkpoints_after.contains(&count) {
                this.checkpoint().await?;
            }
            if count == lines || count == total {
                this.tick(TICKS_MAX).await?;
            }
        }
        this.append_outputs(0).await?;
        this.checkpoint().await?;
        this.finished = Instant::now();
        Ok(this)
    }

    fn deadline(&self) -> Option<u64> {
        Some(self.instance.wake_at).filter(|due| (1..self.horizon).contains(due))
    }

    /// Appends the outputs that wait, except for the last `kept`.
    async fn append_outputs(&mut self, kept: usize) -> Result<(), ConformanceViolation> {
        for _ in 0..OUTPUTS_MAX {
            let Some(output) = self.outputs.append(kept) else {
                break;
            };
            self.apply(&output, self.time).await?;
        }
        Ok(())
    }

    /// Appends a tick at each of the next deadlines. At every other deadline, a waiting output takes the place of the tick.
    async fn tick(&mut self, count: usize) -> Result<(), ConformanceViolation> {
        let tick = AppliedOperation {
            data: "tick".into(),
            subject: "$tick".to_owned(),
            submitter: "member".to_owned(),
            ..AppliedOperation::default()
        };
        for number in 0..count {
            let Some(due) = self.deadline() else { break };
            let output = if number % 2 == 1 {
                self.outputs.append(0)
            } else {
                None
            };
            self.apply(output.as_ref().unwrap_or(&tick), due.max(self.time))
                .await?;
        }
        Ok(())
    }

    async fn apply(&mut self, line: &AppliedOperation, time: u64) -> Result<(), ConformanceViolation> {
        let index = self.last() + 1;
        let due = self.deadline().filter(|due| *due <= time);
        let operation = AppliedOperation {
            index,
            term: 1,
            time_micros: time,
            ..line.clone()
        };
        self.time = time;
        let before = (self.instance.wake_at, self.instance.last_output);
        self.instance.send(vec![operation.clone()]);
        let results = self.instance.receive(index).await;
        let at = format!("at {}:", describe(&operation));
        let result = results
            .or_violation_when(ConformanceRule::Apply, &at)?
            .pop()
            .map(|(_, result)| result);
        let wake_at = self.instance.wake_at;
        // An ordinary operation may set a deadline of the past again, if its data contain that time.
        if due == Some(wake_at)
            && (line.subject == "$tick"
                || is_output(line)
                || wake_at < time && wake_at % SUFFIX_MODULUS == SUFFIX_MICROS)
        {
            let time = deadline(time);
            let deadline = deadline(wake_at);
            let error = format!("{at} it still reports the deadline {deadline}, although the time is {time}");
            return Err(ConformanceViolation(ConformanceRule::Timers, error));
        }
        let taken = self.outputs.take_new(&self.instance).await;
        taken.or_violation_when(ConformanceRule::Outputs, &at)?;
        if is_output(line) {
            let unchanged = due.is_none().then_some(before);
            let checked = self.check_output(result.as_ref(), unchanged).await;
            checked.or_violation_when(
                ConformanceRule::Outputs,
                &format!("{at} this is its own output, and"),
            )?;
        }
        self.steps.push(ConformanceBaselineStep {
            operation,
            result,
            wake_at,
            queue: self.outputs.queue(),
        });
        Ok(())
    }

    /// Checks the first instance after it has applied an output. If no timer was due, `unchanged` has its deadline and its last output.
    async fn check_output(
        &self,
        result: Option<&Bytes>,
        unchanged: Option<(u64, u64)>,
    ) -> anyhow::Result<()> {
        if let Some(result) = result.filter(|result| !result.is_empty()) {
            bail!("it gave the result {}", quote(result));
        }
        if unchanged.is_some_and(|before| before != (self.instance.wake_at, self.instance.last_output)) {
            bail!("it emitted another or changed its deadline, although no timer was due");
        }
        self.outputs.check_removal(&self.instance).await
    }

    async fn checkpoint(&mut self) -> Result<(), ConformanceViolation> {
        let checkpoint = ConformanceBaselineSnapshot {
            index: self.last(),
            snapshot: self
                .instance
                .snapshot()
                .await
                .or_violation(ConformanceRule::Snapshot)?,
            responses: self
                .responses(&self.instance)
                .await
                .or_violation(ConformanceRule::Queries)?,
        };
        self.checkpoints.push(checkpoint);
        Ok(())
    }

    async fn responses(
        &self,
        instance: &StateMachineInstance<'_>,
    ) -> anyhow::Result<Vec<Result<Bytes, Code>>> {
        let mut responses = Vec::new();
        for query in self.queries {
            responses.push(instance.query(query).await?.map(|response| response.result));
        }
        Ok(responses)
    }

    /// The index of the last operation.
    pub(super) fn last(&self) -> u64 {
        self.steps.len() as u64
    }

    pub(super) fn has_results(&self) -> bool {
        self.steps.iter().any(|step| step.result.is_some())
    }

    pub(super) fn has_deadlines(&self) -> bool {
        self.steps.iter().any(|step| step.wake_at != 0)
    }

    pub(super) fn has_outputs(&self) -> bool {
        self.outputs.queue().last > 0
    }

    /// The first checkpoint at which outputs wait in the queue.
    pub(super) fn checkpoint_with_outputs(&self) -> Option<&ConformanceBaselineSnapshot> {
        let has_outputs = |step: &ConformanceBaselineStep| step.queue.appended < step.queue.last;
        let mut checkpoints = self.checkpoints.iter();
        checkpoints.find(|checkpoint| self.step(checkpoint.index).is_some_and(has_outputs))
    }

    /// The names of the things by which two instances are compared.
    pub(super) fn compared(&self) -> Vec<&'static str> {
        let kinds = [
            (self.has_results() && !self.instance.results_may_differ, "results"),
            (self.has_deadlines(), "deadlines"),
            (self.has_outputs(), "outputs"),
            (!self.queries.is_empty(), "queries"),
            (self.compares_snapshots, "snapshots"),
        ];
        kinds
            .into_iter()
            .filter_map(|(is_compared, kind)| is_compared.then_some(kind))
            .collect()
    }

    fn step(&self, index: u64) -> Option<&ConformanceBaselineStep> {
        self.steps.get(usize::try_from(index.checked_sub(1)?).ok()?)
    }

    /// The operations after `applied` up to `through`, as far as they fit into a message.
    pub(super) fn batch(&self, applied: u64, through: u64) -> Vec<AppliedOperation> {
        let mut bytes = 0;
        (applied + 1..=through)
            .map_while(|index| self.step(index))
            .take_while(|ConformanceBaselineStep { operation, .. }| {
                let headers = operation
                    .headers
                    .iter()
                    .map(|(name, value)| name.len() + value.len());
                bytes += operation.data.len() + operation.subject.len() + headers.sum::<usize>();
                bytes <= BATCH_BYTES_MAX || operation.index == applied + 1
            })
            .map(|step| step.operation.clone())
            .collect()
    }

    /// Applies the log up to `through` in batches of up to `size`, and compares results, deadlines and outputs.
    pub(super) async fn replay(
        &self,
        instance: &mut StateMachineInstance<'_>,
        through: u64,
        size: u64,
    ) -> anyhow::Result<()> {
        while instance.applied < through {
            let batch = self.batch(instance.applied, through.min(instance.applied + size));
            let last = instance.applied + batch.len() as u64;
            instance.send(batch);
            for (index, result) in instance.receive(last).await? {
                if let Some(step) = self.step(index).filter(|_| !self.instance.results_may_differ)
                    && let Some(expected) = step.result.as_ref().filter(|expected| **expected != result)
                {
                    let operation = describe(&step.operation);
                    let result = quote(&result);
                    let expected = quote(expected);
                    bail!("{operation} gave {result} instead of {expected}");
                }
            }
            self.compare_deadline(instance)?;
            self.compare_outputs(instance).await?;
        }
        Ok(())
    }

    /// Compares the state of an instance, and again at each checkpoint while it applies the log up to `through`.
    pub(super) async fn follow(
        &self,
        instance: &mut StateMachineInstance<'_>,
        through: u64,
        size: u64,
    ) -> anyhow::Result<()> {
        self.compare_deadline(instance)?;
        self.compare_outputs(instance).await?;
        for checkpoint in &self.checkpoints {
            if (instance.applied..=through).contains(&checkpoint.index) {
                self.replay(instance, checkpoint.index, size).await?;
                if !std::mem::replace(&mut instance.is_compared, true) {
                    self.compare_state(instance, checkpoint).await?;
                }
            }
        }
        self.replay(instance, through, size).await
    }

    /// Follows the log to its end.
    pub(super) async fn finish(&self, instance: &mut StateMachineInstance<'_>) -> anyhow::Result<()> {
        const BATCH: u64 = 32;
        self.follow(instance, self.last(), BATCH).await
    }

    fn compare_deadline(&self, instance: &StateMachineInstance<'_>) -> anyhow::Result<()> {
        match self.step(instance.applied) {
            Some(step) if step.wake_at != instance.wake_at => bail!(
                "after {}, its deadline is {} instead of {}",
                describe(&step.operation),
                deadline(instance.wake_at),
                deadline(step.wake_at)
            ),
            _ => Ok(()),
        }
    }

    async fn compare_outputs(&self, instance: &mut StateMachineInstance<'_>) -> anyhow::Result<()> {
        let index = instance.applied;
        let queue = self.step(index).map_or_default(|step| step.queue);
        let compared = self.outputs.compare(instance, queue).await;
        compared.map_err(|error| anyhow!("after operation {index}, {error}"))
    }

    async fn compare_state(
        &self,
        instance: &StateMachineInstance<'_>,
        checkpoint: &ConformanceBaselineSnapshot,
    ) -> anyhow::Result<()> {
        let index = checkpoint.index;
        if self.compares_snapshots {
            self.compare_snapshot(&instance.snapshot().await?, checkpoint)
                .await?;
        }
        let show = |response: &Result<Bytes, Code>| {
            response
                .as_ref()
                .map_or_else(|code| format!("{code:?}"), |data| quote(data))
        };
        let responses = self.responses(instance).await?;
        for ((query, response), expected) in self.queries.iter().zip(&responses).zip(&checkpoint.responses) {
            if response != expected {
                let query = quote(query);
                let response = show(response);
                let expected = show(expected);
                bail!("after operation {index}, the query {query} gave {response} instead of {expected}");
            }
        }
        Ok(())
    }

    /// Fails if the snapshot shows another state than the checkpoint.
    pub(super) async fn compare_snapshot(
        &self,
        snapshot: &[u8],
        checkpoint: &ConformanceBaselineSnapshot,
    ) -> anyhow::Result<()> {
        if is_alike(snapshot, &checkpoint.snapshot) || !self.repeats_snapshot().await {
            return Ok(());
        }
        let same = snapshot
            .iter()
            .zip(&checkpoint.snapshot)
            .take_while(|(one, other)| one == other);
        let from = same.count().saturating_sub(24);
        let part = |data: &[u8]| quote(&data.iter().skip(from).take(72).copied().collect::<Vec<u8>>());
        bail!(
            "after operation {}, its snapshot has {} instead of {}",
            checkpoint.index,
            part(snapshot),
            part(&checkpoint.snapshot)
        )
    }

    /// Whether the first instance still gives the same snapshot. Otherwise snapshots contain more than the state, such as their time.
    async fn repeats_snapshot(&self) -> bool {
        let again = self.instance.snapshot().await;
        let last = self.checkpoints.last();
        matches!((again, last), (Ok(again), Some(last)) if is_alike(&again, &last.snapshot))
    }

    /// Whether the snapshots are text. Only those are compared, because binary formats often depend on more than the state, as the pages of
    /// a database do.
    pub(super) fn has_text_snapshots(&self) -> bool {
        let is_text = |text: &str| {
            text.chars()
                .all(|letter| !letter.is_control() || letter.is_ascii_whitespace())
        };
        self.checkpoints
            .iter()
            .all(|checkpoint| str::from_utf8(&checkpoint.snapshot).is_ok_and(is_text))
    }
}

/// Whether both have the same bytes in any order: a snapshot may list the entries of a hash map in any order.
pub(super) fn is_alike(one: &[u8], other: &[u8]) -> bool {
    let counts = |data: &[u8]| {
        let mut counts = [0_usize; 256];
        for &byte in data {
            counts[usize::from(byte)] += 1;
        }
        counts
    };
    counts(one) == counts(other)
}

fn now() -> u64 {
    let now = raftlog_process::clock::wall().since_1970();
    now.as_secs() * 1_000_000 + SUFFIX_MICROS
}

fn describe(operation: &AppliedOperation) -> String {
    format!("operation {} ({})", operation.index, quote(&operation.data))
}

fn deadline(micros: u64) -> String {
    match micros {
        0 => "none".to_owned(),
        _ => attributes::time(micros).unwrap_or_else(|| micros.to_string()),
    }
}
