//! Reads arbitrary bytes as a file of a replicator's subject index, as if its checksums were valid. Searches must stay within the
//! operations that the file covers, and going through its entries must end.

/// The entry point of this fuzz target.
pub fn subjects(data: &[u8]) {
    raftlog_reads::subjects::fuzzing::subject_file(data);
}
