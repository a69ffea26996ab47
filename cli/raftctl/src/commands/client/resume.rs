//! Finds the highest sequence that a session has submitted, without appending anything. Pure.
//!
//! The test client submits `operation-N` with sequence N after the previous operation is committed, and never acknowledges responses. The
//! cluster therefore remembers its highest 1,024 sequences, without gaps. A probe is a submission that acknowledges its own sequence: the
//! cluster returns the stored response if it remembers the sequence, otherwise it rejects the probe as forgotten, and it never appends it.

use raftlog_client::SEQUENCES_MAX;

/// A search for the highest sequence of a session.
#[derive(Clone, Debug)]
pub(super) struct LastSequenceSearch {
    /// Upper bound: the number of operations that the cluster holds.
    upper: u64,
    /// The next sequence to probe while no remembered sequence is known.
    candidate: Option<u64>,
    /// The highest sequence known to be remembered, and the lowest above it known not to be.
    range: Option<(u64, u64)>,
}

/// The next step of a search.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SequenceSearchStep {
    /// Probe this sequence.
    Probe(u64),
    /// The result; 0 if the session has submitted nothing.
    Highest(u64),
}

impl LastSequenceSearch {
    /// Starts a search in a cluster that holds `upper` operations.
    pub(super) fn new(upper: u64) -> Self {
        Self {
            upper,
            candidate: (upper > 0).then_some(upper),
            range: None,
        }
    }

    pub(super) fn next(&self) -> SequenceSearchStep {
        match (self.range, self.candidate) {
            (Some((known, unknown)), _) if unknown - known <= 1 => SequenceSearchStep::Highest(known),
            (Some((known, unknown)), _) => SequenceSearchStep::Probe(known + (unknown - known) / 2),
            (None, Some(candidate)) => SequenceSearchStep::Probe(candidate),
            (None, None) => SequenceSearchStep::Highest(0),
        }
    }

    /// Records the result of the last probe.
    pub(super) fn record_probe(&mut self, sequence: u64, remembered: bool) {
        self.range = match (self.range, remembered) {
            // The cluster remembers at most this many sequences, including the probed sequence.
            (None, true) => Some((sequence, sequence.saturating_add(SEQUENCES_MAX))),
            (Some((_, unknown)), true) => Some((sequence, unknown)),
            (Some((known, _)), false) => Some((known, sequence)),
            (None, false) => {
                self.candidate = self.candidate_after(sequence);
                None
            }
        };
    }

    /// Probes the upper bound first, which is the result if there are no other clients, then the first sequence, and then
    /// every 1,024th.
    fn candidate_after(&self, sequence: u64) -> Option<u64> {
        let next = if sequence == self.upper {
            1
        } else if sequence == 1 {
            SEQUENCES_MAX
        } else {
            sequence.checked_add(SEQUENCES_MAX)?
        };
        (next < self.upper).then_some(next)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Searches a session that submitted 1..=highest in a cluster of `upper` operations. Returns the result and the number of probes.
    fn search(highest: u64, upper: u64) -> (u64, u64) {
        let mut search = LastSequenceSearch::new(upper);
        let mut probes = 0;
        loop {
            match search.next() {
                SequenceSearchStep::Highest(found) => return (found, probes),
                SequenceSearchStep::Probe(sequence) => {
                    probes += 1;
                    let lowest = highest.saturating_sub(SEQUENCES_MAX - 1).max(1);
                    search.record_probe(sequence, (lowest..=highest).contains(&sequence));
                }
            }
        }
    }

    #[test]
    fn highest_sequence_is_found_among_operations_of_other_clients() {
        let around = [
            0, 1, 2, 3, 1022, 1023, 1024, 1025, 1026, 2047, 2048, 2049, 5000, 10_240,
        ];
        for highest in around {
            for others in around {
                assert_eq!(
                    search(highest, highest + others).0,
                    highest,
                    "{highest} of {}",
                    highest + others
                );
            }
        }
    }

    #[test]
    fn sequence_above_the_upper_bound_is_found() {
        assert_eq!(search(11, 10).0, 11);
        assert_eq!(search(1025, 1024).0, 1025);
    }

    #[test]
    fn number_of_probes_is_bounded() {
        for (highest, upper, at_most) in [
            (0, 0, 0),
            (1_000_000, 1_000_000, 11),
            (3, 1_000_000, 13),
            (250_000, 1_000_000, 260),
            (0, 100_000, 100),
        ] {
            let (found, probes) = search(highest, upper);
            assert_eq!(found, highest);
            assert!(probes <= at_most, "{highest} of {upper}: {probes} probes");
        }
    }

    #[test]
    fn highest_possible_sequence_does_not_overflow() {
        let mut search = LastSequenceSearch::new(u64::MAX);
        search.record_probe(u64::MAX, true);
        assert_eq!(search.next(), SequenceSearchStep::Highest(u64::MAX));
    }
}
