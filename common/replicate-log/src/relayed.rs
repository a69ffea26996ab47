//! Calls of `OperationLog` that a node relays to its replicator for its own clients.
//!
//! They have the same messages and method names, but the path of the service `Replicator`. So they reach the replicator wherever its
//! node does, also on a unix socket, and only members may make them: the node has checked the client's permission.

/// The methods.
pub const METHODS: [&str; 5] = ["Watch", "Read", "ReadMany", "ListSubjects", "GetLogStatus"];
/// Precedes the name of a method if the client may read only some prefixes. The response then has no hashes.
pub const LIMITED: &str = "Limited";
/// Instead of `Read`, for one operation of such a client. The call fails unless the subject has one of the prefixes in the request.
pub const LIMITED_READ_ONE: &str = "LimitedReadOne";
/// Metadata of a rejection of `CallConsumers`: the filter of the consumer is not within the client's prefixes. It has a line for each
/// subject or prefix that the rejection names.
pub const OUTSIDE_PREFIXES: &str = "raftlog-outside-prefixes-bin";
/// Metadata: the member ID of the node, in decimal. Only the replicator that is paired with it responds.
pub const MEMBER: &str = "raftlog-relayed-by";
/// Metadata: a number in decimal that stands for the node's client, so that clients take turns at the replicator too.
pub const CLIENT: &str = "raftlog-client";
/// Metadata of a read: a read index in decimal, which the node has confirmed as leader after its client's request arrived. The replicator
/// then requests none itself.
pub const READ_INDEX: &str = "raftlog-read-index";
/// Metadata, present if the node has no access rules. A replicator whose own rules restrict reading then rejects the call.
pub const UNCHECKED: &str = "raftlog-unchecked";
/// Maximum number of pulls that a node has in progress. They wait on one connection to its replicator, which has streams for them.
pub const PULLS_MAX: u32 = 4_096;

/// Metadata of a call about consumers whose start is a time: the operations up to this index, in decimal digits, are from before that time.
pub const BEFORE_START: &str = "raftlog-before-start";
/// Metadata of a pull, in decimal digits: the log with which the node began to lead has no `$erase` after this operation.
pub const LAST_POSSIBLE_ERASURE: &str = "raftlog-last-possible-erasure";
/// Metadata of `ReplicateLog`, present if the node lacks `--allow-erasure`. Watches then need no leader, unless the log has an erasure.
pub const REJECTS_ERASURE: &str = "raftlog-refuses-erasure";
/// Metadata of the response to `ReplicateLog`, in decimal digits: the size of the pool of open queues for which the replicator has room.
pub const AFFORDABLE_POOL_SIZE: &str = "raftlog-affordable-pool-size";
/// Metadata of the response to `ReplicateLog`, present if the replicator serves everybody in the network whatever its node's rules say.
pub const STAYS_OPEN: &str = "raftlog-stays-open";
