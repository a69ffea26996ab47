//! Selects the waits of a cluster that deserve an Event: those that last, each once.

use std::collections::BTreeSet;
use std::time::Instant;

use super::debounce::StateDebouncer;

/// Remembered messages. Beyond this number, all of them may be reported again.
const REPORTED_MAX: usize = 64;

/// The present wait of a cluster, and those that were reported.
#[derive(Debug, Clone, Default)]
pub struct ReconcileWaitEventDebouncer {
    debounce: StateDebouncer<String>,
    reported: BTreeSet<String>,
}

impl ReconcileWaitEventDebouncer {
    /// Takes the present wait, if any; returns its message when it has to be reported.
    pub fn update(&mut self, message: Option<&str>, now: Instant) -> Option<String> {
        let permanent = self.debounce.update(message.map(str::to_owned), now)?;
        if self.reported.contains(permanent) {
            return None;
        }
        if self.reported.len() >= REPORTED_MAX {
            self.reported.clear();
        }
        self.reported.insert(permanent.clone());
        Some(permanent.clone())
    }

    /// Forgets all waits: each may be reported again.
    pub fn clear(&mut self) {
        *self = Self::default();
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_lasting_wait_is_reported_once() {
        let mut waits = ReconcileWaitEventDebouncer::default();
        let start = Instant::now();
        let leader = Some("waits until a leader is elected");
        let pod = Some("waits for the nodes of demo-2");
        for (seconds, message, reported) in [
            (0, leader, None),
            (29, leader, None),
            (30, leader, leader),
            (31, leader, None),
            (40, pod, None),
            (69, pod, None),
            (70, pod, pod),
            (80, None, None),
            (90, leader, None),
            (130, leader, None),
        ] {
            let now = start + Duration::from_secs(seconds);
            assert_eq!(
                waits.update(message, now).as_deref(),
                reported,
                "after {seconds} s"
            );
        }
        waits.clear();
        assert_eq!(waits.update(leader, start), None);
        let now = start + Duration::from_secs(30);
        assert_eq!(waits.update(leader, now).as_deref(), leader);
    }

    #[test]
    fn the_number_of_remembered_messages_is_limited() {
        let mut waits = ReconcileWaitEventDebouncer::default();
        let mut now = Instant::now();
        for number in 0..1_000 {
            let text = format!("waits for {number}");
            waits.update(Some(&text), now);
            now += Duration::from_secs(30);
            waits.update(Some(&text), now);
        }
        assert!(waits.reported.len() <= REPORTED_MAX);
    }
}
