//! Finds open queues, whether they are active or dormant.

use std::borrow::Cow;
use std::sync::Arc;

use itertools::Itertools as _;
use raftlog_model::ids::OperationIndex;

use super::ActiveDeliveryQueueTable;
use crate::consumer::parts::dormant::{DormantQueue, DormantQueueClass};
use crate::consumer::parts::queue::OpenQueue;

/// Queues that a status need not tell apart: one active queue, or a [class](DormantQueueClass) of dormant ones.
pub(crate) struct QueueCohort<'a> {
    /// The subject of the oldest.
    pub(crate) subject: &'a str,
    pub(crate) oldest: Cow<'a, OpenQueue>,
    pub(crate) count: u32,
    /// The sum of their depths.
    pub(crate) depth: i64,
}

impl ActiveDeliveryQueueTable {
    pub(crate) fn is_empty(&self) -> bool {
        self.by_subject.is_empty() && self.dormant.is_empty()
    }

    pub(crate) fn contains(&self, subject: &str) -> bool {
        self.by_subject.contains_key(subject) || self.dormant.get(subject).is_some()
    }

    pub(crate) fn find(&self, subject: &str) -> Option<Cow<'_, OpenQueue>> {
        match self.get(subject) {
            Some(queue) => Some(Cow::Borrowed(queue)),
            None => Some(Cow::Owned(self.dormant.get(subject)?.to_open())),
        }
    }

    /// The subjects of the dormant queues that meet a condition. It visits all of them, so it is only for rare events.
    pub(crate) fn select_dormant(&self, condition: impl Fn(&DormantQueue) -> bool) -> Vec<Arc<str>> {
        self.dormant
            .all()
            .filter(|row| condition(row))
            .map(|row| row.subject().into())
            .collect()
    }

    /// Like [`Self::select`], among the active queues and these dormant ones.
    pub(crate) fn select_with<'a>(
        &self,
        dormant: impl Iterator<Item = &'a DormantQueue>,
        condition: impl Fn(&str, &OpenQueue) -> bool,
    ) -> Vec<Arc<str>> {
        let mut selected = self.select(&condition);
        let dormant = dormant.filter(|row| condition(row.subject(), &row.to_open()));
        selected.extend(dormant.map(|row| Arc::from(row.subject())));
        selected
    }

    /// Like [`Self::select`], among the open queues with these subjects.
    pub(crate) fn select_among(
        &self,
        subjects: &[Arc<str>],
        condition: impl Fn(&str, &OpenQueue) -> bool,
    ) -> Vec<Arc<str>> {
        let is_selected =
            |subject: &&Arc<str>| self.find(subject).is_some_and(|queue| condition(subject, &queue));
        subjects.iter().filter(is_selected).cloned().collect()
    }

    /// All open queues, in cohorts.
    pub(crate) fn cohorts(&self) -> impl Iterator<Item = QueueCohort<'_>> {
        self.active_cohorts()
            .chain(self.dormant_cohorts().map(|(_, cohort)| cohort))
    }

    /// The queues of the selected cohorts whose reported index is above `after`, in the order of that index.
    pub(crate) fn ascending(
        &self,
        after: OperationIndex,
        is_selected: impl Fn(&QueueCohort<'_>) -> bool,
    ) -> impl Iterator<Item = (&str, Cow<'_, OpenQueue>)> {
        let active = self
            .active_cohorts()
            .filter(|it| it.oldest.reported_index() > after && is_selected(it));
        let active = active
            .map(|it| (it.subject, it.oldest))
            .sorted_by_key(|(_, queue)| queue.reported_index());
        let classes = self.dormant_cohorts().filter(|(_, cohort)| is_selected(cohort));
        let dormant = classes
            .map(|(class, _)| self.dormant.members_from(class, after.saturating_add(1)))
            .kmerge_by(|one, other| one.next < other.next);
        let dormant = dormant.map(|row| (row.subject(), Cow::Owned(row.to_open())));
        active.merge_by(dormant, |(_, one), (_, other)| {
            one.reported_index() <= other.reported_index()
        })
    }

    fn active_cohorts(&self) -> impl Iterator<Item = QueueCohort<'_>> {
        self.all().map(|(subject, queue)| QueueCohort {
            subject,
            oldest: Cow::Borrowed(queue),
            count: 1,
            depth: queue.depth.count,
        })
    }

    fn dormant_cohorts(&self) -> impl Iterator<Item = (DormantQueueClass, QueueCohort<'_>)> {
        self.dormant.classes().iter().filter_map(|(class, members)| {
            let oldest = self.dormant.members_from(*class, OperationIndex(0)).next()?;
            let cohort = QueueCohort {
                subject: oldest.subject(),
                oldest: Cow::Owned(oldest.to_open()),
                count: u32::try_from(members.count()).unwrap_or(u32::MAX),
                depth: members.depth,
            };
            Some((*class, cohort))
        })
    }
}
