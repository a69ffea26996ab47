//! Tests of the whole core on a simulated disk.

mod attributes;
mod caps;
mod crashes;
mod erasure;
mod execution;
mod executor;
mod expiry;
mod features;
mod history;
mod identity;
mod leadership;
mod node_stream;
mod outdated_chunks;
mod parking;
mod recovery;
mod requests;
mod retention;
pub(super) mod rig;
mod scrubs;
mod sealing;
mod snapshots;
mod submissions;
mod versions;
mod writing;
