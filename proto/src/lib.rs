//! The wire contract of the Raft Log Replicator, generated from the `.proto` files of this crate.

#[cfg(feature = "grpc")]
mod append_parts;
#[cfg(feature = "grpc")]
mod codec;
#[cfg(feature = "grpc")]
pub mod error;
mod executor_kind;
pub mod groups;
#[cfg(feature = "grpc")]
pub mod http2;
#[cfg(feature = "grpc")]
pub mod only_grpc;
mod outcomes;
pub mod rate;
pub mod reason;
pub mod schedule;

pub use executor_kind::ReportedExecutorKind;

/// Package `raftlog.v1`: messages, clients and servers.
#[allow(missing_docs, unreachable_pub, clippy::all, clippy::pedantic)]
pub mod v1 {
    include!("generated/raftlog.v1.rs");
}

/// The encoded `google.protobuf.FileDescriptorSet` of the whole package, for server reflection.
pub const DESCRIPTORS: &[u8] = include_bytes!("generated/descriptors.bin");

/// The `domain` of every `google.rpc.ErrorInfo`.
pub const ERROR_DOMAIN: &str = "raftlog.io";

/// The metadata key with which `GetStatus` asks for another member. Its value is the member ID in hexadecimal digits.
pub const STATUS_OF_MEMBER: &str = "raftlog-status-of";

/// The longest operation, in bytes.
pub const OPERATION_BYTES_MAX: usize = 1 << 20;

/// The longest `client_id`, in bytes.
pub const CLIENT_ID_BYTES_MAX: usize = 256;

/// The longest subject, in bytes.
pub const SUBJECT_BYTES_MAX: usize = 256;
/// The longest idempotency key, in bytes.
pub const IDEMPOTENCY_KEY_BYTES_MAX: usize = 256;
/// Maximum number of submissions in an `AppendRequest`.
pub const SUBMISSIONS_MAX: usize = 1_024;
/// Maximum size of the data, subjects and headers of an `AppendRequest`, in bytes.
pub const APPEND_BYTES_MAX: usize = 4 << 20;
/// Maximum size of a page of the list of subjects, in bytes. The libraries of gRPC accept this much by default.
pub const SUBJECTS_PAGE_BYTES_MAX: usize = 4 << 20;
/// Pages of subjects up to this size have their own memory in servers. Every page without operations is that short.
pub const SHORT_SUBJECTS_PAGE_BYTES_MAX: usize = 320 << 10;
/// Maximum number of headers in an `AppendRequest`, over all its operations.
pub const APPEND_HEADERS_MAX: usize = 128 << 10;
/// The pair in the headers of a `NewOperation` or `StateMachineOutput` that has its tags, joined by commas.
pub const TAGS_HEADER: &str = "$tags";
/// Maximum number of subjects and prefixes in a read or watch, together.
pub const FILTERS_MAX: usize = 64;
/// Maximum size of a `ReadManyRequest`, in bytes. The most reads fit into it if each has one subject.
pub const READ_MANY_REQUEST_BYTES_MAX: usize = 128 << 10;
/// An erasure names at most this many subjects, prefixes and indexes in all.
pub const ERASURE_ENTRIES_MAX: usize = 1_000;
/// Maximum number of conditions in a `LookUpSubjectsRequest`.
pub const LOOKED_UP_SUBJECTS_MAX: usize = 4_096;
/// The longest query, in bytes.
pub const QUERY_BYTES_MAX: usize = 64 << 10;

/// The longest result of a query, in bytes.
pub const RESULT_BYTES_MAX: usize = 64 << 10;

/// Maximum number of outstanding queries from a node to its replicator.
pub const QUERIES_MAX: usize = 128;

/// Maximum number of indexes in a `HashOperationsRequest`.
pub const HASHED_OPERATIONS_MAX: usize = 64;

/// The largest message that clients and servers decode, in bytes, after decompression.
pub const MESSAGE_BYTES_MAX: usize = 8 << 20;
/// Maximum size of a request for health or reflection, after decompression. These need no credentials, and reflection sends it back.
pub const PUBLIC_REQUEST_BYTES_MAX: usize = 16 << 10;
/// The longest HTTP/2 frame that servers accept. Each frame takes a system call, so a batch of operations should fit into a frame.
pub const FRAME_BYTES_MAX: u32 = 256 << 10;
