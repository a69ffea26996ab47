//! Writes the queued appends in batches, one batch at a time.

use super::api::{OpId, Ticket, WalEvent};
use super::compaction::Synced;
use super::format::{self, Link, SegmentId, encoded_bytes, payload_capacity};
use super::queue::{Change, Encoded};
use super::sparse_index::Position;
use super::{DiskSpace, Purpose, Wal};
use crate::disk::{FileName, Op};
use crate::record::Record;

/// The state of a batch that is written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum WriteState {
    /// It can be passed to the disk.
    Ready,
    /// It was passed to the disk.
    InFlight,
    /// The disk had no space for it, although the space was preallocated. It is written again at the next retry.
    Held,
}

/// The batch that is written.
#[derive(Debug)]
pub(super) struct BatchWrite {
    pub(super) op: Op,
    pub(super) progress: WriteState,
    /// The disk had no space for it before.
    pub(super) was_held: bool,
    /// Its position in the log.
    pub(super) at: Position,
    /// All appends up to this one are complete with this batch.
    pub(super) done: Option<Ticket>,
    /// The number of its last record, as the queue counts them.
    pub(super) through: u64,
}

impl<R: Record> Wal<R> {
    pub(super) fn next_write(&mut self) -> Option<(OpId, Op)> {
        if self.writing.is_none() {
            self.writing = self.build_batch();
        }
        let may_retry = self.disk_space != DiskSpace::Full;
        let write = self.writing.as_mut().filter(|write| match write.progress {
            WriteState::Ready => true,
            WriteState::InFlight => false,
            WriteState::Held => may_retry,
        })?;
        write.progress = WriteState::InFlight;
        let op = write.op.clone();
        Some(self.start_op(Purpose::Write, op))
    }

    /// Builds a batch of the queued appends that fit into it.
    fn build_batch(&mut self) -> Option<BatchWrite> {
        if self.compaction.blocks_appends() {
            return None;
        }
        let slot = self.allocator.slot(self.next_batch_bytes()?)?;
        let capacity = payload_capacity(slot.bytes).expect("a slot has space for a sector");
        let content = self.queue.take(capacity, self.sizes.batch);
        self.note_segment(slot.segment);
        let segment_id = SegmentId {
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
        let at = Position {
            segment: slot.segment,
            offset: slot.offset,
            sequence: encoded.link.sequence,
        };
        self.index_batch(at, previous, encoded.bytes.len(), &content.items);
        let records = content
            .items
            .iter()
            .filter(|item| matches!(item.change, Change::Record(_)));
        let in_records: usize = records.map(|item| item.bytes).sum();
        self.bytes_besides += (encoded.bytes.len() - in_records) as u64;
        let map = self.maps.writing_to(at.segment);
        map.add(
            at.offset,
            encoded.link.crc,
            &encoded.bytes,
            content.record_spans(),
        );
        let file = FileName::segment(slot.segment);
        Some(BatchWrite {
            op: Op::Write {
                file,
                offset: slot.offset,
                data: vec![encoded.bytes],
            },
            progress: WriteState::Ready,
            was_held: false,
            at,
            done: content.done,
            through: content.through,
        })
    }

    fn index_batch(&mut self, at: Position, previous: Link, bytes: usize, items: &[Encoded]) {
        if let Some(checkpoints) = &mut self.checkpoints {
            checkpoints.batch(at, bytes, previous, &self.compaction.summaries);
        }
        self.sparse_index.batch(bytes);
        for item in items {
            match item.change {
                Change::State(ref state) => self.compaction.summaries.state(state),
                Change::Truncate(from) => {
                    self.sparse_index.truncate(from);
                    self.last_batched = from.saturating_sub(1);
                }
                Change::Record(index) => {
                    self.sparse_index.record(index, at);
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
        self.fsynced = Synced {
            segment: write.at.segment,
            sequence: write.at.sequence,
        };
        let mut events: Vec<_> = write.done.map(WalEvent::Persisted).into_iter().collect();
        // A write to preallocated space does not prove that there is more space, unless this batch had to wait for
        // space.
        if write.was_held {
            events.extend(self.disk_has_space());
        }
        events
    }
}
