//! Appends to the log on disk and reads from it, for consensus and for the parts of a member that need old entries.

use std::collections::VecDeque;

use raftlog_application::consensus::ReplicaPersistRequest;
use raftlog_application::entry::LogEntry;
use raftlog_model::ids::{LogIndex, MemberId, RequestId};
use raftlog_raft::durability::PersistTicket;
use raftlog_raft::log::LastCompactedEntryInfo;
use raftlog_raft::message::RunningHashAtEntry;
use raftlog_storage::{Wal, WalAppend};

#[derive(Debug)]
pub(super) struct WalIoTracker {
    /// The number of appends that the log took before the first append of consensus. The log's ticket for an append is higher by this
    /// number than the ticket that consensus has for it.
    earlier_appends: u64,
    /// Pending reads, oldest first.
    reads: VecDeque<(u64, WalReadPurpose)>,
    last_read: u64,
    /// The end of the log was corrupt, and the log has not been told yet that it is repaired.
    needs_repair: bool,
}

/// Why entries are read back from disk.
#[derive(Debug, Clone, Copy)]
pub(super) enum WalReadPurpose {
    /// To send them to a follower.
    Replicate(MemberId),
    /// To send them to the replicator.
    Feed,
    /// To apply them to the replicated state of the snapshot builder.
    BuildSnapshot,
    /// To compare the log with another member's.
    CompareLogs(MemberId, RunningHashAtEntry),
    /// To compare it with the operation of this proposal, which has the same sequence.
    CompareOperations(RequestId),
    /// To compare the log with a snapshot that ends at this entry.
    CheckSnapshot(LastCompactedEntryInfo),
}

/// Entries from `first` through `last`, as many as fit into `bytes_max`, but at least one.
#[derive(Debug, Clone, Copy)]
pub(super) struct WalReadRange {
    pub(super) first: LogIndex,
    pub(super) last: LogIndex,
    pub(super) bytes_max: usize,
}

impl WalReadRange {
    pub(super) fn one(index: LogIndex) -> Self {
        Self {
            first: index,
            last: index,
            bytes_max: 1,
        }
    }
}

impl WalIoTracker {
    pub(super) fn new(earlier_appends: u64, needs_repair: bool) -> Self {
        Self {
            earlier_appends,
            reads: VecDeque::new(),
            last_read: 0,
            needs_repair,
        }
    }

    pub(super) fn append(&mut self, persist: ReplicaPersistRequest, wal: &mut Wal<LogEntry>) {
        let state = persist.hard_state.map(|state| {
            let mut bytes = Vec::new();
            state.encode(&mut bytes);
            bytes.into()
        });
        let ticket = wal.append(WalAppend {
            state,
            truncate_from: persist.truncate_from,
            records: persist.entries,
        });
        assert_eq!(
            ticket,
            persist.ticket + self.earlier_appends,
            "the core and the log number appends in the same order"
        );
    }

    /// Converts a ticket of the log to a ticket of consensus; `None` for an append that consensus did not make.
    pub(super) fn consensus_ticket(&self, ticket: u64) -> Option<PersistTicket> {
        let ticket = ticket.checked_sub(self.earlier_appends);
        ticket.filter(|&ticket| ticket > 0)
    }

    /// Starts a read. Returns its ID, and the entries if they are in memory.
    pub(super) fn read(
        &mut self,
        purpose: WalReadPurpose,
        range: WalReadRange,
        wal: &mut Wal<LogEntry>,
    ) -> (u64, Option<Vec<LogEntry>>) {
        self.last_read += 1;
        self.reads.push_back((self.last_read, purpose));
        let WalReadRange {
            first,
            last,
            bytes_max,
        } = range;
        (self.last_read, wal.read(self.last_read, first, last, bytes_max))
    }

    /// Ends a pending read.
    pub(super) fn read_done(&mut self, id: u64) -> Option<WalReadPurpose> {
        let at = self.reads.iter().position(|(read, _)| *read == id)?;
        let (_, purpose) = self.reads.remove(at)?;
        Some(purpose)
    }

    /// Consensus has received everything that the corrupt end of the log may have lost.
    pub(super) fn repair(&mut self, wal: &mut Wal<LogEntry>) {
        if std::mem::take(&mut self.needs_repair) {
            wal.repaired();
        }
    }
}
