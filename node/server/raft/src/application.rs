//! The interface between consensus and what it serves. An application acts through the methods of [`Raft`](crate::Raft), above all
//! [`append`](crate::Raft::append). Consensus calls back in the middle of an event, so a callback can read the log, but not append to it.

use std::fmt::Debug;

use raftlog_model::ids::{MemberId, Term};
use raftlog_time::MonotonicTime;

use crate::effect::RaftEffect;
use crate::log::{RaftEntry, RaftLog, RaftLogState};
use crate::message::RaftMessage;

/// A message between the members of an application.
pub type RaftMessageOf<A> = RaftMessage<<A as RaftApplication>::Entry, <A as RaftApplication>::Attachment>;
/// An effect of a member of an application.
pub type RaftEffectOf<A> = RaftEffect<
    <A as RaftApplication>::Entry,
    <A as RaftApplication>::Attachment,
    <A as RaftApplication>::Effect,
>;

/// The user of consensus on one member. Unlike its [`RaftLogState`], it is not replicated.
pub trait RaftApplication: Debug + Sized {
    /// An entry of the log.
    type Entry: RaftEntry;
    /// The state that results from the entries of a log.
    type State: RaftLogState<Entry = Self::Entry>;
    /// The data that every message carries for the application of its receiver.
    type Attachment: Clone + Debug;
    /// The application's own effects, which leave in order with those of consensus.
    type Effect: Debug;

    /// This leader has advanced its commit index. The new committed entries are still in memory.
    fn committed(&mut self, log: &RaftLog<Self::State>, effects: &mut Vec<RaftEffectOf<Self>>);

    /// A quorum may have confirmed this leader. `round` gives the latest [round](crate::Raft::request_round) that a quorum has
    /// acknowledged, and `None` until the leader has committed in its term.
    fn confirmed(
        &mut self,
        log: &RaftLog<Self::State>,
        round: impl FnOnce() -> Option<u64>,
        effects: &mut Vec<RaftEffectOf<Self>>,
    );

    /// This member no longer leads. Its uncommitted entries may still be committed.
    fn stepped_down(&mut self, effects: &mut Vec<RaftEffectOf<Self>>);

    /// A valid message has arrived. `term` and `leader` are those of this member before it handles the message.
    fn received(
        &mut self,
        now: MonotonicTime,
        message: &RaftMessageOf<Self>,
        term: Term,
        leader: Option<MemberId>,
        state: &mut Self::State,
    );

    /// The attachment for the messages of a flush.
    fn attachment(&mut self, now: MonotonicTime, state: &Self::State) -> Option<Self::Attachment>;
}
