//! The connection to this node's own replicator: `link` keeps the stream to it open, `results` passes the results of operations from it to
//! waiting clients, `hashes` queries it about operations that the node has compacted, and `subjects` about the subjects of conditions.
//! `member_history` lets it read at other members, `member_cutoffs` fetches their cutoffs, and `comparison` compares its results with theirs.

pub(crate) mod comparison;
pub(crate) mod copier;
pub(crate) mod hashes;
pub(crate) mod link;
pub(crate) mod member_cutoffs;
pub(crate) mod member_history;
pub(crate) mod results;
pub(crate) mod schedule_outcomes;
pub(crate) mod subjects;
pub(crate) mod verdict_file;
