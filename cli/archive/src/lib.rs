//! Archives the committed operations of a cluster in an object store, and restores clusters from it.
//!
//! # Objects
//!
//! | name below the URL | content |
//! | --- | --- |
//! | `create-only` | shows that the store does not overwrite objects |
//! | `restored-CLUSTER-to-TARGET` | by its name, the target of the restore that created a cluster on Kubernetes: see [`descendants`] |
//! | `CLUSTER/log/FIRST` | a segment: consecutive operations from `FIRST` on; or a gap |
//! | `CLUSTER/level3/log/FIRST` | the same, from the first operation of feature level 3 on, with the attributes of operations; compressed from level 5 on |
//! | `CLUSTER/consumers/LAST-REVISION-CRC-PART` | the table of [`consumers`] when operation `LAST` was committed, in parts of 8 MiB |
//! | `CLUSTER/consumer-times/LAST-REVISION-CRC-...` | by its name, when the cluster got that table: see [`names::ConsumerTableChangeWindow`] |
//! | `CLUSTER/erasures/INDEX-TIME-CRC` | the data of the `$erase` operation `INDEX`: see [`erasures`] |
//! | `CLUSTER/erasures/INDEX-applied` | shows that no object has the data of that erasure any more |
//! | `CLUSTER/executor/EXECUTED-PARKED-KIND` | by its name, the progress of the executor `http` or `exec`: see [`delivery`] |
//! | `CLUSTER/feature-level/LAST-LEVEL-TIME` | by its name, the feature [`level`] when operation `LAST` was committed |
//! | `CLUSTER/retain-all` | shows that the cluster has run without a cap |
//! | `CLUSTER/snapshots/LAST-CRC/OFFSET` | data of a snapshot after operation `LAST`, in parts of 8 MiB |
//! | `CLUSTER/snapshots/LAST-CRC/manifest` | describes the snapshot; written last |
//!
//! `CLUSTER` is the cluster ID in 16 hexadecimal digits, and `CRC` the CRC-32 of the snapshot in 8. `FIRST`, `LAST` and `OFFSET` have 20
//! decimal digits. A recovered cluster has an ID, and so a prefix, of its own. The manifests of its snapshots record its parent and their last
//! common operation.
//!
//! All objects but tables, time records, erasures, progress, levels and the data of snapshots have the same head ([`object`]): a version,
//! the cluster, the first and the last operation, the hashes before and after them, lengths and checksums. So an object that is corrupt,
//! truncated or exchanged is noticed, and an object that is missing, because its neighbours do not match. [`segment`] describes the
//! encoding of operations, [`snapshot`] that of manifests.
//!
//! # The log is a list
//!
//! The successor of operation `n` is the object with the name `n + 1`, and only an erasure replaces an object. So there is one
//! successor, whichever archiver writes it. If the cluster has dropped operations that were not archived, the successor is a **gap**: it
//! lists the missing operations. After it, a new chain of operations begins, which can be restored from a snapshot on. That snapshot is
//! written before the gap. Any other snapshot is written after the operations up to it, and only if it has their running hash.
//!
//! [`chain::ArchiveSegmentBuilder`] decides, without any I/O, which object comes next. The archiver has no state besides the archive:
//!
//! | event | consequence |
//! | --- | --- |
//! | the archiver is killed | operations that it had not written are read again from the cluster. Parts of a snapshot without a manifest are ignored |
//! | two archivers run | the slower finds the object of the faster, checks that it continues the same history, and continues after it |
//! | a response is lost | the next attempt finds the object, as if another archiver had written it |
//! | the store fails | the write is repeated after a delay. Reading pauses once a segment is full |
//! | the cluster fails | the operations that were read are written, and another session begins after a delay |
//! | the clock jumps | the times in objects jump too. Retention ignores a jump ahead |
//! | the cluster is recovered as another cluster | after each read, the archiver asks the replicator for its cluster, and changes to its prefix |
//! | the cluster has lost archived operations and kept its ID | its log is shorter or the running hashes differ, and the archiver ends with an error |
//! | a replicator that may hold the next operation does not respond | the gap waits for it, for five minutes at most |
//! | operations have expired before they were read | their segment has holes instead, and the cutoffs that these obey. The chain goes on. Expiry never changes an object |
//! | the archive is emptied | the archiver notices it within a minute, and begins again |
//! | an archiver of an earlier version ran at feature level 3 | its operations lack their attributes, and are archived again as far as the cluster has them. Readers prefer those with attributes ([`contents::ArchiveContents`]) |
//! | objects are lost | the archiver notices it within a minute. It writes their operations again, or else a snapshot after them |
//!
//! [`retention`] deletes the oldest objects of the log, and the snapshots that end before the rest. An archiver that has not seen the end of
//! the archive for an hour looks again before it writes, so that it does not fill a name that was deleted.
//!
//! At startup, the archiver creates `create-only` until the store rejects the write, at most twice. A store that never rejects it is not
//! used.
//!
//! # Times
//!
//! A segment records when the archiver received each operation, by the archiver's clock. Retention uses these times, and restores use them
//! for operations without a time of their own.

pub mod archiver;
pub mod backend;
pub mod chain;
mod client_source;
mod cloud;
pub mod consumers;
pub mod contents;
pub mod delivery;
pub mod descendants;
mod directory;
pub mod erasures;
mod error;
pub mod inventory;
pub mod level;
mod location;
pub mod names;
pub mod object;
pub mod operations;
mod read_ahead;
pub mod restore;
pub mod retention;
mod scan;
pub mod schedule_count;
pub mod segment;
pub mod snapshot;
pub mod source;
pub mod store;
#[cfg(test)]
mod tests;
pub mod verify;

pub use archiver::{ArchiverConfig, ArchiverEvent, ClusterArchiver};
pub use client_source::{ArchiveSourceReplicators, ClusterArchiveSource, ReplicatorFinder};
pub use cloud::{BucketOptions, open_bucket};
pub use directory::{MissingDirectoryPolicy, open_directory};
pub use error::ArchiveError;
pub use location::{ArchiveLocation, BucketLocation, CloudProvider};
pub use store::ArchiveStore;
