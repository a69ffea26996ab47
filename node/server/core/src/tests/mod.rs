//! Tests of whole nodes with a disk in memory. Other members and the replicator are simulated.

mod catching_up;
mod compaction;
mod consumers;
mod execution_mark;
mod expiry;
mod feature_level;
mod feed;
mod follower;
mod force_new_cluster;
mod formation;
mod handover;
mod history;
mod node;
mod outputs;
mod pair;
mod pod;
mod queries;
mod recovery;
mod removal;
mod restore;
mod saved_snapshot;
mod sessions;
mod snapshot_interval;
mod snapshots;
mod ticks;
mod transfer;
