//! A state in memory, for which this crate keeps position, timers, outputs and snapshots.

use std::io::Read;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::value::{RawValue, to_raw_value};
use tracing::warn;

use crate::dropped;
use crate::outputs::StateMachineOutbox;
use crate::timers::SavedTimer;
use crate::{AppliedOperation, Batch, Failed, Output, Position, QueryError, Snapshot, StateMachine, Timers};

/// A state that fits into memory. [`InMemory`] makes a [`StateMachine`] of it.
///
/// It begins as [`Default`], and is saved as JSON, from which it has to come back unchanged. So the keys of its maps
/// are strings or integers, floats are finite, and values are nested less than 127 deep. A snapshot that could not be
/// read again fails.
///
/// Effects and results must depend on the state and the operations alone: not on clocks, random numbers or the order
/// of a hash map. A panic ends the process.
pub trait State: Default + Serialize + DeserializeOwned + Send + 'static {
    /// The names in JSON, at any depth, of fields of earlier versions that this version has removed on purpose; `*` accepts all. Other
    /// stored values that a restore drops are reported, and the operator then pauses the rollout.
    const ACCEPT_DROPPED: &'static [&'static str] = &[];

    /// Applies an operation, and returns its result of up to 64 KiB. Reject an invalid operation by its result.
    ///
    /// The timers that the operation's time has reached have fired before. Ticks and outputs never come here.
    fn apply(&mut self, operation: &AppliedOperation, timers: &mut Timers) -> Vec<u8>;

    /// Reads the state. The response may have up to 64 KiB.
    fn query(&self, query: &[u8]) -> Result<Vec<u8>, QueryError>;

    /// The timer with this key has fired, and is removed.
    fn fire(&mut self, key: &str, timers: &mut Timers) {
        let _ = (key, timers);
    }
}

/// The state machine for a [`State`]. After a start it is empty, and the replicator rebuilds it from its log or from
/// a snapshot.
#[derive(Debug, Default)]
pub struct InMemory<S> {
    state: S,
    timers: Timers,
    position: Position,
    /// The fields whose values this state has lost in restores.
    dropped: Vec<String>,
}

/// A snapshot. The SDKs for Go and Python write the same JSON.
#[derive(Serialize, Deserialize)]
#[serde(expecting = "struct Contents")]
struct InMemorySnapshot<S, K, O> {
    state: S,
    timers: Vec<SavedTimer<K>>,
    /// Absent until the first output.
    #[serde(skip_serializing_if = "Option::is_none")]
    outputs: Option<O>,
    /// Keeps a loss known after the next restore.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    dropped: Vec<String>,
}

/// The state in a snapshot, as it was written.
#[derive(Deserialize)]
struct RawSnapshotState<'a> {
    #[serde(borrow)]
    state: &'a RawValue,
}

impl<S: State> InMemory<S> {
    /// The state, for tests.
    pub fn state(&self) -> &S {
        &self.state
    }

    fn apply_one(&mut self, operation: &AppliedOperation) -> Vec<u8> {
        self.timers.advance_to(operation.time_micros);
        while let Some(key) = self.timers.take_due() {
            self.state.fire(&key, &mut self.timers);
        }
        if operation.is_output() {
            self.timers.outputs.remove(operation);
            return Vec::new();
        }
        if operation.is_tick() {
            return Vec::new();
        }
        self.timers.begin_operation(operation);
        self.state.apply(operation, &mut self.timers)
    }
}

impl<S: State> StateMachine for InMemory<S> {
    fn position(&mut self) -> Result<Position, Failed> {
        Ok(self.position)
    }

    fn apply(&mut self, batch: &Batch) -> Result<Vec<Vec<u8>>, Failed> {
        let operations = batch.applied_operations().iter();
        let results = operations.map(|operation| self.apply_one(operation)).collect();
        self.position = batch.position();
        Ok(results)
    }

    fn query(&mut self, query: &[u8]) -> Result<Vec<u8>, QueryError> {
        self.state.query(query)
    }

    fn snapshot(&mut self) -> Result<Snapshot, Failed> {
        let contents = InMemorySnapshot {
            state: &self.state,
            timers: self.timers.save(),
            outputs: Some(self.timers.outputs.saved()).filter(|outputs| outputs.last() > 0),
            dropped: self.dropped.clone(),
        };
        let json = serde_json::to_vec(&contents)
            .map_err(|error| Failed::new(format!("the state cannot be written as JSON: {error}")))?;
        Ok(Box::new(move |out| {
            // serde_json can write values that it cannot read. So the snapshot is read once as a check, before the log behind it is
            // dropped.
            serde_json::from_slice::<InMemorySnapshot<S, String, StateMachineOutbox>>(&json).map_err(|error| {
                Failed::new(format!(
                    "the state cannot be restored from its JSON: {error}; keep floats finite, and nest less deeply"
                ))
            })?;
            Ok(out.write_all(&json)?)
        }))
    }

    fn restore(&mut self, position: Position, snapshot: &mut dyn Read) -> Result<(), Failed> {
        let mut json = Vec::new();
        snapshot.read_to_end(&mut json)?;
        let InMemorySnapshot {
            state,
            timers,
            outputs,
            dropped: mut lost,
        }: InMemorySnapshot<S, String, StateMachineOutbox> =
            serde_json::from_slice(&json).map_err(|error| {
                Failed::new(format!(
                    "the snapshot cannot be read as the JSON of this state: {error}"
                ))
            })?;
        // If the state cannot be written, the next snapshot reports that.
        if let Ok(restored) = to_raw_value(&state)
            && let Ok(stored) = serde_json::from_slice::<RawSnapshotState<'_>>(&json)
        {
            lost.extend(dropped::fields(stored.state, &restored));
        }
        let dropped = dropped::unaccepted(&lost, S::ACCEPT_DROPPED);
        if !dropped.is_empty() {
            warn!(
                "the state has dropped stored values of {}: read these fields again, or list them in ACCEPT_DROPPED",
                dropped.join(", ")
            );
        }
        *self = Self {
            state,
            timers: Timers::load(timers, outputs.unwrap_or_default()),
            position,
            dropped,
        };
        Ok(())
    }

    fn wake_at_micros(&self) -> Option<u64> {
        self.timers.earliest()
    }

    fn last_output(&self) -> Option<u64> {
        Some(self.timers.outputs.last())
    }

    fn differing_output_index(&self) -> Option<u64> {
        self.timers.outputs.differing_index()
    }

    fn dropped_fields(&self) -> Vec<String> {
        self.dropped.clone()
    }

    fn queued_output(&mut self, number: u64) -> Result<Option<Output>, Failed> {
        Ok(self.timers.outputs.get(number).map(|it| it.output.clone()))
    }

    fn output_cause(&mut self, number: u64) -> Result<Option<String>, Failed> {
        Ok(self.timers.outputs.get(number).map(|it| it.cause.clone()))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// Records what happens. `KEY=MICROS` sets a timer, and `KEY=` cancels it.
    #[derive(Default, Serialize, Deserialize)]
    struct RecordingTestState(Vec<String>);

    impl State for RecordingTestState {
        fn apply(&mut self, operation: &AppliedOperation, timers: &mut Timers) -> Vec<u8> {
            let text = str::from_utf8(&operation.data).unwrap();
            match text.split_once('=') {
                Some((key, "")) => timers.cancel(key),
                Some((key, after)) => timers.set(key, Duration::from_micros(after.parse().unwrap())),
                None => self.0.push(text.to_owned()),
            }
            b"ok".to_vec()
        }

        fn query(&self, _: &[u8]) -> Result<Vec<u8>, QueryError> {
            Ok(self.0.join(" ").into_bytes())
        }

        fn fire(&mut self, key: &str, timers: &mut Timers) {
            self.0.push(format!("{key}@{}", timers.now_micros()));
            match key {
                "again" => timers.set_at(key, 0),
                "cancels-z" => timers.cancel("z"),
                "emits" => timers.emit("fired", "a", &[("type", "t")]).unwrap(),
                _ => {}
            }
        }
    }

    fn apply(machine: &mut InMemory<RecordingTestState>, operations: &[(&'static str, u64)]) -> Vec<Vec<u8>> {
        let operations = operations.iter().map(|&(data, time)| match data {
            "" => AppliedOperation::tick(time),
            "output" => AppliedOperation {
                submitter: "state-machine".to_owned(),
                ..AppliedOperation::new("output", time)
            },
            data => AppliedOperation::new(data, time),
        });
        machine.apply(&Batch::of(machine.position, operations)).unwrap()
    }

    fn snapshot(machine: &mut InMemory<RecordingTestState>) -> String {
        let mut json = Vec::new();
        machine.snapshot().unwrap()(&mut json).unwrap();
        String::from_utf8(json).unwrap()
    }

    #[test]
    fn timers_fire_once_and_in_order_before_the_operation_that_reaches_them() {
        type TimerTestCase<'a> = (&'a [(&'static str, u64)], &'a str, Option<u64>);
        let cases: [TimerTestCase<'_>; 8] = [
            (&[("a=5", 10), ("x", 14)], "x", Some(15)),
            (&[("a=5", 10), ("x", 15), ("y", 16)], "a@15 x y", None),
            (
                &[("b=5", 10), ("a=5", 10), ("c=4", 10), ("", 20)],
                "c@20 a@20 b@20",
                None,
            ),
            (&[("a=5", 10), ("a=9", 11), ("", 19)], "", Some(20)),
            (&[("a=5", 10), ("a=", 11), ("b=", 11), ("", 99)], "", None),
            (
                &[("z=5", 10), ("cancels-z=5", 10), ("", 15)],
                "cancels-z@15",
                None,
            ),
            (
                &[("again=0", 0), ("", 7), ("", 7), ("", 8)],
                "again@7 again@8",
                Some(9),
            ),
            (
                &[("a=18446744073709551615", 10), ("", 99)],
                "",
                Some((1 << 63) - 1),
            ),
        ];
        for (operations, diary, wake_at) in cases {
            let mut machine = InMemory::default();
            apply(&mut machine, operations);
            let found = (machine.query(b"").unwrap(), machine.wake_at_micros());
            assert_eq!(found, (diary.into(), wake_at), "{operations:?}");
        }
    }

    #[test]
    fn output_stays_in_state_and_snapshots_until_the_log_has_it() {
        let mut first = InMemory::default();
        let mut second = InMemory::<RecordingTestState>::default();
        apply(&mut first, &[("emits=1", 1), ("", 2), ("emits=1", 2)]);
        assert_eq!(apply(&mut first, &[("output", 3)]), [b""]);
        let json = snapshot(&mut first);
        let outputs = r#"{"appended":1,"queue":[{"subject":"fired","headers":{"type":"t"},"data":"YQ==","cause":"emits@3#0"}]}"#;
        assert_eq!(
            json,
            format!(r#"{{"state":["emits@2","emits@3"],"timers":[],"outputs":{outputs}}}"#)
        );
        second.restore(first.position, &mut json.as_bytes()).unwrap();
        let queued = [0, 1, 2, 3].map(|number| second.queued_output(number).unwrap().is_some());
        assert_eq!(
            (second.last_output(), queued),
            (Some(2), [false, false, true, false])
        );
        assert_eq!(second.output_cause(2).unwrap().as_deref(), Some("emits@3#0"));
        apply(&mut second, &[("output", 4), ("output", 4)]);
        assert_eq!(
            second.last_output(),
            Some(3),
            "an output of another version has its number"
        );
    }

    #[test]
    fn timer_of_a_schedule_that_fires_again_at_another_time_has_the_same_cause() {
        for time in [1, 50] {
            let mut first = InMemory::<RecordingTestState>::default();
            let fired = AppliedOperation {
                derived_id: "a".to_owned(),
                ..AppliedOperation::new("emits=1", time)
            };
            first.apply(&Batch::of(first.position, [fired])).unwrap();
            let mut second = InMemory::default();
            let json = snapshot(&mut first);
            second.restore(first.position, &mut json.as_bytes()).unwrap();
            apply(&mut second, &[("", 99)]);
            assert_eq!(
                second.output_cause(1).unwrap().unwrap(),
                "emits@af63dc4c8601ec8c#0"
            );
        }
    }

    #[derive(Default, Serialize, Deserialize)]
    struct FloatTestState(f64, serde_json::Value);

    impl State for FloatTestState {
        fn apply(&mut self, _: &AppliedOperation, _: &mut Timers) -> Vec<u8> {
            Vec::new()
        }

        fn query(&self, _: &[u8]) -> Result<Vec<u8>, QueryError> {
            Ok(Vec::new())
        }
    }

    #[test]
    fn snapshot_that_cannot_be_restored_fails() {
        // The state itself is one level.
        for (float, depth, is_fit) in [(0.5, 125, true), (f64::NAN, 0, false), (0.5, 126, false)] {
            let nested = (0..depth).fold(serde_json::Value::Null, |inner, _| vec![inner].into());
            let mut machine = InMemory {
                state: FloatTestState(float, nested),
                ..InMemory::default()
            };
            let mut json = Vec::new();
            let written = machine.snapshot().unwrap()(&mut json);
            assert_eq!(
                (written.is_ok(), !json.is_empty()),
                (is_fit, is_fit),
                "{float} {depth}"
            );
        }
    }

    #[test]
    fn tick_has_an_empty_result_and_moves_the_position() {
        let mut machine = InMemory::default();
        assert_eq!(apply(&mut machine, &[("tick", 1), ("", 2)]), [&b"ok"[..], b""]);
        assert_eq!(machine.state().0, ["tick"]);
        assert_eq!(machine.position().unwrap().applied_index, 2);
    }

    #[test]
    fn snapshot_has_state_and_timers_and_an_incomplete_snapshot_changes_nothing() {
        let mut first = InMemory::default();
        let mut second = InMemory::default();
        assert_eq!(snapshot(&mut first), r#"{"state":[],"timers":[]}"#);
        apply(&mut first, &[("x", 1), ("a=7", 1), ("b=2", 1)]);
        let json = snapshot(&mut first);
        assert_eq!(
            json,
            r#"{"state":["x"],"timers":[{"key":"b","at_micros":3},{"key":"a","at_micros":8}]}"#
        );
        apply(&mut second, &[("old=1", 1)]);
        let cut = &mut &json.as_bytes()[..json.len() - 1];
        assert!(second.restore(first.position, cut).is_err());
        assert_eq!(
            (second.position.applied_index, second.wake_at_micros()),
            (1, Some(2))
        );
        second.restore(first.position, &mut json.as_bytes()).unwrap();
        apply(&mut second, &[("a=", 2), ("", 9)]);
        assert_eq!(second.state().0, ["x", "b@9"]);
        assert_eq!(second.position.applied_index, 5);
    }
}
