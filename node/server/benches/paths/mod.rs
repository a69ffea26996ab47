//! The hot paths of a node with fixed inputs, without clock, disk or network.

mod entries;
mod entry_codec;
mod follower;
mod leader;
mod log;
mod wire;

/// The benchmark of one hot path, which can run repeatedly.
pub(crate) trait HotPathBench {
    /// Prepares the inputs for this many runs.
    fn prepare(&mut self, times: usize);

    /// Runs the path once for each prepared input.
    fn run(&mut self);
}

/// Maximum number of inputs prepared at a time, because all are in memory.
pub(crate) const RUNS_MAX: usize = 512;

/// Creates a benchmark.
pub(crate) type BenchFactory = fn() -> Box<dyn HotPathBench>;

/// All paths, by the names in `instructions.json`. The cluster is at the latest feature level. Operations have 256 bytes, a session
/// and no subject.
pub(crate) const ALL: [(&str, BenchFactory); 9] = [
    ("leader of five: proposal to effects", || {
        Box::new(leader::LeaderProposeBench::new())
    }),
    ("leader of five: acknowledgements to answer", || {
        Box::new(leader::LeaderCommitBench::new())
    }),
    ("follower: append to acknowledgement", || {
        Box::new(follower::FollowerAppendBench::new())
    }),
    ("log: append to batch on disk", || {
        Box::new(log::WalAppendBench::new())
    }),
    ("log: recovery of 1,000 entries", || {
        Box::new(log::WalRecoveryBench::new())
    }),
    ("entry: encode", || Box::new(entry_codec::EntryEncodeBench::new())),
    ("entry: decode", || Box::new(entry_codec::EntryDecodeBench::new())),
    ("AppendEntries of 16 entries: encode", || {
        Box::new(wire::MessageEncodeBench::new())
    }),
    ("AppendEntries of 16 entries: decode", || {
        Box::new(wire::MessageDecodeBench::new())
    }),
];
