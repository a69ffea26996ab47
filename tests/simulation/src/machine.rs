//! A simulated state machine, as a user would run as the sidecar of a replicator. Operations write to registers, which it stores together
//! with the index of the last operation. Some operations set an alarm, and some emit outputs.

use std::collections::{BTreeMap, VecDeque};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use bytes::Bytes;
use raftlog_model::ids::{ClusterId, OperationIndex};
use raftlog_proto::v1::StateMachineOutput;
use raftlog_time::{MonotonicTime, UnixMicros};

/// Number of registers.
pub(crate) const REGISTERS: u8 = 4;

/// The data of a tick. No client sends them.
pub(crate) const TICK: &[u8] = b"tick";
/// Delays of alarms in microseconds. Without a delay, the operation that sets an alarm has reached it already.
const DELAYS: [u64; 4] = [0, 5_000, 500_000, 5_000_000];

/// Timers with the same deadline. An operation fires only one of them, as in a state machine that limits its work for each operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
struct SimStateMachineTimers {
    at: UnixMicros,
    timers: u64,
}

/// The stored state, which is updated atomically with each operation.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct RegisterMachineState {
    /// Index of the last applied operation.
    pub(crate) applied: OperationIndex,
    /// Index of the last operation that wrote to each register.
    registers: BTreeMap<u8, OperationIndex>,
    /// Hash of all operations in order.
    hash: u64,
    alarm: SimStateMachineTimers,
    /// The queue has the [outputs](output) above the number `removed`, through `last_output`.
    removed: u64,
    pub(crate) last_output: u64,
}

impl RegisterMachineState {
    pub(crate) fn apply(&mut self, index: OperationIndex, data: &[u8], time: UnixMicros, is_output: bool) {
        let fires = self.wake_at().is_some_and(|at| at <= time);
        self.alarm.timers -= u64::from(fires);
        let mut hasher = DefaultHasher::new();
        (self.hash, index, data, fires).hash(&mut hasher);
        self.hash = hasher.finish();
        self.registers.insert(register_of(data), index);
        self.applied = index;
        self.last_output += u64::from(fires);
        if is_output {
            self.removed += 1;
            return;
        }
        if register_of(data) == 1 && time.0 > 0 {
            self.last_output += index.0 % 3;
        }
        if self.alarm.timers == 0 && register_of(data) == 0 && data != TICK && time.0 > 0 {
            self.alarm = SimStateMachineTimers {
                at: UnixMicros(time.0 + DELAYS[usize::from(self.hash.to_le_bytes()[0]) % DELAYS.len()]),
                timers: 1 + index.0 % 3,
            };
        }
    }

    /// Up to `count` outputs of the queue, from the number after `after` on.
    pub(crate) fn outputs(&self, after: u64, count: usize) -> Vec<StateMachineOutput> {
        let numbers = (after + 1..=self.last_output).take(count);
        numbers.filter(|_| after >= self.removed).map(output).collect()
    }

    /// The earliest deadline.
    pub(crate) fn wake_at(&self) -> Option<UnixMicros> {
        (self.alarm.timers > 0).then_some(self.alarm.at)
    }

    /// Index of the last operation that wrote to a register; 0 if there is none.
    pub(crate) fn register(&self, register: u8) -> OperationIndex {
        self.registers
            .get(&register)
            .copied()
            .unwrap_or(OperationIndex(0))
    }

    /// Encodes the state for a snapshot.
    pub(crate) fn encode(&self) -> Bytes {
        let registers = self
            .registers
            .iter()
            .flat_map(|(&register, &index)| [u64::from(register), index.0]);
        [
            self.applied.0,
            self.hash,
            self.alarm.at.0,
            self.alarm.timers,
            self.removed,
            self.last_output,
        ]
        .into_iter()
        .chain(registers)
        .flat_map(u64::to_le_bytes)
        .collect()
    }

    /// Decodes the state from a snapshot; `None` if the data are invalid.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let mut numbers = bytes
            .chunks(8)
            .map(|chunk| chunk.try_into().ok().map(u64::from_le_bytes));
        let mut state = Self {
            applied: OperationIndex(numbers.next()??),
            hash: numbers.next()??,
            alarm: SimStateMachineTimers {
                at: UnixMicros(numbers.next()??),
                timers: numbers.next()??,
            },
            removed: numbers.next()??,
            last_output: numbers.next()??,
            registers: BTreeMap::new(),
        };
        while let Some(register) = numbers.next() {
            state
                .registers
                .insert(u8::try_from(register?).ok()?, OperationIndex(numbers.next()??));
        }
        Some(state)
    }
}

/// The output with this number. Every seventh is invalid.
pub(crate) fn output(number: u64) -> StateMachineOutput {
    let subject = if number.is_multiple_of(7) {
        "$reserved"
    } else {
        "outputs"
    };
    StateMachineOutput {
        subject: subject.to_owned(),
        data: format!("output {number}").into(),
        ..StateMachineOutput::default()
    }
}

/// The register that an operation writes to.
pub(crate) fn register_of(data: &[u8]) -> u8 {
    data.last().map_or(0, |byte| byte % REGISTERS)
}

/// The state machine, and its connection to the driver in the replicator.
#[derive(Debug, Default)]
pub(crate) struct SimStateMachine {
    /// Survives a crash.
    pub(crate) state: RegisterMachineState,
    /// Stored with the state.
    pub(crate) cluster: Option<ClusterId>,
    pub(crate) link: SimStateMachineConnection,
    /// Number of the connection. Steps of earlier connections are ignored.
    pub(crate) epoch: u64,
    /// The state machine does not run before this time.
    pub(crate) down_until: MonotonicTime,
    /// The index at which the replicator requested a copy of the state: the last operation that it had sent.
    pub(crate) copy_requested: Option<OperationIndex>,
    /// The state that is being copied.
    pub(crate) copying: Option<Bytes>,
    /// The last complete copy, which the driver holds.
    pub(crate) spool: Bytes,
}

/// The connection between the driver and the state machine.
#[derive(Debug, Default)]
pub(crate) enum SimStateMachineConnection {
    #[default]
    Disconnected,
    /// With an `Apply` call.
    Attached,
    /// With a `Restore` call.
    Restoring(SimSnapshotRestore),
}

/// A snapshot that is being restored.
#[derive(Debug)]
pub(crate) struct SimSnapshotRestore {
    pub(crate) restore: u64,
    pub(crate) index: OperationIndex,
    pub(crate) cluster: Option<ClusterId>,
    pub(crate) bytes: u64,
    /// Pieces in transit.
    pub(crate) pieces: VecDeque<Bytes>,
    pub(crate) taken: Vec<u8>,
}

impl SimSnapshotRestore {
    pub(crate) fn is_complete(&self) -> bool {
        self.taken.len() as u64 == self.bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decoding_reverses_encoding() {
        let mut state = RegisterMachineState::default();
        assert_eq!(
            RegisterMachineState::decode(&state.encode()).as_ref(),
            Some(&state)
        );
        for (index, data) in [(1, "a"), (2, "b"), (3, "a"), (4, "d")] {
            state.apply(OperationIndex(index), data.as_bytes(), UnixMicros(index), false);
            assert_eq!(
                RegisterMachineState::decode(&state.encode()).as_ref(),
                Some(&state)
            );
        }
        assert_eq!(
            (
                state.register(register_of(b"a")),
                state.register(register_of(b"b"))
            ),
            (OperationIndex(3), OperationIndex(2))
        );
        assert!(state.wake_at().is_some());
        let bytes = state.encode();
        assert_eq!(RegisterMachineState::decode(&bytes[..bytes.len() - 1]), None);
        assert_eq!(RegisterMachineState::decode(&bytes[..8]), None);
    }

    #[test]
    fn state_depends_on_the_order_and_number_of_operations() {
        let after = |operations: &[&str]| {
            let mut state = RegisterMachineState::default();
            for (index, data) in (1..).zip(operations) {
                state.apply(OperationIndex(index), data.as_bytes(), UnixMicros(index), false);
            }
            state
        };
        assert_eq!(after(&["a", "b"]), after(&["a", "b"]));
        assert_ne!(after(&["a", "b"]), after(&["b", "a"]));
        assert_ne!(after(&["a", "a"]), after(&["a"]));
    }
}
