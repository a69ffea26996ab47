//! Settings of one cluster member.

use std::time::Duration;

use raftlog_model::feature::FeatureLevelRange;
use raftlog_model::ids::{MemberId, NodeNumber};

/// The longest minimum election timeout that a voter accepts from a leader, as it grants no votes for that long after
/// it has heard the leader.
pub const ELECTION_TIMEOUT_MAX: Duration = Duration::from_hours(1);

/// The denominator of [`CLOCK_DRIFT_MAX_MILLIONTHS`].
const MILLION: u32 = 1_000_000;

/// Maximum drift between the clocks of two members, in millionths: a lease is shorter than the minimum election timeout
/// by this fraction. 10 % allows each of two clocks to be off by 5 %; clocks of computers are off by less than 0.1 %. A
/// leader whose clock is slower still, or stops (a virtual machine that is paused without notice), may use an expired
/// lease, and a read may then miss a write that a newer leader has acknowledged. Only lease reads rely on clocks: no
/// clock error loses, changes or duplicates an operation.
pub const CLOCK_DRIFT_MAX_MILLIONTHS: u32 = 100_000;

/// Settings of one member. Limits in bytes count [`crate::log::RaftEntry::weight`].
#[derive(Debug, Clone)]
pub struct RaftConfig {
    /// This member's ID.
    pub id: MemberId,
    /// Node number for log lines while no configuration lists this member.
    pub node: NodeNumber,
    /// Lower bound of the election timeout. After hearing a leader, voters reject candidates for this long; leases
    /// derive from it.
    pub election_timeout_min: Duration,
    /// Upper bound of the election timeout. A leader that hears no quorum for this long steps down (check-quorum).
    pub election_timeout_max: Duration,
    /// Interval between heartbeats to each follower.
    pub heartbeat_interval: Duration,
    /// After a follower was sent a commit index, the next commit index waits this long for a message with entries. For a follower that
    /// the last commit did not need, entries wait as well.
    pub commit_notice_interval: Duration,
    /// Limit on entries in flight to one follower: enough to fill a link, and little to send again after a failure.
    pub in_flight_bytes_max: usize,
    /// Limit on entries in one AppendEntries; a single larger entry is sent alone.
    pub append_bytes_max: usize,
    /// Limit on the leader's uncommitted entries, and on committed entries that its own disk still has to write. Beyond
    /// it, the leader rejects proposals.
    pub uncommitted_bytes_max: usize,
    /// The entries that this member can still store after it has reported a full disk; at least `uncommitted_bytes_max`. `None` if
    /// it has no reserve.
    pub reserved_bytes: Option<usize>,
    /// Limit on committed entries cached in memory for followers and the replicator; older entries are read from disk.
    pub recent_bytes_max: usize,
    /// Limit on pending ReadIndex requests at one member. Beyond it, the member rejects reads.
    pub reads_max: usize,
    /// Whether a leader serves reads under its lease. If not, every read takes a round to a quorum, and no read relies on clocks.
    pub lease_reads: bool,
    /// Feature levels that this member supports; binaries keep the default.
    pub supported_levels: FeatureLevelRange,
    /// How long the leader of a new cluster waits for all members and their replicators before it serves.
    pub bootstrap_wait: Duration,
    /// The log on disk keeps the entries that a snapshot covers, and no snapshot replaces it.
    pub keeps_history: bool,
}

impl RaftConfig {
    /// The defaults of the binaries.
    pub fn new(id: MemberId) -> Self {
        Self {
            id,
            node: 0,
            election_timeout_min: Duration::from_millis(1_500),
            election_timeout_max: Duration::from_secs(3),
            heartbeat_interval: Duration::from_secs(1),
            commit_notice_interval: Duration::from_millis(5),
            in_flight_bytes_max: 4 << 20,
            append_bytes_max: 1 << 20,
            uncommitted_bytes_max: 16 << 20,
            reserved_bytes: None,
            recent_bytes_max: 8 << 20,
            reads_max: 10_000,
            lease_reads: true,
            supported_levels: FeatureLevelRange::default(),
            bootstrap_wait: Duration::from_secs(3),
            keeps_history: false,
        }
    }

    /// Length of a lease, counted from the send time of the round that a quorum acknowledged.
    pub fn lease(&self) -> Duration {
        let kept = MILLION - CLOCK_DRIFT_MAX_MILLIONTHS;
        // Voters cap the timeout that a leader states.
        self.election_timeout_min.min(ELECTION_TIMEOUT_MAX) * kept / MILLION
    }
}
