//! The methods by which an application appends entries. The application decides which entries to append. Unless it limits them in another
//! way, it first has to check [`Raft::pause_reason`], [`Raft::shortage`] and [`Raft::memory_left`].

use raftlog_model::ids::LogIndex;
use raftlog_time::MonotonicTime;

use super::{ExhaustedStorageKind, Raft, RoleState};
use crate::application::RaftApplication;
use crate::effect::RaftEffect;
use crate::log::{ControlPayload, RaftEntry, RaftLog, RaftLogState as _};

/// Memory for new entries, by their weight.
#[derive(Debug, Clone, Copy)]
pub struct ProposalCapacity {
    /// The weight that may be appended now.
    pub left: usize,
    /// The weight that could be appended if no entry were uncommitted.
    pub max: usize,
}

impl ProposalCapacity {
    /// No proposal has to wait.
    pub const UNLIMITED: Self = Self {
        left: usize::MAX,
        max: usize::MAX,
    };
}

impl<A: RaftApplication> Raft<A> {
    /// The application.
    pub fn application(&self) -> &A {
        &self.application
    }

    /// The application, and the log for it to read.
    pub fn application_mut(&mut self) -> (&mut A, &RaftLog<A::State>) {
        (&mut self.application, &self.log)
    }

    /// The state at the end of the log. Only the part that is not replicated may be changed.
    pub fn state_mut(&mut self) -> &mut A::State {
        self.log.state_mut()
    }

    /// Has the next flush return an effect of the application.
    pub fn emit(&mut self, effect: A::Effect) {
        self.effects.push(RaftEffect::Application(effect));
    }

    /// Appends an entry to the log of this leader. The caller has called [`Raft::expire`], and has then checked that it still leads.
    pub fn append(&mut self, payload: <A::Entry as RaftEntry>::Payload) -> LogIndex {
        assert!(self.is_leader(), "only a leader creates entries");
        let at = self.log.last().index + 1;
        let entry = self.log.state().next_entry(at, self.term, payload);
        self.log.push(entry.clone());
        self.unwritten.entries.push(entry);
        at
    }

    /// Reserves memory for this many entries that are about to be appended.
    pub fn reserve_entries(&mut self, count: usize) {
        self.unwritten.entries.reserve(count);
    }

    pub(super) fn append_control(&mut self, control: ControlPayload) -> LogIndex {
        self.append(control.into())
    }

    /// Why this leader takes no proposals for a moment, if so.
    pub fn pause_reason(&self) -> Option<&'static str> {
        if self.is_raising() {
            Some("the feature level is being raised")
        } else {
            self.is_transferring()
                .then_some("leadership is being handed over")
        }
    }

    /// Whether the runtime should keep proposals from this leader for now: until a raise of the feature level is committed, or until a
    /// quorum has reported whether its disks are full. The runtime has to ask again after every event.
    pub fn defers_proposals(&self) -> bool {
        self.is_raising()
            || self
                .leader_view()
                .is_some_and(|leading| leading.awaits_reserves())
    }

    /// Why this leader rejects proposals for lack of space, if it does.
    pub fn shortage(&self, now: MonotonicTime) -> Option<ExhaustedStorageKind> {
        self.leader_view()?.shortage(now)
    }

    /// Whether this leader's followers have space for entries that can wait, and that must leave space for proposals. The runtime knows how
    /// full the local log is.
    pub fn has_spare_space(&self, now: MonotonicTime) -> bool {
        self.leader_view()
            .is_some_and(|leading| leading.has_spare_space(now))
    }

    /// The weight of the entries that this leader may still append; 0 if this member does not lead. `Raft::append` does not enforce the
    /// limit.
    pub fn memory_left(&self) -> usize {
        self.leader_view().map_or(0, |leading| leading.memory().left)
    }

    /// The weight of the proposals that the runtime may pass on now. Only a leader has a limit: other members reject proposals at once.
    pub fn capacity(&self) -> ProposalCapacity {
        match self.leader_view() {
            None => ProposalCapacity::UNLIMITED,
            Some(leading) if leading.awaits_reserves() => ProposalCapacity {
                left: 0,
                ..leading.memory()
            },
            Some(leading) => leading.memory(),
        }
    }

    /// Asks the followers to confirm this leader. That is done once [`RaftApplication::confirmed`] gets the returned round or a later one.
    pub fn request_round(&mut self) -> u64 {
        match &mut self.role {
            RoleState::Leader(leader_state) => leader_state.request_round(),
            _ => unreachable!("only a leader sends rounds"),
        }
    }

    /// Calls [`RaftApplication::confirmed`] if this member leads.
    pub fn report_confirmation(&mut self) {
        if let RoleState::Leader(leader_state) = &self.role {
            let log = &self.log;
            let term = self.term;
            let round = || {
                log.has_commit_in(term)
                    .then(|| leader_state.round_of_quorum(log.configuration()))
            };
            self.application.confirmed(log, round, &mut self.effects);
        }
    }
}
