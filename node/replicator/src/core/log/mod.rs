//! The log of operations: in memory, on disk, and how much of it is kept.

pub(super) mod ages;
pub(super) mod compaction;
pub(super) mod durable_state;
pub(super) mod identity;
pub(super) mod record;
pub(super) mod recovery;
pub(super) mod retention;
pub(super) mod tail;
pub(super) mod writing;
