//! The part of sealing, erasure and expiry that takes CPU time. It is an effect, so that a runtime can do it on another thread.

use std::sync::Arc;

use bytes::Bytes;
use raftlog_chunk::{ChunkBuilder, ChunkCorruption, ChunkHeader};
use raftlog_model::ids::MemberId;
use raftlog_replicate_log::erasure::ErasureMask;
use raftlog_replicate_log::{ChunkRange, LogOperation, OperationPosition};
use raftlog_storage::DiskIoOp;

use super::chunks::{ChunkFileError, StoredChunk, file_of};
use super::erasure::inspection::{InspectedChunk, inspect};
use super::expiry::job::{ChunkExpiryJob, ChunkExpiryReport};

/// See [`ChunkCompressionJob::pause_per_work`].
const ERASURE_PAUSE_PER_WORK: u32 = 4;
/// Expiry has to keep up with sealing, which takes more than twice as long for a chunk.
const EXPIRY_PAUSE_PER_WORK: u32 = 1;

/// Work on a chunk.
#[derive(Debug)]
pub struct ChunkCompressionJob(pub(super) ChunkCompressionJobKind);

#[derive(Debug)]
pub(super) enum ChunkCompressionJobKind {
    /// Add as many of these operations as fit.
    Add(Box<ChunkBuilder>, Vec<LogOperation>),
    /// Complete the chunk for this owner.
    Finish(Box<ChunkBuilder>, MemberId),
    /// Apply erasures to the bytes of a stored chunk.
    Erase { bytes: Bytes, mask: Arc<ErasureMask> },
    /// See [`ChunkExpiryJob::run`].
    Expire {
        previous: Option<Bytes>,
        bytes: Bytes,
        job: ChunkExpiryJob,
    },
    /// See [`inspect`].
    Inspect {
        chunk: ChunkRange,
        owner: MemberId,
        bytes: Bytes,
        mask: Arc<ErasureMask>,
    },
}

/// The result of a [`ChunkCompressionJob`], for [`ReplicatorLog::compressed`](super::ReplicatorLog::compressed).
#[derive(Debug)]
pub struct ChunkCompressionResult(pub(super) Result<ChunkCompressionOutput, ChunkCorruption>);

#[derive(Debug)]
pub(super) enum ChunkCompressionOutput {
    Open(Box<ChunkBuilder>),
    Complete(UnwrittenChunk),
    Rewritten(Result<(Option<Bytes>, ChunkExpiryReport), ChunkFileError>),
    Inspected(ChunkRange, Result<InspectedChunk, ChunkFileError>),
}

/// A chunk that is not on disk yet.
#[derive(Debug, Clone)]
pub(super) struct UnwrittenChunk {
    range: ChunkRange,
    pub(super) last: OperationPosition,
    bytes: Bytes,
}

impl ChunkCompressionJob {
    /// Does the work, which takes some milliseconds.
    pub fn run(self) -> ChunkCompressionResult {
        ChunkCompressionResult(match self.0 {
            ChunkCompressionJobKind::Add(builder, operations) => add(builder, operations),
            ChunkCompressionJobKind::Finish(builder, owner) => {
                UnwrittenChunk::of(*builder, owner).map(ChunkCompressionOutput::Complete)
            }
            ChunkCompressionJobKind::Erase { bytes, mask } => {
                let rewritten =
                    raftlog_chunk::rewrite(&bytes, &mask).map(|file| (file, ChunkExpiryReport::default()));
                Ok(ChunkCompressionOutput::Rewritten(
                    rewritten.map_err(ChunkFileError::from),
                ))
            }
            ChunkCompressionJobKind::Expire { previous, bytes, job } => {
                let rewritten = job.run(previous.as_ref(), &bytes);
                Ok(ChunkCompressionOutput::Rewritten(
                    rewritten.map_err(ChunkFileError::from),
                ))
            }
            ChunkCompressionJobKind::Inspect {
                chunk,
                owner,
                bytes,
                mask,
            } => Ok(ChunkCompressionOutput::Inspected(
                chunk,
                inspect(chunk, owner, &bytes, &mask),
            )),
        })
    }

    /// While operations are committed, a pass pauses this many times as long as it has worked, which leaves the CPU to the writers. `None`
    /// if writers wait for this job.
    pub fn pause_per_work(&self) -> Option<u32> {
        match self.0 {
            ChunkCompressionJobKind::Add(..) | ChunkCompressionJobKind::Finish(..) => None,
            ChunkCompressionJobKind::Erase { .. } | ChunkCompressionJobKind::Inspect { .. } => {
                Some(ERASURE_PAUSE_PER_WORK)
            }
            ChunkCompressionJobKind::Expire { .. } => Some(EXPIRY_PAUSE_PER_WORK),
        }
    }
}

fn add(
    mut builder: Box<ChunkBuilder>,
    operations: Vec<LogOperation>,
) -> Result<ChunkCompressionOutput, ChunkCorruption> {
    for operation in operations {
        if builder.is_full() {
            break;
        }
        builder.push(operation)?;
    }
    Ok(ChunkCompressionOutput::Open(builder))
}

impl UnwrittenChunk {
    pub(super) fn of(builder: ChunkBuilder, owner: MemberId) -> Result<Self, ChunkCorruption> {
        let last = builder.last();
        let range = ChunkRange {
            first: builder.before().index + 1,
            last: last.index,
        };
        Ok(Self {
            range,
            last,
            bytes: builder.finish(owner.get())?,
        })
    }

    /// The file needs no temporary name: it counts only once the state names it, and a start removes it otherwise.
    pub(super) fn store(&self) -> DiskIoOp {
        DiskIoOp::Create {
            file: file_of(self.range),
            head: self.bytes.clone(),
            length: self.bytes.len() as u64,
        }
    }

    pub(super) fn has_short_blocks(&self) -> bool {
        ChunkHeader::decode(&self.bytes).is_ok_and(|head| head.has_short_blocks())
    }

    pub(super) fn stored(&self) -> StoredChunk {
        StoredChunk {
            range: self.range,
            bytes: self.bytes.len() as u64,
        }
    }
}
