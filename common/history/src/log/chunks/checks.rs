//! Finds files that have changed outside the replicator: by bit rot, or because an administrator has deleted or restored them.
//!
//! | check | reads | finds |
//! | --- | --- | --- |
//! | probe | the heads of a few chunks at each tick | a missing, foreign or outdated file, soon |
//! | scrub | all chunks, at the rate of [`DiskIoOp::Scan`] | any changed byte |
//! | recheck | one damaged chunk at each tick | a file that was put back |

use std::ops::Bound;
use std::time::Duration;

use bytes::Bytes;
use raftlog_chunk::{ChunkHeader, HEADER_BYTES_MAX};
use raftlog_replicate_log::{ChunkRange, OperationPosition};
use raftlog_storage::{DiskError, DiskIoOp, DiskOpOutcome};
use raftlog_time::UnixMicros;

use super::catalog::{StoredChunk, chunks_among};
use super::damaged::{ChunkFileError, check_head, check_whole, file_of};
use super::verification::ChunkVerificationProgress;
use super::{ChunkIoTask, ChunkStore, data_of};
use crate::log::durable_state::SealedHistoryState;

/// This many chunks are probed at a time, in turn.
const PROBES: usize = 16;

/// A check that waits for the disk. There is at most one of each kind, except for probes: a tick and a listing each start up to [`PROBES`].
#[derive(Debug, Clone, Copy)]
pub(super) enum PendingChunkIntegrityCheck {
    /// Scrubs and rechecks begin with a listing, because a file that was put back may have another length.
    Listing,
    Probe(ChunkRange),
    Scrub(StoredChunk),
    /// Reads the head of the next chunk, which says where this damaged one has to end.
    BeforeRecheck(ChunkRange),
    Recheck(ChunkRange, Option<OperationPosition>),
}

impl PendingChunkIntegrityCheck {
    fn is_probe(&self) -> bool {
        matches!(self, Self::Probe(_))
    }

    /// The chunk whose file is checked.
    pub(super) fn chunk(self) -> Option<ChunkRange> {
        match self {
            Self::Probe(chunk) | Self::Recheck(chunk, _) => Some(chunk),
            Self::Scrub(chunk) => Some(chunk.range),
            Self::Listing | Self::BeforeRecheck(_) => None,
        }
    }
}

impl ChunkStore {
    /// Begins the checks that are due.
    pub(in crate::log) fn tick(&mut self, now: UnixMicros, scrub_interval: Duration) {
        self.scrubs.tick(now, scrub_interval);
        self.probe();
        if self.scrubs.is_due() || !self.damaged.is_empty() {
            self.list();
        }
    }

    pub(in crate::log) fn request_scrub(&mut self) {
        self.scrubs.request();
        self.list();
    }

    /// Checks that the bytes begin with the head of this chunk's current file.
    pub(in crate::log) fn current_head(
        &self,
        chunk: ChunkRange,
        bytes: &[u8],
    ) -> Result<ChunkHeader, ChunkFileError> {
        let head = ChunkHeader::decode(bytes)?;
        check_head(&head, self.owner, chunk)?;
        self.manifest.check(&head)?;
        Ok(head)
    }

    /// Reads a whole chunk at a limited rate.
    pub(in crate::log) fn scan(&self, chunk: ChunkRange) -> DiskIoOp {
        DiskIoOp::Scan {
            file: file_of(chunk),
            offset: 0,
            length: self.length_of(chunk),
        }
    }

    pub(super) fn check_done(
        &mut self,
        check: PendingChunkIntegrityCheck,
        result: Result<DiskOpOutcome, DiskError>,
    ) {
        match check {
            PendingChunkIntegrityCheck::Listing => self.listed(result),
            PendingChunkIntegrityCheck::Probe(chunk) => {
                match data_of(result).and_then(|bytes| self.current_head(chunk, &bytes)) {
                    Ok(_) | Err(ChunkFileError::Unreadable(_)) => {}
                    Err(problem) => self.checked(chunk, Err(problem)),
                }
            }
            PendingChunkIntegrityCheck::Scrub(chunk) => {
                let head = self.verification.check(self.owner, chunk, data_of(result));
                // After damage, nothing vouches for the history of a chunk.
                if let Ok(head) = &head
                    && self.damaged.is_empty()
                {
                    self.carried_cutoffs.merge(&head.cutoffs);
                }
                self.checked(chunk.range, head.and_then(|head| self.manifest.check(&head)));
                self.continue_scrub();
            }
            PendingChunkIntegrityCheck::BeforeRecheck(chunk) => {
                let next = data_of(result)
                    .ok()
                    .and_then(|bytes| ChunkHeader::decode(&bytes).ok());
                let recheck = PendingChunkIntegrityCheck::Recheck(chunk, next.map(|next| next.before));
                self.start(ChunkIoTask::Check(recheck), self.scan(chunk));
            }
            PendingChunkIntegrityCheck::Recheck(chunk, end) => {
                let verdict = self.verify_whole(chunk, end, data_of(result));
                let is_sound = verdict.is_ok();
                self.checked(chunk, verdict);
                // Files are often put back together.
                if is_sound {
                    self.recheck_next();
                }
            }
        }
    }

    fn verify_whole(
        &self,
        chunk: ChunkRange,
        end: Option<OperationPosition>,
        bytes: Result<Bytes, ChunkFileError>,
    ) -> Result<(), ChunkFileError> {
        let head = check_whole(&bytes?, self.owner, chunk)?;
        let is_other_history = match end {
            Some(end) => end != head.last,
            None => self.damaged.get(&chunk) == Some(&ChunkFileError::DivergedHistory),
        };
        if is_other_history {
            return Err(ChunkFileError::DivergedHistory);
        }
        self.manifest.check(&head)
    }

    fn checks(&self) -> impl Iterator<Item = PendingChunkIntegrityCheck> {
        self.in_flight.values().filter_map(|task| match task {
            ChunkIoTask::Check(check) => Some(*check),
            _ => None,
        })
    }

    /// Whether a listing is in flight, or a probe that it may have started.
    pub(in crate::log) fn is_listing(&self) -> bool {
        self.checks().any(|check| {
            matches!(
                check,
                PendingChunkIntegrityCheck::Listing | PendingChunkIntegrityCheck::Probe(_)
            )
        })
    }

    fn probe(&mut self) {
        if self.checks().any(|check| check.is_probe()) {
            return;
        }
        let turn: Vec<_> = self.catalog.round_robin_after(self.probed).take(PROBES).collect();
        for chunk in turn {
            self.probed = chunk.last;
            if !self.damaged.contains_key(&chunk) {
                self.start(
                    ChunkIoTask::Check(PendingChunkIntegrityCheck::Probe(chunk)),
                    read_head(chunk),
                );
            }
        }
    }

    pub(in crate::log) fn list(&mut self) {
        if !self
            .checks()
            .any(|check| matches!(check, PendingChunkIntegrityCheck::Listing))
        {
            self.start(
                ChunkIoTask::Check(PendingChunkIntegrityCheck::Listing),
                DiskIoOp::List,
            );
        }
    }

    /// If the listing has failed, the checks go by the lengths that are known.
    fn listed(&mut self, result: Result<DiskOpOutcome, DiskError>) {
        if let Ok(DiskOpOutcome::Files(files)) = result {
            self.stray = None;
            for file in chunks_among(files) {
                self.note_file(file);
            }
        }
        if self.scrubs.is_due() {
            self.begin_scrub(SealedHistoryState::through(self.end));
        }
        self.recheck_next();
    }

    fn note_file(&mut self, file: StoredChunk) {
        let chunk = file.range;
        if self.catalog.contains(chunk) {
            self.catalog.resize(chunk, file.bytes);
            let differs = self
                .manifest
                .get(chunk)
                .is_some_and(|current| current.bytes != file.bytes);
            if differs
                && !self.damaged.contains_key(&chunk)
                && self.checks().filter(PendingChunkIntegrityCheck::is_probe).count() < 2 * PROBES
            {
                self.start(
                    ChunkIoTask::Check(PendingChunkIntegrityCheck::Probe(chunk)),
                    read_head(chunk),
                );
            }
            return;
        }
        let is_being_merged = self.replacement.as_ref().is_some_and(|(new, _)| *new == chunk);
        if is_being_merged || self.removals.contains(&chunk) {
            return;
        }
        // Only their files tell where missing chunks end.
        let replaced = self.catalog.covering(chunk);
        if replaced.is_empty()
            || replaced
                .iter()
                .any(|known| self.problem_of(*known) != Some(&ChunkFileError::Missing))
        {
            if self.catalog.find(chunk.first).is_some() {
                self.stray = Some(chunk);
            }
            return;
        }
        for known in &replaced {
            self.damaged.remove(known);
        }
        for part in self.catalog.insert_among_missing(file) {
            self.damaged.insert(part, ChunkFileError::Missing);
        }
    }

    pub(super) fn begin_scrub(&mut self, sealed: SealedHistoryState) {
        self.scrubs.begin();
        self.verification = ChunkVerificationProgress::new(sealed, &self.catalog);
        self.continue_scrub();
    }

    pub(super) fn continue_scrub(&mut self) {
        let is_resumed = self.verification.is_resumed;
        if let Some(chunk) = self.verification.next(&self.catalog) {
            return self.start(
                ChunkIoTask::Check(PendingChunkIntegrityCheck::Scrub(chunk)),
                self.scan(chunk.range),
            );
        }
        if is_resumed {
            self.verification =
                ChunkVerificationProgress::new(SealedHistoryState::through(self.end), &self.catalog);
            return self.continue_scrub();
        }
        self.scrubs.finish();
        if self.scrubs.is_due() {
            self.list();
        }
    }

    /// Rechecks the damaged chunks in turn, from the newest to the oldest, because each vouches for the end of its predecessor.
    fn recheck_next(&mut self) {
        let end = self.rechecked.map_or(Bound::Unbounded, Bound::Excluded);
        let older = self.damaged.range((Bound::Unbounded, end)).next_back();
        if let Some(chunk) = older.map(|(chunk, _)| *chunk).or(self.last_damaged()) {
            self.recheck(chunk);
        }
    }

    pub(super) fn recheck(&mut self, chunk: ChunkRange) {
        if self.checks().any(|check| {
            matches!(
                check,
                PendingChunkIntegrityCheck::BeforeRecheck(_) | PendingChunkIntegrityCheck::Recheck(..)
            )
        }) {
            return;
        }
        self.rechecked = Some(chunk);
        let end = match self.catalog.find(chunk.last + 1) {
            Some(next) if self.damaged.contains_key(&next.range) => None,
            Some(next) => {
                return self.start(
                    ChunkIoTask::Check(PendingChunkIntegrityCheck::BeforeRecheck(chunk)),
                    read_head(next.range),
                );
            }
            None => Some(self.end),
        };
        self.start(
            ChunkIoTask::Check(PendingChunkIntegrityCheck::Recheck(chunk, end)),
            self.scan(chunk),
        );
    }
}

fn read_head(chunk: ChunkRange) -> DiskIoOp {
    DiskIoOp::Read {
        file: file_of(chunk),
        offset: 0,
        length: HEADER_BYTES_MAX,
    }
}
