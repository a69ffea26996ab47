//! The file `history-start`. It exists once a node has *moved* its history: it relies on its replicator for operations that its own log
//! no longer has. The node compares each replicator that connects with it, and so notices one that was emptied.
//!
//! The file has `raftlogh`, then little-endian `entry u64`, the position as four u64, and the CRC-32 of these fields.

use bytes::{Buf as _, BufMut as _};
use raftlog_raft::ids::LogIndex;
use raftlog_storage::{Disk, DiskError, DiskErrorKind, FileName, Op, OpId, OpenError, Outcome};
use replicate_log::OperationPosition;

const FILE: FileName = FileName::named("history-start");
const MAGIC: &[u8] = b"raftlogh";
const FILE_BYTES: usize = 8 + 8 + 32 + 4;
/// The ID of the operation that changes the file. The highest ID is that of the identity file.
pub(crate) const CHANGE_HISTORY_FILE: OpId = OpId(u64::MAX - 1);

/// The point after which a member has every operation. The default is the beginning of the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct HistoryStart {
    /// The last entry before the history. Leaders compare members by it.
    pub entry: LogIndex,
    /// The last operation before the history.
    pub position: OperationPosition,
}

impl HistoryStart {
    /// Reads it from the directory of a node; `None` unless that has moved its history.
    pub fn load(disk: &mut dyn Disk) -> Result<Option<Self>, OpenError> {
        let read = Op::Read {
            file: FILE,
            offset: 0,
            length: FILE_BYTES + 1,
        };
        let bytes = match disk.execute(&read) {
            Ok(Outcome::Data(bytes)) => bytes,
            Ok(other) => unreachable!("expected data, not {other:?}"),
            Err(error) if error.kind == DiskErrorKind::Missing => return Ok(None),
            Err(error) => return Err(error.into()),
        };
        Self::decode(&bytes).map(Some).ok_or_else(|| OpenError::Corrupt {
            file: format!("{}/{FILE}", disk.directory()),
            offset: 0,
            problem: "it does not match its CRC".to_owned(),
        })
    }

    /// The operation that writes it into the directory of a node.
    pub fn store(&self) -> Op {
        Op::Replace {
            file: FILE,
            data: self.encode().into(),
        }
    }

    fn encode(&self) -> Vec<u8> {
        let mut out = MAGIC.to_vec();
        out.put_u64_le(self.entry.0);
        self.position.encode(&mut out);
        out.put_u32_le(crc32fast::hash(&out));
        out
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let mut from = bytes.strip_prefix(MAGIC)?;
        let start = Self {
            entry: LogIndex(from.try_get_u64_le().ok()?),
            position: OperationPosition::decode(&mut from).ok()?,
        };
        (start.encode() == bytes).then_some(start)
    }
}

/// The contents of the file, and their change.
#[derive(Debug)]
pub(crate) struct HistoryFile {
    stored: Option<HistoryStart>,
    /// It differs from `stored` only while there is a change.
    wanted: Option<HistoryStart>,
    change: Option<Change>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Change {
    Due,
    InFlight,
    /// The disk had no space.
    Held,
}

impl HistoryFile {
    pub(crate) fn open(disk: &mut dyn Disk) -> Result<Self, OpenError> {
        let stored = HistoryStart::load(disk)?;
        Ok(Self {
            stored,
            wanted: stored,
            change: None,
        })
    }

    /// The contents on disk.
    pub(crate) fn stored(&self) -> Option<HistoryStart> {
        self.stored
    }

    pub(crate) fn is_changing(&self) -> bool {
        self.change.is_some()
    }

    /// Writes the file, or removes it for `None`. The call has no effect during another change.
    pub(crate) fn set(&mut self, start: Option<HistoryStart>) {
        if !self.is_changing() && start != self.stored {
            self.wanted = start;
            self.change = Some(Change::Due);
        }
    }

    pub(crate) fn next_op(&mut self) -> Option<(OpId, Op)> {
        if self.change != Some(Change::Due) {
            return None;
        }
        self.change = Some(Change::InFlight);
        let op = self
            .wanted
            .map_or(Op::Remove { file: FILE }, |start| start.store());
        Some((CHANGE_HISTORY_FILE, op))
    }

    /// Takes the result of the operation. An error is fatal.
    pub(crate) fn complete(&mut self, result: Result<Outcome, DiskError>) -> Result<(), DiskError> {
        match result {
            Ok(_) => {
                self.stored = self.wanted;
                self.change = None;
            }
            Err(error) if error.kind == DiskErrorKind::Full => self.change = Some(Change::Held),
            Err(error) => return Err(error),
        }
        Ok(())
    }

    pub(crate) fn is_full_disk(&self) -> bool {
        self.change == Some(Change::Held)
    }

    pub(crate) fn retry(&mut self) {
        if self.is_full_disk() {
            self.change = Some(Change::Due);
        }
    }
}
