//! Finds out whether this member's state machine differs from the majority. In each round, the runtime asks its own replicator and the
//! other members for the hashes of results. An operation is compared again whenever another member has reached it.

use std::collections::BTreeMap;

use raftlog_model::ids::{MemberId, OperationIndex};
use raftlog_proto::v1::StateResults;

/// The ID of a state that is older than the process of its replicator.
const INHERITED_STATE: u64 = 0;

/// Detects whether this member's state machine has diverged. It keeps its state from round to round.
#[derive(Debug, Default)]
pub struct StateMachineDivergenceDetector {
    own: MemberDivergenceCheckProgress,
    /// The members that have responded in the last round.
    others: BTreeMap<MemberId, MemberDivergenceCheckProgress>,
    minority: Option<DivergentStateMachineResult>,
}

/// How far the results of one member's state machine have been compared.
#[derive(Debug, Default, Clone, Copy)]
struct MemberDivergenceCheckProgress {
    /// Identifies the state. It changes when the state is restored or rebuilt, and the comparison then begins again.
    state_id: u64,
    /// The last operation that both this state and the own state include.
    applied: u64,
    /// Its results were compared up to here.
    compared: u64,
}

/// A result of this member's state machine for which a majority agrees on another value.
#[derive(Debug, Clone, Copy)]
struct DivergentStateMachineResult {
    index: u64,
    /// The state was restored or rebuilt since.
    is_replaced: bool,
}

impl MemberDivergenceCheckProgress {
    fn after_round(self, state: &StateResults, from: u64, to: u64) -> Self {
        let applied = state.applied_index.min(to);
        let before = if self.state_id == state.state_id {
            self.compared
        } else {
            0
        };
        let has_gap = from > before.saturating_add(1);
        Self {
            state_id: state.state_id,
            applied,
            compared: if has_gap { before } else { applied },
        }
    }

    fn is_behind(&self) -> bool {
        self.compared < self.applied
    }
}

impl StateMachineDivergenceDetector {
    /// Continues with the last [`Self::minority_at`] of an earlier process.
    pub fn resume(minority_at: Option<OperationIndex>) -> Self {
        let outvoted = minority_at.map(|index| DivergentStateMachineResult {
            index: index.0,
            is_replaced: false,
        });
        Self {
            minority: outvoted,
            ..Self::default()
        }
    }

    /// The first operation of the next round.
    pub fn next_index(&self) -> u64 {
        let behind = self.others.values().filter(|seen| seen.is_behind());
        let compared = behind.map(|seen| seen.compared).fold(self.own.compared, u64::min);
        compared.saturating_add(1)
    }

    /// Whether results are known to wait for the next round.
    pub fn is_behind(&self) -> bool {
        self.own.is_behind() || self.others.values().any(MemberDivergenceCheckProgress::is_behind)
    }

    /// An operation at which the own state machine is in the minority.
    pub fn minority_at(&self) -> Option<OperationIndex> {
        self.minority.map(|outvoted| OperationIndex(outvoted.index))
    }

    /// Takes the results from [`Self::next_index`] through the last of `own`. `members` also counts this member and unresponsive members.
    pub fn round(&mut self, own: &StateResults, others: &BTreeMap<MemberId, StateResults>, members: usize) {
        let from = self.next_index();
        if let Some(outvoted) = &mut self.minority {
            outvoted.is_replaced |= ![self.own.state_id, INHERITED_STATE].contains(&own.state_id);
        }
        self.own = self.own.after_round(own, from, own.applied_index);
        self.others.retain(|id, _| others.contains_key(id));
        for (id, state) in others {
            let seen = self.others.entry(*id).or_default();
            *seen = seen.after_round(state, from, own.applied_index);
        }
        if others.values().chain([own]).any(|state| state.results_may_differ) {
            self.minority = None;
        } else if !self.own.is_behind() {
            self.vote(own, others, members);
        }
    }

    /// Compares the own results with those of the others, and records the first against which a majority agrees.
    fn vote(&mut self, own: &StateResults, others: &BTreeMap<MemberId, StateResults>, members: usize) {
        let results = own
            .results
            .iter()
            .flat_map(|run| (run.first_index..=u64::MAX).zip(&run.hashes));
        let majority = members / 2 + 1;
        let mut votes = Vec::new();
        for (index, &hash) in results {
            votes.clear();
            votes.push(hash);
            votes.extend(others.values().filter_map(|state| hash_at(state, index)));
            let has_majority = |hash: &&u64| votes.iter().filter(|vote| vote == hash).count() >= majority;
            let Some(&winner) = votes.iter().find(has_majority) else {
                continue;
            };
            // Later results of the same state prove nothing: they need not depend on the part that differs.
            self.minority
                .take_if(|old| index == old.index || index > old.index && old.is_replaced);
            if winner != hash && self.minority.is_none_or(|old| index < old.index) {
                self.minority = Some(DivergentStateMachineResult {
                    index,
                    is_replaced: false,
                });
            }
        }
    }
}

fn hash_at(state: &StateResults, index: u64) -> Option<u64> {
    let begun = state.results.partition_point(|run| run.first_index <= index);
    let run = state.results.get(begun.checked_sub(1)?)?;
    let offset = usize::try_from(index.checked_sub(run.first_index)?).ok()?;
    run.hashes.get(offset).copied()
}

#[cfg(test)]
mod tests {
    use raftlog_proto::v1::ResultHashes;

    use super::*;

    /// `1:ab` is the state with the ID 1 and the results a and b. `?` is an unknown result.
    fn state(text: &str, from: u64) -> StateResults {
        let (id, results) = text.split_once(':').unwrap();
        let known = (1..)
            .zip(results.bytes())
            .filter(|(index, result)| *index >= from && *result != b'?');
        let run = |(first_index, result)| ResultHashes {
            first_index,
            hashes: vec![u64::from(result)],
        };
        StateResults {
            state_id: id.parse().unwrap(),
            applied_index: results.len() as u64,
            results_may_differ: results.contains('*'),
            results: known.map(run).collect(),
        }
    }

    #[test]
    fn member_is_in_the_minority_until_its_state_or_the_majority_changes() {
        const OUTVOTED: &str = "1:ax 1:ab 1:ab";
        // The states of the members that respond in a cluster of three, this member's first.
        let cases: [(&str, &[&str], Option<u64>); 15] = [
            ("equal", &["1:ab 1:ab 1:ab"], None),
            ("in the majority", &["1:ab 1:ax 1:ab"], None),
            ("no majority", &["1:ax 1:ay 1:az"], None),
            ("one against one", &["1:ax 1:ab"], None),
            ("declared", &["1:a* 1:ab 1:ab"], None),
            ("the third returns", &["1:ax 1:ab", OUTVOTED], Some(2)),
            ("the third catches up", &["1:ax 1:ab 1:a", OUTVOTED], Some(2)),
            ("later results agree", &[OUTVOTED, "1:axc 1:abc 1:abc"], Some(2)),
            ("rebuilt alike", &[OUTVOTED, "2:axc 1:abc 1:abc"], Some(2)),
            ("forgotten", &[OUTVOTED, "2:?? 1:ab 1:ab"], Some(2)),
            ("restored", &[OUTVOTED, "2:??c 1:abc 1:abc"], None),
            ("new replicator", &[OUTVOTED, "0:??c 1:abc 1:abc"], Some(2)),
            (
                "restored, then a new replicator",
                &[OUTVOTED, "2:?? 1:ab 1:ab", "0:??c 1:abc 1:abc"],
                None,
            ),
            ("repaired", &[OUTVOTED, "2:ab 1:ab 1:ab"], None),
            ("the majority follows", &[OUTVOTED, "1:ax 2:ax 1:ab"], None),
        ];
        for (name, steps, expected) in cases {
            let mut comparison = StateMachineDivergenceDetector::default();
            // The first round may only show that there is more to compare.
            for step in steps.iter().flat_map(|step| [step, step]) {
                let from = comparison.next_index();
                let mut states = step.split(' ').map(|text| state(text, from));
                let own = states.next().unwrap();
                let others = (1..3).filter_map(MemberId::new).zip(states).collect();
                comparison.round(&own, &others, 3);
            }
            assert_eq!(comparison.minority_at(), expected.map(OperationIndex), "{name}");
            assert!(!comparison.is_behind(), "{name}");
        }
    }

    #[test]
    fn impossible_ranges_are_no_difference() {
        let run = |first_index| ResultHashes {
            first_index,
            hashes: vec![1, 2],
        };
        let state = StateResults {
            applied_index: u64::MAX,
            results: vec![run(u64::MAX), run(0)],
            ..StateResults::default()
        };
        let mut comparison = StateMachineDivergenceDetector::default();
        comparison.round(&state, &[(MemberId::new(1).unwrap(), state.clone())].into(), 3);
        assert_eq!(comparison.minority_at(), None);
        assert_eq!(comparison.next_index(), u64::MAX);
    }
}
