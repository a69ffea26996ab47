//! Where the history of a member begins, which the file `history-start` records once the history has [moved](super::moved_history).
//!
//! It begins with the replicator's log, which usually reaches further back than the node's. A new member aims for the beginning of the
//! cluster. If no member sends the operations that a replicator lacks, the start moves to the earliest that some member can send. That
//! gives up whatever the replicator has before the gap, so only a new member does it, or one whose
//! [policy](super::HistoryPolicy::may_begin_later) allows it. Any other waits for an administrator.

use std::cmp::Ordering;

use raftlog_model::feature::FeatureLevel;
use raftlog_planted::plant;
use raftlog_raft::log::RaftLogState as _;
use raftlog_time::MonotonicTime;

use super::JoinedNodeCore;
use crate::api::{HistoryOffer, HistoryState, NodeOutput};
use crate::feed::HistoryCopyFailure;
use crate::history_file::RetainedHistoryStart;
use crate::store::NodeStorage;

impl JoinedNodeCore {
    /// Applies the policy to the highest level that this member knows, also from this offer or that of a deferred snapshot.
    pub(super) fn may_begin_later(&self, offer: Option<&HistoryOffer>) -> bool {
        let own = self.raft.log().state().committed_feature_level();
        let level = offer
            .or(self.offer())
            .map_or(own, |offer| own.max(offer.feature_level));
        self.policy.may_begin_later(level)
    }

    /// Records that the history moves, once the node has operations to discard or to skip.
    pub(super) fn record_history_start(&mut self, store: &mut NodeStorage) {
        let is_under_way = self.transfers.receiver.is_in_progress();
        self.transfers
            .deferred_install
            .take_if(|awaited| awaited.commit != self.raft.commit() && !is_under_way);
        if self.policy.keeps_history() && store.history.stored().is_none() {
            store.history.set(self.first_start(store));
        }
        self.raft
            .set_history_moved(store.history.stored().map(|start| start.entry));
    }

    /// The start to record first; `None` while there is no reason to move the history, or the replicator cannot take it over.
    fn first_start(&self, store: &NodeStorage) -> Option<RetainedHistoryStart> {
        let feed = &self.replicator.feed;
        let of_log = store.start_of_log()?;
        let base = feed.base()?;
        let has_level = self.raft.log().state().committed_feature_level() >= FeatureLevel::CHUNKS;
        let awaits_copy = self.transfers.deferred_install.is_some() && self.copies_before_snapshot(None);
        let start = match base.index.cmp(&of_log.position.index) {
            Ordering::Equal => of_log,
            // It is about to start from the node's first snapshot.
            Ordering::Less if feed.is_empty() => return None,
            // The node has the only copy of the operations in between.
            Ordering::Greater if self.policy.retain_all => return None,
            Ordering::Less | Ordering::Greater => of_log.moved_to(base),
        };
        plant!(OlderHistoryHidden if base.index < of_log.position.index && feed.kept_after(base.index).is_some(), return Some(of_log));
        let is_promised = feed.kept_after(start.position.index).is_some();
        // Such a replicator reports no promise before its copy has begun.
        let lacks_discarded = feed.reported_progress().commit_index.max(base.index) < of_log.position.index;
        let compacted = self.raft.log().base();
        let discards =
            compacted.position.index > start.entry || compacted.operation_index > start.position.index;
        (is_promised && (awaits_copy || discards) || lacks_discarded && has_level && !self.policy.has_cap)
            .then_some(start)
    }

    /// Moves the start past operations that no member sends, or that the replicator has dropped.
    pub(super) fn begin_history_later(
        &mut self,
        now: MonotonicTime,
        store: &mut NodeStorage,
        outputs: &mut Vec<NodeOutput>,
    ) {
        let is_settled = self.policy.keeps_history() && !store.history.is_changing();
        let Some(stored) = store.history.stored().filter(|_| is_settled) else {
            return;
        };
        let later = self
            .start_of_shorter_replicator(stored)
            .or_else(|| self.start_after_gap(now, stored, store));
        if let Some(later) = later.filter(|later| later.position.index > stored.position.index) {
            store.history.set(Some(later));
            let first = later.position.index + 1;
            outputs.push(self.warning(format!(
                "keeps all operations from index {first} on: no member could send earlier operations"
            )));
        }
    }

    /// A replicator takes no operations before its log, so the start has to follow one that has dropped some.
    fn start_of_shorter_replicator(&self, stored: RetainedHistoryStart) -> Option<RetainedHistoryStart> {
        let base = self.replicator.feed.base()?;
        (base.index > stored.position.index && self.may_begin_later(None)).then(|| stored.moved_to(base))
    }

    /// The earliest start from which a copy that has failed can go on, if this member may take it.
    fn start_after_gap(
        &self,
        now: MonotonicTime,
        stored: RetainedHistoryStart,
        store: &NodeStorage,
    ) -> Option<RetainedHistoryStart> {
        let feed = &self.replicator.feed;
        let failure = feed.copy_failure(now)?;
        let deferred = self.transfers.deferred_install.as_ref();
        let offered = self.offer().map(|offer| offer.start);
        let is_new = feed.is_empty() && deferred.is_some_and(|awaited| !self.raft.leaves_gap(awaited.entry));
        // Without an offer, a new member can ask only the founders, which may all be gone.
        let has_nobody_to_ask = is_new && offered.is_none() && failure.is_lasting;
        if !self.is_refused(&failure) && !has_nobody_to_ask {
            return None;
        }
        let bases = failure
            .refusals
            .values()
            .filter_map(|refusal| refusal.source_base);
        let of_snapshot = deferred.map(|awaited| RetainedHistoryStart {
            entry: awaited.entry.index,
            position: awaited.position,
        });
        let earliest = [offered, store.start_of_log(), of_snapshot]
            .into_iter()
            .flatten()
            .chain(bases.map(|base| stored.moved_to(base)))
            .filter(|start| start.position.index > failure.reached)
            .min_by_key(|start| start.position.index)?;
        let is_leaders = offered.is_none_or(|offered| earliest.position.index <= offered.position.index);
        let is_allowed = self.may_begin_later(None) || is_new && is_leaders;
        plant!(BeginsLaterUnasked, let is_allowed = true);
        is_allowed.then_some(earliest)
    }

    /// Whether no responding member has the operations. The others get time to restart. The leader is known to be alive, so it has to
    /// refuse in any case. Nobody waits for the member that this one replaces.
    fn is_refused(&self, failure: &HistoryCopyFailure<'_>) -> bool {
        let has_refused = |id| failure.refusals.contains_key(&id);
        let own = self.raft.config().node;
        let sources = self.copy_sources();
        let have_all = sources
            .iter()
            .all(|source| source.node == own || has_refused(source.id));
        let has_leader = self.raft.leader().is_some_and(has_refused)
            || self.raft.is_leader() && !failure.refusals.is_empty();
        have_all || has_leader && failure.is_lasting
    }

    /// See [`NodeInput::AcceptHistoryLoss`](crate::NodeInput::AcceptHistoryLoss).
    pub(crate) fn accept_history_loss(&mut self, store: &mut NodeStorage, outputs: &mut Vec<NodeOutput>) {
        let is_lost = matches!(
            self.history,
            HistoryState::Lacking | HistoryState::Copying { is_stalled: true, .. }
        );
        if is_lost && store.history.stored().is_some() && !store.history.is_changing() {
            let feed = &self.replicator.feed;
            let start = store.start_of_log();
            store
                .history
                .set(start.filter(|start| !feed.begins_later_than(start.position.index)));
            let first = self.raft.history_start().operation_index + 1;
            outputs.push(self.notice(format!(
                "keeps all operations from index {first} on: an administrator has given up earlier operations"
            )));
        }
    }
}
