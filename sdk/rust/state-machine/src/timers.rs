//! Named deadlines, as a part of a state.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::AppliedOperation;
use crate::outputs::{EmitError, Output, StateMachineOutbox};

/// The latest deadline, as in the SDKs for Go and Python, which read the same snapshots.
const DEADLINE_MAX: u64 = i64::MAX.unsigned_abs();

/// The timers of a [`State`](crate::State). Each has a key and a deadline, and fires once: before the first operation
/// whose time has reached the deadline. Timers fire in the order of their deadlines, and then of their keys.
///
/// A state also [emits](Timers::emit) its outputs here.
#[derive(Clone, Debug, Default)]
pub struct Timers {
    now_micros: u64,
    /// Has the same timers as `deadlines`.
    queue: BTreeSet<(u64, String)>,
    deadlines: BTreeMap<String, u64>,
    /// For a timer that was set while `may_recur`: a hash of that cause, because its deadline may differ after a restore.
    origins: BTreeMap<String, String>,
    pub(crate) outputs: StateMachineOutbox,
    /// The operation or timer that is being handled, in the same form as in the SDKs for Go and Python.
    cause: String,
    /// A restored cluster may handle it again, at another time.
    may_recur: bool,
    /// The number of its outputs.
    emitted: u64,
}

/// A timer in a snapshot.
#[derive(Serialize, Deserialize)]
#[serde(expecting = "struct Saved")]
pub(crate) struct SavedTimer<K> {
    key: K,
    at_micros: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    origin: Option<K>,
}

/// FNV-1a with 64 bits, as in the SDKs for Go and Python.
fn hash_of(text: &str) -> String {
    let step = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
    format!("{:016x}", text.bytes().fold(0xcbf2_9ce4_8422_2325, step))
}

impl Timers {
    /// The time of the operation that is being applied, as Unix time in microseconds. Use it instead of a clock.
    ///
    /// While a timer fires, this is at or after its deadline.
    pub fn now_micros(&self) -> u64 {
        self.now_micros
    }

    /// Sets a timer that fires after this long. It replaces a timer with the same key.
    pub fn set(&mut self, key: impl Into<String>, after: Duration) {
        let after = u64::try_from(after.as_micros()).unwrap_or(u64::MAX);
        self.set_at(key, self.now_micros.saturating_add(after));
    }

    /// Sets a timer that fires at this Unix time in microseconds. It replaces a timer with the same key.
    ///
    /// A deadline that is not in the future becomes the next microsecond, so a timer that sets itself again does not block the operation.
    pub fn set_at(&mut self, key: impl Into<String>, at_micros: u64) {
        let earliest = self.now_micros.saturating_add(1);
        let origin = self.may_recur.then(|| hash_of(&self.cause));
        self.insert(key.into(), at_micros.min(DEADLINE_MAX).max(earliest), origin);
    }

    /// Removes a timer, if there is one with this key.
    pub fn cancel(&mut self, key: &str) {
        if let Some((key, at)) = self.deadlines.remove_entry(key) {
            self.origins.remove(&key);
            self.queue.remove(&(at, key));
        }
    }

    /// Emits an [`Output`]: the leader appends it to the log exactly once, after all earlier outputs, and consumers
    /// deliver it. It never comes back to [`State::apply`](crate::State::apply).
    ///
    /// # Errors
    /// The output is not a valid operation, or the outputs that wait would exceed 64 MiB. Every member gets the same
    /// error, so a result may depend on it.
    pub fn emit(
        &mut self,
        subject: impl Into<String>,
        data: impl Into<Bytes>,
        headers: &[(&str, &str)],
    ) -> Result<(), EmitError> {
        let headers = headers
            .iter()
            .map(|&(name, value)| (name.to_owned(), value.to_owned()));
        self.emit_output(Output {
            headers: headers.collect(),
            ..Output::new(subject, data)
        })
    }

    /// Like [`Timers::emit`], for an output that may have tags, such as
    /// `Output::new("seats/A1", "expired").with_tags(["customer:7"])`.
    ///
    /// # Errors
    /// Those of [`Timers::emit`].
    pub fn emit_output(&mut self, output: Output) -> Result<(), EmitError> {
        self.outputs
            .push(output, format!("{}#{}", self.cause, self.emitted))?;
        self.emitted += 1;
        Ok(())
    }

    /// The next outputs and timers are caused by this operation.
    pub(crate) fn begin_operation(&mut self, operation: &AppliedOperation) {
        self.cause = operation.id();
        self.may_recur = !operation.derived_id.is_empty();
        self.emitted = 0;
    }

    fn insert(&mut self, key: String, at_micros: u64, origin: Option<String>) {
        self.cancel(&key);
        self.origins.extend(origin.map(|origin| (key.clone(), origin)));
        self.deadlines.insert(key.clone(), at_micros);
        self.queue.insert((at_micros, key));
    }

    pub(crate) fn earliest(&self) -> Option<u64> {
        self.queue.first().map(|(at, _)| *at)
    }

    pub(crate) fn advance_to(&mut self, now_micros: u64) {
        self.now_micros = now_micros;
    }

    /// Removes the next timer that is due, and returns its key.
    pub(crate) fn take_due(&mut self) -> Option<String> {
        self.earliest().filter(|&at| at <= self.now_micros)?;
        let (at, key) = self.queue.pop_first()?;
        // New deadlines are in the future, so a key fires only once with each.
        let origin = self.origins.remove(&key).unwrap_or_else(|| at.to_string());
        self.cause = format!("{key}@{origin}");
        self.may_recur = true;
        self.emitted = 0;
        self.deadlines.remove(&key);
        Some(key)
    }

    /// All timers, in the order in which they fire.
    pub(crate) fn save(&self) -> Vec<SavedTimer<&str>> {
        let saved = self.queue.iter().map(|(at, key)| SavedTimer {
            key: key.as_str(),
            at_micros: *at,
            origin: self.origins.get(key).map(String::as_str),
        });
        saved.collect()
    }

    pub(crate) fn load(saved: Vec<SavedTimer<String>>, outputs: StateMachineOutbox) -> Self {
        let mut timers = Self {
            outputs: outputs.restored(),
            ..Self::default()
        };
        for timer in saved {
            timers.insert(timer.key, timer.at_micros, timer.origin);
        }
        timers
    }
}
