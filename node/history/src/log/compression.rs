//! The part of sealing that takes CPU time. It is an effect, so that a runtime can do it on another thread.

use bytes::Bytes;
use raftlog_chunk::{ChunkBuilder, Damage};
use raftlog_raft::ids::MemberId;
use raftlog_storage::Op;
use replicate_log::{ChunkRange, Operation, OperationPosition};

use super::chunks::{StoredChunk, file_of};

/// Work on the next chunk.
#[derive(Debug)]
pub struct Compression {
    pub(super) builder: Box<ChunkBuilder>,
    pub(super) work: Work,
}

#[derive(Debug)]
pub(super) enum Work {
    /// Add as many of these operations as fit.
    Add(Vec<Operation>),
    /// Complete the chunk for this owner.
    Finish(MemberId),
}

/// The result of a [`Compression`], for [`Log::compressed`](super::Log::compressed).
#[derive(Debug)]
pub struct Compressed(pub(super) Result<Built, Damage>);

#[derive(Debug)]
pub(super) enum Built {
    Open(Box<ChunkBuilder>),
    Complete(NewChunk),
}

/// A chunk that is not on disk yet.
#[derive(Debug, Clone)]
pub(super) struct NewChunk {
    range: ChunkRange,
    pub(super) last: OperationPosition,
    bytes: Bytes,
}

impl Compression {
    /// Does the work, which takes some milliseconds.
    pub fn run(self) -> Compressed {
        Compressed(match self.work {
            Work::Add(operations) => add(self.builder, operations),
            Work::Finish(owner) => NewChunk::of(*self.builder, owner).map(Built::Complete),
        })
    }
}

fn add(mut builder: Box<ChunkBuilder>, operations: Vec<Operation>) -> Result<Built, Damage> {
    for operation in operations {
        if builder.is_full() {
            break;
        }
        builder.push(operation)?;
    }
    Ok(Built::Open(builder))
}

impl NewChunk {
    pub(super) fn of(builder: ChunkBuilder, owner: MemberId) -> Result<Self, Damage> {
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
    pub(super) fn store(&self) -> Op {
        Op::Create {
            file: file_of(self.range),
            head: self.bytes.clone(),
            length: self.bytes.len() as u64,
        }
    }

    pub(super) fn stored(&self) -> StoredChunk {
        StoredChunk {
            range: self.range,
            bytes: self.bytes.len() as u64,
        }
    }
}
