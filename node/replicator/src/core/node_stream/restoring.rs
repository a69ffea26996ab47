//! Restores a snapshot that the node sends because its log begins after the operations that this replicator
//! needs.
//!
//! The previous state remains valid until the whole snapshot is on disk. A single write makes it durable: it
//! truncates the uncommitted operations and records that the log begins at the snapshot's place, and that
//! everything up to there is executed. Only then does the log drop its segments. If a crash prevents that,
//! the next start repeats it.
//!
//! If the executor has its own state, it receives the snapshot's state in chunks, and the write waits until
//! the executor has stored all of it. After a crash in between, the executor is ahead of this replicator, and
//! reports that when it connects. An executor that has lost its state gets a snapshot even if the log here
//! goes further: then the log stays, and execution goes back.

use std::sync::Arc;

use bytes::{Buf as _, Bytes};
use raftlog_storage::{Append, Ticket};
use replicate_log::OperationPosition;

use crate::core::effect::{Effect, Notice, Refusal};
use crate::core::event::StreamId;
use crate::core::execution::attachment::Attachment;
use crate::core::execution::executor_state::STATE_HEADER_BYTES;
use crate::core::log::durable_state::DurableState;
use crate::core::log::tail::LogTail;
use crate::core::node_stream::incoming::{IncomingSnapshot, Target};
use crate::core::replicator::{Phase, Replicator};

/// Maximum size of chunks that the executor has not confirmed, in bytes.
const UNTAKEN_BYTES_MAX: usize = 2 << 20;

/// A snapshot that is being written to disk.
#[derive(Debug)]
pub(in crate::core) struct Installing {
    stream: StreamId,
    place: OperationPosition,
    ticket: Ticket,
}

impl Replicator {
    fn incoming(&self) -> Option<&IncomingSnapshot> {
        self.stream.as_ref()?.incoming.as_ref()
    }

    fn incoming_mut(&mut self) -> Option<&mut IncomingSnapshot> {
        self.stream.as_mut()?.incoming.as_mut()
    }

    /// Whether a snapshot is being passed to the executor, or is complete and about to replace the log. Until
    /// that has happened, nothing else is executed or written.
    pub(in crate::core) fn is_restoring(&self) -> bool {
        let is_taken = |incoming: &IncomingSnapshot| {
            incoming.complete || matches!(incoming.state, Target::Executor { .. })
        };
        self.installing.is_some() || self.incoming().is_some_and(is_taken)
    }

    /// Whether the next chunk of a snapshot could be passed on now.
    pub(in crate::core) fn takes_restore(&self) -> bool {
        let Some(incoming) = self.incoming() else {
            return true;
        };
        match incoming.state {
            _ if incoming.complete => false,
            Target::Undecided => !matches!(self.attachment, Attachment::Away | Attachment::Unchecked(_)),
            Target::Executor { untaken, .. } => untaken < UNTAKEN_BYTES_MAX,
            Target::Header(_) | Target::Skipped => true,
        }
    }

    pub(in crate::core) fn restore_chunk(&mut self, id: StreamId, offset: u64, data: Bytes) {
        let Some(stream) = self.stream.as_mut().filter(|stream| stream.id == id) else {
            return;
        };
        let node = stream.node;
        let taken = match &mut stream.incoming {
            Some(incoming) => incoming.count(offset, data.len()),
            None => Err("it sent a chunk of a snapshot that it did not announce".to_owned()),
        };
        if let Err(what) = taken.and_then(|()| self.pass_on(data)) {
            self.refuse_stream(Refusal::Protocol { node, what });
        }
    }

    fn pass_on(&mut self, mut data: Bytes) -> Result<(), String> {
        let executor = self.config.executor;
        if self.incoming().is_some_and(|it| it.state == Target::Undecided) {
            let checked = executor.check_header(&data);
            if let (Err(why), Some(incoming)) = (checked, self.incoming()) {
                return Err(incoming.problem(&why));
            }
            data.advance(STATE_HEADER_BYTES);
            self.decide_target();
        }
        let Some(incoming) = self.incoming_mut() else {
            return Ok(());
        };
        match &mut incoming.state {
            Target::Header(header) => {
                header.extend_from_slice(&data);
                if incoming.is_whole() {
                    let Target::Header(header) = &incoming.state else {
                        return Ok(());
                    };
                    executor
                        .check_empty_state(header)
                        .map_err(|why| incoming.problem(&why))?;
                    incoming.complete = true;
                }
            }
            Target::Executor { untaken, .. } => {
                *untaken += data.len();
                if !data.is_empty() {
                    self.effects.push(Effect::RestoreChunk(data));
                }
            }
            Target::Undecided | Target::Skipped => incoming.complete = incoming.is_whole(),
        }
        Ok(())
    }

    /// An executor that already has all operations in the snapshot keeps its state.
    fn decide_target(&mut self) {
        let applied = match self.attachment {
            Attachment::Adopting(applied) => Some(applied),
            Attachment::Agreed => Some(self.execution.executed().index),
            Attachment::Away | Attachment::Unchecked(_) | Attachment::NeedsState(_) => None,
        };
        let (restore, cluster) = (self.next_restore, self.cluster);
        let Some(incoming) = self.incoming_mut() else {
            return;
        };
        if applied.is_some_and(|applied| applied >= incoming.place.index) {
            incoming.state = Target::Skipped;
            return;
        }
        incoming.state = Target::Executor { restore, untaken: 0 };
        let begin = Effect::RestoreBegin {
            restore,
            place: incoming.place,
            cluster,
            bytes: incoming.state_bytes(),
        };
        self.next_restore += 1;
        self.effects.push(begin);
        // The operations that the executor was given no longer matter.
        self.executor_detached();
    }

    /// The executor has confirmed a part of the state.
    pub(in crate::core) fn restore_taken(&mut self, id: u64, bytes: usize) {
        if let Some(Target::Executor { restore, untaken }) = self.incoming_mut().map(|it| &mut it.state)
            && *restore == id
        {
            *untaken = untaken.saturating_sub(bytes);
        }
    }

    /// The executor has stored the whole state, or the restore failed.
    pub(in crate::core) fn restored(&mut self, id: u64, result: Result<(), String>) {
        let Some(incoming) = self.incoming_mut() else {
            return;
        };
        if !matches!(incoming.state, Target::Executor { restore, .. } if restore == id) {
            return;
        }
        match result {
            Ok(()) if incoming.is_whole() => incoming.complete = true,
            Ok(()) => {
                self.end_restore("it reported success before it had received the whole snapshot".to_owned());
            }
            Err(why) => self.end_restore(why),
        }
    }

    pub(in crate::core) fn end_restore(&mut self, why: String) {
        if let Some(stream) = self.take_stream() {
            let refusal = Refusal::NotRestored { why };
            self.notice(Notice::Refused(refusal.clone()));
            self.effects.push(Effect::Close(stream.id, refusal));
        }
    }

    /// Tells the executor that a restore is aborted.
    pub(in crate::core) fn abort_restore(&mut self, incoming: Option<&IncomingSnapshot>) {
        if let Some(IncomingSnapshot {
            state: Target::Executor { restore, .. },
            complete: false,
            ..
        }) = incoming
        {
            self.effects.push(Effect::RestoreAbort(*restore));
        }
    }

    /// Whether a complete snapshot waits until the executor has finished its operations.
    pub(in crate::core) fn snapshot_waits_for_executor(&self) -> bool {
        self.incoming().is_some_and(|incoming| incoming.complete) && !self.execution.is_quiet()
    }

    /// Writes a complete snapshot to disk, once the executor has finished its operations.
    pub(in crate::core) fn install_when_quiet(&mut self) {
        let ready = self.phase == Phase::Running && self.installing.is_none() && self.execution.is_quiet();
        let Some(stream) = self.stream.as_mut().filter(|_| ready) else {
            return;
        };
        let Some(incoming) = stream.incoming.take_if(|incoming| incoming.complete) else {
            return;
        };
        if incoming.place.index <= self.commit.index {
            return self.restored_within_log(&incoming);
        }
        let (stream, place) = (stream.id, incoming.place);
        self.cut(self.commit.index + 1);
        let state = DurableState {
            base: place,
            commit: place,
            executed: place,
            ages: Arc::default(),
            mark: self.mark().map(|_| place),
            ..self.durable_state()
        };
        // A single write is either complete after a crash, or missing.
        let ticket = self.wal.append(Append {
            truncate_from: self.writing.take_truncation(),
            records: Vec::new(),
            state: Some(state.encode()),
        });
        self.installing = Some(Installing {
            stream,
            place,
            ticket,
        });
    }

    /// The executor has the state that it lacked. The log goes further than the snapshot, and stays.
    fn restored_within_log(&mut self, incoming: &IncomingSnapshot) {
        if let Target::Executor { .. } = incoming.state {
            self.execution.continue_after(incoming.place);
            self.notice(Notice::Restored {
                node: self.config.node,
                index: incoming.place.index,
            });
        }
        let position = self.position();
        if let Some(stream) = &mut self.stream {
            stream.agreed = None;
            self.effects.push(Effect::Position(stream.id, position));
        }
    }

    /// The log has written everything up to `ticket`, which may include the snapshot.
    pub(in crate::core) fn installed(&mut self, ticket: Ticket) {
        let Some(Installing { stream, place, .. }) = self.installing.take_if(|it| it.ticket <= ticket) else {
            return;
        };
        self.compaction.ages.begin_anew();
        let state = DurableState {
            base: place,
            commit: place,
            executed: place,
            mark: self.mark().map(|_| place),
            ..self.durable_state()
        };
        self.tail = LogTail::at(place);
        (self.commit, self.base) = (place, place);
        self.execution.continue_after(place);
        self.leadership.restored(place);
        self.writing.restored(state);
        self.wal.compact(place.index);
        self.notice(Notice::Restored {
            node: self.config.node,
            index: place.index,
        });
        self.report_commit();
        self.answer_read_indexes();
        let position = self.position();
        match &mut self.stream {
            Some(open) if open.id == stream => open.agreed = Some(place.index),
            // This stream was opened meanwhile, and has not received a position.
            Some(open) => self.effects.push(Effect::Position(open.id, position)),
            None => {}
        }
    }
}
