//! The sequences of a session. Each pending sequence is among the highest [`SEQUENCES_MAX`], so that it can be retried.

use std::collections::VecDeque;

/// Maximum number of pending operations in a session. The cluster remembers the responses to the highest 1,024 sequences of a session,
/// so each pending operation can be retried.
pub const SEQUENCES_MAX: u64 = 1024;

/// The pending sequences of a session. Pure.
#[derive(Clone, Debug)]
pub struct Sequences {
    next: u64,
    /// For each sequence from the lowest pending sequence on, whether it is pending.
    pending: VecDeque<bool>,
}

impl Sequences {
    /// No sequence is pending.
    pub fn new(next: u64) -> Self {
        Self {
            next,
            pending: VecDeque::new(),
        }
    }

    /// Takes the next sequence; `None` if it is [`SEQUENCES_MAX`] above the lowest pending sequence. A `Session` then waits, while the
    /// client replaces its shared session with a new one.
    pub fn begin(&mut self) -> Option<u64> {
        if self.capacity() == 0 {
            return None;
        }
        let sequence = self.next;
        self.next = self.next.checked_add(1)?;
        self.pending.push_back(true);
        Some(sequence)
    }

    /// The sequence that begins next.
    pub(crate) fn next_sequence(&self) -> u64 {
        self.next
    }

    /// The number of sequences that can begin now.
    pub(crate) fn capacity(&self) -> u64 {
        SEQUENCES_MAX - self.pending.len() as u64
    }

    /// Ends a sequence whose response has arrived or is no longer needed.
    pub fn end(&mut self, sequence: u64) {
        let at = sequence
            .checked_sub(self.lowest())
            .and_then(|at| usize::try_from(at).ok());
        if let Some(is_pending) = at.and_then(|at| self.pending.get_mut(at)) {
            *is_pending = false;
        }
        while self.pending.pop_front_if(|is_pending| !*is_pending).is_some() {}
    }

    /// The highest sequence up to which no responses are needed.
    pub fn acknowledged_through(&self) -> u64 {
        self.lowest().saturating_sub(1)
    }

    fn lowest(&self) -> u64 {
        self.next - self.pending.len() as u64
    }
}

/// The fields that identify an attempt in a session. The default stands for no session.
#[derive(Debug, Default)]
pub(crate) struct SessionDeduplicationFields {
    pub(crate) client_id: String,
    pub(crate) sequence: u64,
    pub(crate) acknowledged_through: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sequences_are_acknowledged_up_to_the_lowest_pending_sequence() {
        let mut sequences = Sequences::new(1);
        assert_eq!(sequences.acknowledged_through(), 0);
        assert_eq!(
            [sequences.begin(), sequences.begin(), sequences.begin()],
            [Some(1), Some(2), Some(3)]
        );
        for (ended, acknowledged) in [(2, 0), (1, 2), (3, 3)] {
            sequences.end(ended);
            assert_eq!(sequences.acknowledged_through(), acknowledged, "after {ended}");
        }
    }

    #[test]
    fn number_of_pending_sequences_is_limited() {
        let mut sequences = Sequences::new(1);
        for expected in 1..=SEQUENCES_MAX {
            assert_eq!(sequences.begin(), Some(expected));
        }
        assert_eq!(sequences.begin(), None);
        sequences.end(2);
        assert_eq!(sequences.begin(), None, "the lowest sequence is still pending");
        sequences.end(1);
        assert_eq!(sequences.begin(), Some(SEQUENCES_MAX + 1));
        assert_eq!(sequences.begin(), Some(SEQUENCES_MAX + 2));
        assert_eq!(sequences.begin(), None);
    }

    #[test]
    fn highest_possible_sequence_does_not_overflow() {
        let mut sequences = Sequences::new(u64::MAX);
        assert_eq!(sequences.begin(), None);
        assert_eq!(sequences.acknowledged_through(), u64::MAX - 1);
    }
}
