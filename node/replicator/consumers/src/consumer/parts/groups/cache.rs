//! Divides a consumer's [budget](crate::consumer::budget) among the backlogs of its groups. All get the same share, because they take turns.

use std::sync::Arc;

use raftlog_planted::plant;

use super::{GroupBacklog, GroupSlot, SubjectGroupTable};
use crate::consumer::budget::{BACKLOGS_DIVISOR, READ_BYTES_MAX};
use crate::consumer::parts::queue::CachedOperation;
use crate::read::SurveyedGroup;

/// With more backlogs, the usual budget leaves each so little that most reads would be small.
const FEW_BACKLOGS_MAX: usize = 256;
/// The budget is divided for a quarter more backlogs than there are, so that it is seldom divided again.
const SPARE_BACKLOGS_DIVISOR: usize = 4;
/// An eighth of the budget is kept for the groups with the next turns, because the others may have too many operations for the rest.
const NEXT_TURNS_DIVISOR: usize = 8;
/// The number of those groups.
const NEXT_TURNS: usize = 256;

#[derive(Debug, Default)]
pub(super) struct GroupCacheShare {
    /// The weight that all backlogs may cache together.
    total_bytes: usize,
    /// The number of backlogs among which it is divided.
    planned: usize,
    /// The weight that one backlog may cache. An empty one takes an operation of any weight.
    bytes: usize,
}

impl GroupCacheShare {
    /// Whether a backlog has used half of its share, so that a refill can arrive before it runs out.
    pub(super) fn is_low(&self, backlog: &GroupBacklog) -> bool {
        backlog.matches.bytes() <= self.bytes / 2
    }
}

impl SubjectGroupTable {
    pub(crate) fn cached_bytes(&self) -> usize {
        self.cached_bytes
    }

    /// The weight that one backlog may cache.
    pub(crate) fn share_bytes(&self) -> usize {
        self.cache_share.bytes
    }

    /// Whether the backlogs together may cache more, whenever their turns are.
    pub(crate) fn has_cache_room(&self) -> bool {
        let total = self.cache_share.total_bytes;
        self.cached_bytes < total - total / NEXT_TURNS_DIVISOR
    }

    /// Among the groups with the next turns, the first whose backlog needs a refill for its turn, if there is room for that.
    pub(crate) fn next_to_refill(&self) -> Option<GroupSlot> {
        if !self.has_unread() || self.cached_bytes >= self.cache_share.total_bytes {
            return None;
        }
        let mut next = self.turns_after(None).take(NEXT_TURNS).map(|turn| turn.slot);
        next.find(|slot| self.backlog(*slot).is_some_and(GroupBacklog::awaits_refill))
    }

    /// Whether it pays to borrow the memory that other consumers leave unused.
    pub(crate) fn wants_more_memory(&self) -> bool {
        self.cache_share.planned > FEW_BACKLOGS_MAX
    }

    pub(crate) fn set_budget(&mut self, budget: usize) {
        self.cache_share.total_bytes = budget / BACKLOGS_DIVISOR;
        self.divide_budget();
    }

    pub(crate) fn empty_caches(&mut self) {
        if self.cached_bytes > 0 {
            self.edit_backlogs(|_, backlog| backlog.matches.clear());
        }
    }

    /// Takes a match that the consumer's position has passed, and begins a backlog if its group has none.
    pub(crate) fn append(&mut self, cached: CachedOperation) {
        let bytes_max = self.has_cache_room().then_some(self.share_bytes());
        let index = cached.index();
        let subject = Arc::clone(&cached.queue);
        self.edit_group_of(&subject, |group| {
            let backlog = group.backlog_or_begin(index, cached.time());
            if backlog.is_complete() {
                backlog.offer(cached, bytes_max);
            }
            backlog.last = index;
            backlog.depth.count += 1;
        });
        self.divide_budget();
    }

    /// Like [`Self::append`], for matches that a refill has to read.
    pub(crate) fn append_unread(&mut self, matches: &SurveyedGroup) {
        // The name of a group is a subject of that group.
        self.edit_group_of(&matches.name, |group| {
            let backlog = group.backlog_or_begin(matches.first, matches.time);
            let is_complete = backlog.is_complete();
            plant!(SurveySkipsUnread, let is_complete = true);
            if is_complete {
                backlog.matches.skip_through(matches.first - 1);
            }
            backlog.last = matches.last;
            backlog.depth.count += matches.count.cast_signed();
        });
        self.divide_budget();
    }

    /// Sets the share. If it shrinks, the backlogs give up the rest, or those that came first would leave no room for later ones.
    fn divide_budget(&mut self) {
        let share = &mut self.cache_share;
        let count = self.footprint.count();
        if count > share.planned || count < share.planned / 2 {
            share.planned = count + count / SPARE_BACKLOGS_DIVISOR;
        }
        let bytes = (share.total_bytes / share.planned.max(1)).min(READ_BYTES_MAX);
        if bytes < std::mem::replace(&mut share.bytes, bytes) && self.cached_bytes > bytes {
            self.edit_backlogs(|_, backlog| backlog.matches.truncate(bytes));
        }
    }
}
