//! The file `clock-jumps`. It exists once a leader has seen the wall clocks differ from the log time.

use raftlog_application::clock_corrections::ClockJumpHistory;
use raftlog_storage::{DataFileName, DiskOpId};

use crate::metadata_file::MetadataFileValue;

impl MetadataFileValue for ClockJumpHistory {
    const FILE: DataFileName = DataFileName::named("clock-jumps");
    const MAGIC: &[u8; 8] = b"raftlogj";
    const WRITE_OP_ID: DiskOpId = DiskOpId(u64::MAX - 4);

    fn encode(&self, out: &mut Vec<u8>) {
        Self::encode(self, out);
    }

    fn decode(from: &[u8]) -> Option<Self> {
        Self::decode(from)
    }
}
