//! Writes the queued appends in batches, one batch at a time.

use super::api::{DiskOpId, WalAppendTicket, WalEvent};
use super::compaction::FsyncedBatchPosition;
use super::format::{self, WalBatchChainId, WalSegmentId, encoded_bytes, payload_capacity};
use super::queue::{EncodedWalItem, WalItemChange};
use super::sparse_index::WalBatchPosition;
use super::{DiskSpaceState, Wal, WalDiskOpPurpose};
use crate::disk::{DataFileName, DiskIoOp};
use crate::record::WalRecord;

/// The state of a batch that is written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum WalBatchWriteState {
    /// It can be passed to the disk.
    Ready,
    /// It was passed to the disk.
    InFlight,
    /// The disk had no space for it, although the space was preallocated. It is written again at the next retry.
    WaitingForSpace,
}

/// The batch that is written.
#[derive(Debug)]
pub(super) struct WalBatchWrite {
    pub(super) op: DiskIoOp,
    pub(super) progress: WalBatchWriteState,
    /// The disk had no space for it before.
    pub(super) waited_for_space: bool,
    /// Its position in the log.
    pub(super) at: WalBatchPosition,
    /// All appends up to this one are complete with this batch.
    pub(super) done: Option<WalAppendTicket>,
    /// The number of its last record, as the queue counts them.
    pub(super) through: u64,
}

impl<R: WalRecord> Wal<R> {
    pub(super) fn next_write(&mut self) -> Option<(DiskOpId, DiskIoOp)> {
        if self.writing.is_none() {
            self.writing = self.build_batch();
        }
        let may_retry = self.disk_space != DiskSpaceState::Full;
        let write = self.writing.as_mut().filter(|write| match write.progress {
            WalBatchWriteState::Ready => true,
            WalBatchWriteState::InFlight => false,
            WalBatchWriteState::WaitingForSpace => may_retry,
        })?;
        write.progress = WalBatchWriteState::InFlight;
        let op = write.op.clone();
        Some(self.start_op(WalDiskOpPurpose::Write, op))
    }

    /// Builds a batch of the queued appends that fit into it.
    fn build_batch(&mut self) -> Option<WalBatchWrite> {
        if self.compaction.blocks_appends() {
            return None;
        }
        let slot = self.allocator.slot(self.next_batch_bytes()?)?;
        let capacity = payload_capacity(slot.bytes).expect("a slot has space for a sector");
        let content = self.queue.take(capacity, self.sizes.batch);
        self.note_segment(slot.segment);
        let segment_id = WalSegmentId {
            owner: self.owner,
            sequence: slot.segment,
        };
        self.compaction.summaries.batch(slot.segment, self.link);
        let encoded = format::encode_batch(
            segment_id,
            self.link,
            self.allocator.fsynced(slot.segment),
            &content.payload,
        );
        let previous = std::mem::replace(&mut self.link, encoded.link);
        self.allocator.take(slot, encoded.bytes.len() as u64);
        let at = WalBatchPosition {
            segment: slot.segment,
            offset: slot.offset,
            sequence: encoded.link.sequence,
        };
        self.index_batch(at, previous, encoded.bytes.len(), &content.items);
        let records = content
            .items
            .iter()
            .filter(|item| matches!(item.change, WalItemChange::Record { .. }));
        let in_records: usize = records.map(|item| item.bytes).sum();
        self.overhead_bytes += (encoded.bytes.len() - in_records) as u64;
        let map = self.maps.writing_to(at.segment);
        map.add(
            at.offset,
            encoded.link.crc,
            &encoded.bytes,
            content.record_spans(),
        );
        let file = DataFileName::segment(slot.segment);
        Some(WalBatchWrite {
            op: DiskIoOp::Write {
                file,
                offset: slot.offset,
                data: vec![encoded.bytes],
            },
            progress: WalBatchWriteState::Ready,
            waited_for_space: false,
            at,
            done: content.done,
            through: content.through,
        })
    }

    fn index_batch(
        &mut self,
        at: WalBatchPosition,
        previous: WalBatchChainId,
        bytes: usize,
        items: &[EncodedWalItem],
    ) {
        if let Some(checkpoints) = &mut self.checkpoints {
            checkpoints.batch(at, bytes, previous, &self.compaction.summaries);
        }
        self.sparse_index.batch(bytes);
        for item in items {
            match item.change {
                WalItemChange::State(ref state) => self.compaction.summaries.state(state),
                WalItemChange::Truncate(from) => {
                    self.sparse_index.truncate(from);
                    self.last_batched = from.saturating_sub(1);
                }
                WalItemChange::Record { first, index } => {
                    self.sparse_index.record(first, at);
                    self.compaction.summaries.record(index);
                    self.last_batched = index;
                }
            }
        }
    }

    /// The minimum size of the next batch; `None` if nothing is queued.
    pub(super) fn next_batch_bytes(&self) -> Option<u64> {
        Some(encoded_bytes(self.queue.first_bytes(self.sizes.batch)?) as u64)
    }

    pub(super) fn batch_written(&mut self) -> Vec<WalEvent<R>> {
        let write = self.writing.take().expect("a batch was in write");
        self.queue.persisted(write.through);
        self.fsynced = FsyncedBatchPosition {
            segment: write.at.segment,
            sequence: write.at.sequence,
        };
        let mut events: Vec<_> = write.done.map(WalEvent::Persisted).into_iter().collect();
        // A write to preallocated space does not prove that there is more space, unless this batch had to wait for
        // space.
        if write.waited_for_space {
            events.extend(self.disk_has_space());
        }
        events
    }
}
