//! The log of a replicator: its operations in memory and on disk, how far they are committed, and how many are kept.
//!
//! The module `log` is pure: no I/O, no clock, no threads. It returns [`LogEffect`]s, and knows nothing of nodes' streams or of executors.
//! [`open`] recovers a [`Log`] from a data directory, and a [`Reader`] is the view for those who must not change it.
//!
//! The modules [`reader`] and [`subjects`] serve clients. They run on tokio, and see the log only as a [`committed::CommittedLog`].

pub mod committed;
mod config;
mod effect;
pub mod fork;
mod log;
pub mod reader;
pub mod subjects;

pub use config::LogConfig;
pub use effect::{Busy, Effects, FetchError, LogEffect, LogEvent, LogNotice};
pub use log::ages::CommitTimes;
pub use log::chain::TimedPosition;
pub use log::chunks::{DamagedChunk, ScrubSchedule, StoredChunk, file_of};
pub use log::compaction::Compaction;
pub use log::compression::{Compressed, Compression};
pub use log::durable_state::{DurableState, Sealed};
pub use log::erasure::audit::AuditStatus;
pub use log::erasure::search::Search;
pub use log::identity::{Pairing, STORE_IDENTITY};
pub use log::offline::{DirectoryWriter, Executions, Fork, Kept, OfflineError, OfflineHistory, keep_shared};
pub use log::reader::Reader;
pub use log::record::OperationRecord;
pub use log::recovery::open;
pub use log::request::Purpose;
pub use log::retention::Retention;
pub use log::writing::Writing;
pub use log::{CHUNK_CHECK_INTERVAL, Log};
