//! The interface between consensus and what it serves. An application acts through the methods of [`Raft`](crate::Raft), above all
//! [`append`](crate::Raft::append). Consensus calls back in the middle of an event, so a callback can read the log, but not append to it.

use std::fmt::Debug;

use raftlog_time::MonotonicTime;

use crate::effect::Effect;
use crate::ids::{MemberId, Term};
use crate::log::{Entry, Log, State};
use crate::message::Message;

/// A message between the members of an application.
pub type MessageOf<A> = Message<<A as Application>::Entry, <A as Application>::Attachment>;
/// An effect of a member of an application.
pub type EffectOf<A> =
    Effect<<A as Application>::Entry, <A as Application>::Attachment, <A as Application>::Effect>;

/// The user of consensus on one member. Unlike its [`State`], it is not replicated.
pub trait Application: Debug + Sized {
    /// An entry of the log.
    type Entry: Entry;
    /// The state that results from the entries of a log.
    type State: State<Entry = Self::Entry>;
    /// The data that every message carries for the application of its receiver.
    type Attachment: Copy + Debug;
    /// The application's own effects, which leave in order with those of consensus.
    type Effect: Debug;

    /// This leader has advanced its commit index. The new committed entries are still in memory.
    fn committed(&mut self, log: &Log<Self::State>, effects: &mut Vec<EffectOf<Self>>);

    /// A quorum may have confirmed this leader. `round` gives the latest [round](crate::Raft::request_round) that a quorum has
    /// acknowledged, and `None` until the leader has committed in its term.
    fn confirmed(
        &mut self,
        log: &Log<Self::State>,
        round: impl FnOnce() -> Option<u64>,
        effects: &mut Vec<EffectOf<Self>>,
    );

    /// This member no longer leads, for that reason. Its uncommitted entries may still be committed.
    fn stepped_down(&mut self, why: &'static str, log: &Log<Self::State>, effects: &mut Vec<EffectOf<Self>>);

    /// A valid message has arrived. `term` and `leader` are those of this member before it handles the message.
    fn received(
        &mut self,
        now: MonotonicTime,
        message: &MessageOf<Self>,
        term: Term,
        leader: Option<MemberId>,
        state: &mut Self::State,
    );

    /// The attachment for the messages of a flush.
    fn attachment(&mut self, now: MonotonicTime, state: &Self::State) -> Option<Self::Attachment>;
}
