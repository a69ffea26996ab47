//! A cap must not drop the setting of a pending schedule. A cap drops only chunks, so a log with a cap seals nothing from the oldest such
//! setting on. Thus these settings are in the segments, and a start finds them there.
//!
//! A cluster takes no schedule while it knows of a cap. So there are only those that were set while this member was down.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use raftlog_model::ids::OperationIndex;
use raftlog_replicate_log::LogOperation;
use raftlog_replicate_log::erasure::ErasureMask;
use raftlog_replicate_log::schedule::ScheduleKey;

/// An operation of a schedule.
#[derive(Debug)]
struct UncommittedScheduleChange {
    index: OperationIndex,
    subject: Box<str>,
    /// `None` for a marker or a tombstone.
    setting: Option<ScheduleKey>,
}

/// The pending schedules among the operations that it was given.
#[derive(Debug, Default)]
pub(super) struct PendingScheduleSettings {
    uncommitted: VecDeque<UncommittedScheduleChange>,
    by_subject: BTreeMap<Box<str>, ScheduleKey>,
    /// The indexes in `by_subject`.
    indexes: BTreeSet<OperationIndex>,
}

impl PendingScheduleSettings {
    /// Takes the next operation of the log.
    #[inline]
    pub(super) fn note(&mut self, operation: &LogOperation) {
        if operation
            .attributes
            .as_ref()
            .is_some_and(|it| it.envelope.is_schedule())
        {
            self.uncommitted.push_back(UncommittedScheduleChange {
                index: operation.index,
                subject: operation.subject().into(),
                setting: ScheduleKey::of(operation),
            });
        }
    }

    pub(super) fn truncate(&mut self, from: OperationIndex) {
        while self.uncommitted.pop_back_if(|last| last.index >= from).is_some() {}
    }

    pub(super) fn commit(&mut self, commit: OperationIndex) {
        while let Some(change) = self.uncommitted.pop_front_if(|next| next.index <= commit) {
            if let Some(replaced) = self.by_subject.remove(&change.subject) {
                self.indexes.remove(&replaced.index);
            }
            if let Some(setting) = change.setting {
                self.by_subject.insert(change.subject, setting);
                self.indexes.insert(setting.index);
            }
        }
    }

    /// An erased setting never fires. The time of its key is the later of the two that an erasure compares.
    pub(super) fn forget_erased(&mut self, mask: &ErasureMask) {
        let erased = self.by_subject.extract_if(.., |subject, setting| {
            mask.selects_operation(setting.index, subject, setting.time, &Bytes::new())
        });
        for (_, setting) in erased {
            self.indexes.remove(&setting.index);
        }
    }

    /// The oldest pending setting after this index.
    pub(super) fn first_after(&self, index: OperationIndex) -> Option<OperationIndex> {
        self.indexes.range(index + 1..).next().copied()
    }
}
