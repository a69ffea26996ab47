//! Admits queues to the share or the pool, and moves them between the active and the dormant form.

use std::sync::Arc;

use raftlog_consumer_model::stored::StoredQueueRow;

use super::{ActiveDeliveryQueueTable, DeliveryQueueSchedulingClass};
use crate::consumer::parts::groups::SubjectGroup;
use crate::consumer::parts::queue::{ActiveDeliveryQueueState, OpenQueue};
use crate::pool::QueueFootprint;

/// The oldest active queues that are parked or have a long wait, up to this number, are stored with their error.
pub(crate) const STORED_ERRORS_MAX: usize = 256;

/// The backlogs of groups may take half of a consumer's places in the pool, which leaves the others to queues that fail.
const BACKLOG_PLACES_DIVISOR: usize = 2;

/// The open queues that a consumer may have now. The backlogs of its groups have a share of their own, so they never keep it from opening
/// the queues that would finish them.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct QueueAllowance {
    /// See [`ConsumerLimits::queues_max`](crate::ConsumerLimits::queues_max).
    pub(crate) queues_max: usize,
    /// The places in the pool, including those that it has taken.
    pub(crate) places: usize,
}

/// An active queue is **idle** if it is parked, waiting or unserved. Its kind tells what it would lose by becoming dormant.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum IdleQueueKind {
    /// The token of its expired lease still works.
    WithToken,
    /// Less of its error would be stored.
    WithStoredError,
    /// This variant has to be the last, because it determines the number of kinds.
    Other,
}

impl IdleQueueKind {
    pub(super) fn of(queue: &OpenQueue) -> Option<Self> {
        let is_idle = queue.is_unserved
            || matches!(
                queue.state,
                ActiveDeliveryQueueState::Parked | ActiveDeliveryQueueState::Waiting { .. }
            );
        if !is_idle || !queue.can_be_dormant() {
            None
        } else if queue.lease.is_some() {
            Some(Self::WithToken)
        } else if queue.has_stored_failure() && !queue.error.is_empty() {
            Some(Self::WithStoredError)
        } else {
            Some(Self::Other)
        }
    }
}

impl ActiveDeliveryQueueTable {
    /// The places that the consumer takes in the pool.
    pub(crate) fn pool_places(&self) -> usize {
        self.places_of_queues() + self.groups.footprint().places(self.allowance.queues_max)
    }

    /// The part of those places that its open queues take.
    pub(crate) fn places_of_queues(&self) -> usize {
        self.footprint.places(self.allowance.queues_max)
    }

    /// Whether the groups with these names can all get a backlog.
    pub(crate) fn has_room_for_backlogs<'a>(&self, names: impl IntoIterator<Item = &'a str>) -> bool {
        let QueueAllowance { queues_max, places } = self.allowance;
        let footprint = names
            .into_iter()
            .fold(self.groups.footprint(), QueueFootprint::with);
        let of_backlogs = footprint.places(queues_max);
        of_backlogs == 0
            || (of_backlogs <= places / BACKLOG_PLACES_DIVISOR
                && of_backlogs + self.places_of_queues() <= places)
    }

    /// Whether a group has more open queues than there is room left. It opens no further ones then, so a group whose queues all fail leaves
    /// room for the others.
    pub(crate) fn is_crowded_by(&self, group: &SubjectGroup) -> bool {
        group.footprint.count() > 0 && !self.allows(self.footprint.plus(group.footprint))
    }

    /// Whether the queues that wait for a first attempt take less than half of the share. The other half is for the groups whose turn it is.
    pub(crate) fn has_few_ready(&self) -> bool {
        use DeliveryQueueSchedulingClass::{FirstAttempt, Reading, Unread};
        self.count(&[FirstAttempt, Unread, Reading]) < self.footprint.share(self.allowance.queues_max) / 2
    }

    /// A quarter of the number of active queues that there may be.
    pub(crate) fn quarter_share(&self) -> usize {
        self.footprint.share(self.allowance.queues_max) / 4
    }

    /// Whether a queue with this subject can be opened.
    pub(crate) fn has_room_for(&self, subject: &str) -> bool {
        self.has_active_room_for(subject) && self.is_allowed(subject)
    }

    /// Whether a queue with this subject could be opened if others became dormant.
    pub(crate) fn lacks_active_room_for(&self, subject: &str) -> bool {
        !self.has_active_room_for(subject) && self.is_allowed(subject)
    }

    pub(crate) fn has_active_room_for(&self, subject: &str) -> bool {
        self.active_footprint
            .with(subject)
            .fits_share(self.allowance.queues_max)
    }

    /// Whether the share or the pool has a place for a queue with this subject.
    pub(crate) fn is_allowed(&self, subject: &str) -> bool {
        self.allows(self.footprint.with(subject))
    }

    fn allows(&self, footprint: QueueFootprint) -> bool {
        let QueueAllowance { queues_max, places } = self.allowance;
        footprint.places(queues_max) <= places.saturating_sub(self.groups.footprint().places(queues_max))
    }

    /// Adds a queue that is stored as dormant, whatever the allowance is.
    pub(crate) fn load_dormant(&mut self, subject: &str, queue: &OpenQueue, stored: &StoredQueueRow) {
        self.add_footprint(subject);
        self.dormant.insert(subject, queue, Some(stored));
    }

    /// Makes the idle queues dormant, apart from the oldest of those that would lose something.
    pub(crate) fn suspend_idle(&mut self) {
        let quarter = self.quarter_share();
        for (kind, kept) in [
            (IdleQueueKind::WithToken, quarter),
            (IdleQueueKind::WithStoredError, STORED_ERRORS_MAX.min(quarter)),
            (IdleQueueKind::Other, 0),
        ] {
            // Long subjects must not fill the share either.
            let is_crowded = |table: &Self| {
                !table.active_footprint.fits_half_share(usize::MAX)
                    && table.active_footprint.share(usize::MAX) < 3 * quarter
            };
            while (self.idle[kind as usize].len() > kept || is_crowded(self))
                && let Some((_, subject)) = self.idle[kind as usize].pop_last()
            {
                self.suspend(&subject);
            }
        }
    }

    /// Makes an active queue dormant, if it can be.
    pub(crate) fn suspend(&mut self, subject: &Arc<str>) {
        if self.get(subject).is_some_and(OpenQueue::can_be_dormant)
            && let Some(queue) = self.remove_active(subject)
        {
            self.dormant.insert(subject, &queue, None);
        }
    }

    /// Makes a dormant queue active. If it is ready, its turn is after those of all others.
    pub(crate) fn resume(&mut self, subject: &Arc<str>) {
        if let Some(mut queue) = self.dormant.remove(subject) {
            self.renew_turn(&mut queue);
            self.insert_active(subject, queue);
        }
    }

    /// Makes all queues active once they are well within the share.
    pub(crate) fn resume_all_if_few(&mut self) {
        if self.footprint.fits_half_share(self.allowance.queues_max) {
            for subject in self.select_dormant(|_| true) {
                self.resume(&subject);
            }
        }
    }

    /// See [`Self::edit`].
    pub(super) fn edit_dormant<T>(
        &mut self,
        subject: &Arc<str>,
        change: impl FnOnce(&mut OpenQueue) -> T,
    ) -> Option<T> {
        let mut queue = self.dormant.get(subject)?.to_open();
        self.renew_turn(&mut queue);
        let result = change(&mut queue);
        if queue.is_finished() {
            self.close(subject);
        } else if queue.can_be_dormant() {
            self.dormant.replace(subject, &queue);
        } else {
            self.dormant.remove(subject);
            self.insert_active(subject, queue);
        }
        Some(result)
    }

    fn renew_turn(&mut self, queue: &mut OpenQueue) {
        let is_ready = match queue.state {
            ActiveDeliveryQueueState::Ready { .. } => true,
            ActiveDeliveryQueueState::Held { command } => command <= self.committed_command,
            _ => false,
        };
        if is_ready {
            queue.state = self.next_turn();
        }
    }
}
