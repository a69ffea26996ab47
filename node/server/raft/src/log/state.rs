//! The traits by which a log sees its entries, and the state that results from them. Both are opaque otherwise.

use std::fmt::{Debug, Display};

use raftlog_model::feature::FeatureLevel;
use raftlog_model::ids::{LogIndex, Term};

use super::LastCompactedEntryInfo;
use crate::membership::MembershipConfig;
use crate::message::LogPosition;

/// The entries that consensus appends itself.
#[derive(Debug)]
pub enum ControlPayload {
    /// Begins a leader's term (Raft 8).
    Noop,
    /// A configuration, which takes effect when it is appended (Raft 6).
    Configuration(MembershipConfig),
    /// The level whose rules apply to the later entries.
    FeatureLevel(FeatureLevel),
}

/// An entry, with any number of the application's operations. Clones share their data.
pub trait RaftEntry: Clone + Debug {
    /// The content of an entry that is not in a log yet.
    type Payload: From<ControlPayload>;

    /// The base of a log that begins after this entry.
    fn end(&self) -> LastCompactedEntryInfo;
    /// The number of its operations.
    fn operation_count(&self) -> u64;
    /// Approximate size in memory, in bytes. Limits on entries count this.
    fn weight(&self) -> usize;
    /// The level of a [`ControlPayload::FeatureLevel`].
    fn raised_level(&self) -> Option<FeatureLevel>;
    /// Whether its content leads from `before` to its own hashes. `previous` is the entry before it, if that is in memory.
    fn is_intact(&self, before: &LastCompactedEntryInfo, previous: Option<&Self>) -> bool;

    /// Its index and term.
    fn position(&self) -> LogPosition {
        self.end().position
    }
}

/// The state after the last entry of a log, committed or not. It can undo every uncommitted entry.
pub trait RaftLogState: Debug {
    /// The entries that change it.
    type Entry: RaftEntry;
    /// The part that is a function of the log alone, and that a snapshot contains.
    type Replicated;
    /// How an entry fails to continue the log.
    type Mismatch: Debug + Display;

    /// The state of a log without entries.
    fn new(replicated: Self::Replicated) -> Self;
    /// The state for a log that replaces this one, and begins with a leader's snapshot.
    #[must_use]
    fn successor(&self, replicated: Self::Replicated) -> Self;
    /// The log has been read from disk, and its member starts.
    fn start(&mut self);

    /// Creates the next entry.
    fn next_entry(
        &self,
        index: LogIndex,
        term: Term,
        payload: <Self::Entry as RaftEntry>::Payload,
    ) -> Self::Entry;
    /// Checks that an entry from another member or from disk can be the next.
    fn check(&self, entry: &Self::Entry) -> Result<(), Self::Mismatch>;
    /// Applies the next entry.
    fn apply(&mut self, entry: &Self::Entry);
    /// Undoes the last entry.
    fn undo(&mut self);
    /// The oldest `count` uncommitted entries, which end at `through`, will never be undone.
    fn commit(&mut self, count: usize, through: LogIndex);
    /// Panics unless this is the state of a log with that commit index and last index.
    fn assert_invariants(&self, committed: LogIndex, last: LogIndex);

    /// Its replicated part.
    fn replicated(&self) -> &Self::Replicated;
    /// The base of a log that begins at `position`, with that state.
    fn base(replicated: &Self::Replicated, position: LogPosition) -> LastCompactedEntryInfo;
    /// The latest configuration.
    fn configuration(&self) -> &MembershipConfig;
    /// The latest configuration at the commit index.
    fn committed_configuration(&self, committed: LogIndex) -> &MembershipConfig;
    /// The level for the next entry.
    fn feature_level(&self) -> FeatureLevel;
    /// The level at the commit index.
    fn committed_feature_level(&self) -> FeatureLevel;
}
