//! A cap must not drop the setting of a pending schedule. A cap drops only chunks, so a log with a cap seals nothing from the oldest such
//! setting on. Thus these settings are in the segments, and a start finds them there.
//!
//! A cluster takes no schedule while it knows of a cap. So there are only those that were set while this member was down.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use raftlog_model::ids::OperationIndex;
use raftlog_replicate_log::LogOperation;
use raftlog_replicate_log::erasure::ErasureMask;
use raftlog_replicate_log::schedule::ScheduleKey;

/// The pending schedules among the operations that it was given.
#[derive(Debug, Default)]
pub(super) struct PendingScheduleSettings {
    by_subject: BTreeMap<Box<str>, ScheduleKey>,
    /// The indexes in `by_subject`.
    indexes: BTreeSet<OperationIndex>,
}

impl PendingScheduleSettings {
    /// Takes the next operation of the log.
    #[inline]
    pub(super) fn note(&mut self, operation: &LogOperation) {
        if !is_of_schedule(operation) {
            return;
        }
        if let Some(replaced) = self.by_subject.remove(operation.subject()) {
            self.indexes.remove(&replaced.index);
        }
        if let Some(setting) = ScheduleKey::of(operation) {
            self.by_subject.insert(operation.subject().into(), setting);
            self.indexes.insert(setting.index);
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

/// Whether the operation sets or cancels a schedule, or marks it as fired.
#[inline]
pub(super) fn is_of_schedule(operation: &LogOperation) -> bool {
    operation
        .attributes
        .as_ref()
        .is_some_and(|it| it.envelope.is_schedule())
}
