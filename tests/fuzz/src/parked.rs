//! Reads arbitrary bytes as the files in which a replicator keeps parked operations, with arbitrary and with valid checksums. Snapshots
//! have the same frames. A decoded value must survive being encoded and decoded.

/// The entry point of this fuzz target.
pub fn parked(data: &[u8]) {
    raftlog_executors::fuzz_parked_file(data);
}
