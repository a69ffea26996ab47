//! After a recovery, a replicator may have committed operations that the new cluster lacks. It continues in a new directory with the
//! operations that both clusters share, because its node may have no copy of them.
//!
//! The old directory never changes, and the new one counts only once it has an identity file. So a crash costs nothing but time.
//!
//! All erasures that the old directory has committed are applied to the new one, also those after the fork. So are its cutoffs,
//! up to the fork.

use raftlog_chunk::{ChunkBuilder, ChunkLayout};
use raftlog_model::ids::{ClusterId, OperationIndex};
use raftlog_replicate_log::erasure::ErasureSelection;
use raftlog_replicate_log::{ChunkRange, LogOperation, OperationPosition};
use raftlog_storage::identity::DataDirectoryIdentity;
use raftlog_storage::{DataFileName, DiskBackend, DiskIoOp, DiskOpOutcome};

use super::{HistoryDirectoryWriter, OfflineReplicatorLog, OfflineReplicatorLogError};
use crate::log::chain::TimedPosition;
use crate::log::chunks::file_of;
use crate::log::durable_state::{ReplicatorDurableState, SealedHistoryState};

/// The point at which a recovered cluster leaves the history of a replicator.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HistoryForkPoint {
    /// The recovered cluster.
    pub cluster: ClusterId,
    /// The last operation to keep.
    pub index: OperationIndex,
    /// The running hash that the recovered cluster has there.
    pub running_hash: u64,
    /// The position before the log of the recovered node. A hole around the fork has no hashes there, so the history ends here instead, or
    /// before the hole. `None` if it is unknown or not needed.
    pub node_log_start: Option<OperationPosition>,
}

/// Whether the shared operations still count as executed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RecoveryReexecutionPolicy {
    /// The executor continues after those that it has executed.
    Kept,
    /// The executor begins anew, because its state or its parked operations may include lost operations.
    Repeated,
}

/// The result of [`keep_shared`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TruncateAtForkOutcome {
    /// The new directory has the history up to this operation.
    Through(OperationIndex),
    /// The history begins after the fork, or has another hash there.
    Nothing,
    /// The new directory was already complete.
    AlreadyComplete,
}

/// Fills `new` with the operations of `old` up to the fork. `new` is empty, or as an interrupted call has left it. `link` gives a file of
/// `old` the same name in `new`, so that it takes no further space. If it returns false, the file is copied.
///
/// Damaged chunks before the fork stay damaged. Damage in the chunk with the fork ends the new history early.
pub fn keep_shared(
    old: &mut dyn DiskBackend,
    new: &mut dyn DiskBackend,
    fork: HistoryForkPoint,
    executions: RecoveryReexecutionPolicy,
    link: &mut dyn FnMut(DataFileName) -> bool,
) -> Result<TruncateAtForkOutcome, OfflineReplicatorLogError> {
    if DataDirectoryIdentity::load(new)?.is_some() {
        return Ok(TruncateAtForkOutcome::AlreadyComplete);
    }
    let Some(mut old) = OfflineReplicatorLog::open(old)?.filter(|old| old.base() < fork.index) else {
        return Ok(TruncateAtForkOutcome::Nothing);
    };
    let cluster = match old.position(fork.index)? {
        Some(found) if found.position.running_hash == fork.running_hash => fork.cluster,
        Some(_) => return Ok(TruncateAtForkOutcome::Nothing),
        // The new history ends before the fork. The node compares it with its own log, as for any replicator of the old cluster.
        None => old.cluster,
    };
    remove_chunks(new)?;
    let mut writer = take_whole_chunks(&mut old, new, fork.index, link)?;
    writer.carry_cutoffs(old.log.expiry().cutoffs());
    take_operations(&mut old, new, &mut writer, fork)?;
    let state = continued(&old.state, writer.state(cluster), executions);
    writer.finish_with(new, old.node, &state)?;
    Ok(TruncateAtForkOutcome::Through(state.commit.index))
}

/// Continues the new history up to the fork, or as far as it can.
fn take_operations(
    old: &mut OfflineReplicatorLog<'_>,
    new: &mut dyn DiskBackend,
    writer: &mut HistoryDirectoryWriter,
    fork: HistoryForkPoint,
) -> Result<(), OfflineReplicatorLogError> {
    loop {
        let mut operations = old.read_intact(writer.last().index + 1, fork.index)?;
        if operations.is_empty() {
            return Ok(());
        }
        let around_fork = operations.pop_if(|hole| hole.index > fork.index);
        for operation in operations {
            writer.push(new, operation)?;
        }
        if let Some(first) = around_fork.as_ref().map(LogOperation::first_index) {
            // The old cluster has committed everything before the node's log, so the lineage vouches for that position.
            let end = fork
                .node_log_start
                .filter(|end| (first..=fork.index).contains(&end.index));
            let shortened = end.map(|end| LogOperation::hole(first, end, writer.last_time));
            return shortened.map_or(Ok(()), |hole| writer.push(new, hole));
        }
    }
}

/// Removes the chunks of an interrupted call. Writing over a link would change the old directory.
fn remove_chunks(disk: &mut dyn DiskBackend) -> Result<(), OfflineReplicatorLogError> {
    let DiskOpOutcome::Files(files) = disk.execute(&DiskIoOp::List)? else {
        unreachable!("a listing returns files");
    };
    for (first, last) in files
        .iter()
        .filter_map(|file| DataFileName::parse_chunk(&file.name))
    {
        let file = DataFileName::chunk(first, last);
        disk.execute(&DiskIoOp::Remove { file })?;
    }
    Ok(())
}

/// Returns a writer that continues after the chunks which end at or before `through`.
fn take_whole_chunks(
    old: &mut OfflineReplicatorLog<'_>,
    new: &mut dyn DiskBackend,
    through: OperationIndex,
    link: &mut dyn FnMut(DataFileName) -> bool,
) -> Result<HistoryDirectoryWriter, OfflineReplicatorLogError> {
    let mut chunks: Vec<_> = old.log.chunks().collect();
    chunks.retain(|chunk| chunk.range.last <= through);
    let mut end = TimedPosition::from(old.state.base);
    while let Some(last) = chunks.last() {
        if let Some(position) = old.position(last.range.last)? {
            end = position;
            break;
        }
        chunks.pop();
    }
    for chunk in chunks.iter().filter(|chunk| chunk.bytes > 0) {
        take_chunk(old, new, chunk.range, link)?;
    }
    Ok(HistoryDirectoryWriter {
        builder: ChunkBuilder::after(end.position, ChunkLayout::LongBlocks),
        last_time: end.time,
        last_erasure: last_erasure(old, end.position.index)?,
        ..HistoryDirectoryWriter::new(old.log.owner(), old.state.base)
    })
}

fn take_chunk(
    old: &mut OfflineReplicatorLog<'_>,
    new: &mut dyn DiskBackend,
    chunk: ChunkRange,
    link: &mut dyn FnMut(DataFileName) -> bool,
) -> Result<(), OfflineReplicatorLogError> {
    let file = file_of(chunk);
    let pending = &old.log.erasures.pending;
    let may_change = pending
        .through(OperationIndex::MAX)
        .any(|erasure| erasure.may_select_in(chunk.first, chunk.last));
    if !may_change && link(file) {
        return Ok(());
    }
    let read = DiskIoOp::Read {
        file,
        offset: 0,
        length: old.log.chunks.length_of(chunk),
    };
    let DiskOpOutcome::Data(mut head) = old.disk.execute(&read)? else {
        unreachable!("a read returns data");
    };
    if may_change {
        match raftlog_chunk::rewrite(&head, pending.mask()) {
            Ok(Some(rewritten)) => head = rewritten,
            Ok(None) if link(file) => return Ok(()),
            Ok(None) => {}
            // It may have erased data, so it stays behind, and counts as missing.
            Err(_) => return Ok(()),
        }
    }
    let length = head.len() as u64;
    new.execute(&DiskIoOp::Create { file, head, length })?;
    Ok(())
}

/// The last erasure up to the end of a chunk, or 0. If there is a later one, the chunks have to be read, the newest first.
fn last_erasure(
    old: &mut OfflineReplicatorLog<'_>,
    through: OperationIndex,
) -> Result<OperationIndex, OfflineReplicatorLogError> {
    if old.log.erasures.last <= through {
        return Ok(old.log.erasures.last);
    }
    let mut chunks: Vec<_> = old.log.chunks().map(|chunk| chunk.range).collect();
    chunks.retain(|chunk| chunk.last <= through);
    let mut found = None;
    while found.is_none()
        && let Some(ChunkRange { mut first, last }) = chunks.pop()
    {
        loop {
            let operations = old.read_intact(first, last)?;
            let Some(end) = operations.last() else { break };
            first = end.index + 1;
            let erasure = operations.iter().rfind(|it| ErasureSelection::of(it).is_some());
            found = erasure.map(|erasure| erasure.index).or(found);
        }
    }
    Ok(found.unwrap_or_default())
}

/// The state of a new directory, with those parts of the old state that still hold.
fn continued(
    old: &ReplicatorDurableState,
    mut new: ReplicatorDurableState,
    executions: RecoveryReexecutionPolicy,
) -> ReplicatorDurableState {
    let last = new.commit;
    new.base_continues = old.base_continues;
    new.sealed = new.sealed.map(|sealed| SealedHistoryState {
        is_promised: old.is_promised(),
        has_short_blocks: old.has_short_blocks(),
        ..sealed
    });
    if last.attributes_hash != 0 {
        new.attributes_from = old.attributes_from;
    }
    if executions == RecoveryReexecutionPolicy::Kept {
        let shared = |position: OperationPosition| std::cmp::min_by_key(position, last, |at| at.index);
        new.mark = old.mark.map(shared);
        new.executed = shared(old.executed);
    }
    new
}
