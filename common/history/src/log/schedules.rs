//! A cap must not drop the setting of a pending schedule. A cap drops only chunks, so a log with a cap seals nothing from the oldest such
//! setting on. Thus these settings are in the segments, and a start finds them there.
//!
//! A cluster takes no schedule while it knows of a cap. So there are only those that were set while this member was down.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use raftlog_model::attributes::Tags;
use raftlog_model::ids::OperationIndex;
use raftlog_replicate_log::LogOperation;
use raftlog_replicate_log::erasure::ErasureMask;
use raftlog_replicate_log::schedule::ScheduleKey;

#[derive(Debug)]
struct PendingSetting {
    key: ScheduleKey,
    /// The bytes of its [`Tags`].
    tags: Box<[u8]>,
}

/// The pending schedules among the operations that it was given.
#[derive(Debug, Default)]
pub(super) struct PendingScheduleSettings {
    by_subject: BTreeMap<Box<str>, PendingSetting>,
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
            self.indexes.remove(&replaced.key.index);
        }
        if let Some(key) = ScheduleKey::of(operation) {
            let tags = operation.tags().as_bytes().into();
            self.by_subject
                .insert(operation.subject().into(), PendingSetting { key, tags });
            self.indexes.insert(key.index);
        }
    }

    /// An erased setting never fires. The time of its key is the later of the two that an erasure compares.
    pub(super) fn forget_erased(&mut self, mask: &ErasureMask) {
        let erased = self
            .by_subject
            .extract_if(.., |subject, PendingSetting { key, tags }| {
                mask.selects_operation(
                    key.index,
                    subject,
                    Tags::from_stored(tags),
                    key.time,
                    &Bytes::new(),
                )
            });
        for (_, setting) in erased {
            self.indexes.remove(&setting.key.index);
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
