//! The calls of archivers on their way from a replicator to its node, and from there to the leader. They decide the
//! [gate](raftlog_application::feature_gate) for the features of level 6.

use std::time::Duration;

use raftlog_application::feature_gate::{ArchiverCall, ArchiverVersion};
use raftlog_proto::v1;
use raftlog_time::MonotonicTime;

/// Metadata of `ReplicateLog`, present if the node takes the calls of archivers.
pub const ACCEPTS_ARCHIVER_CALLS: &str = "raftlog-archiver-calls";
/// The message of `FEATURE_UNAVAILABLE` for an old archiver.
pub const OLD_ARCHIVER_REJECTION: &str = "the cluster uses features of level 6, at which this archiver would damage its archive: run the \
    archiver of version 0.5.0 or later with the same URL, which continues the archive";

/// A longer name is cut.
const NAME_BYTES_MAX: usize = 256;

/// A call that has just arrived from an archiver with this `feature_level_max`.
pub fn new_call(now: MonotonicTime, level: u32, name: &str) -> ArchiverCall {
    ArchiverCall {
        version: ArchiverVersion::supporting(level),
        name: shortened(name).into(),
        noted_at: now,
        age_when_noted: Duration::ZERO,
    }
}

/// The message about a call.
pub fn encode(now: MonotonicTime, call: &ArchiverCall) -> v1::ArchiverCall {
    v1::ArchiverCall {
        old: call.version == ArchiverVersion::Old,
        name: call.name.to_string(),
        age_milliseconds: call.age(now).as_millis().try_into().unwrap_or(u64::MAX),
    }
}

/// Reverses [`encode`] in another process.
pub fn decode(now: MonotonicTime, call: &v1::ArchiverCall) -> ArchiverCall {
    ArchiverCall {
        version: if call.old {
            ArchiverVersion::Old
        } else {
            ArchiverVersion::Current
        },
        name: shortened(&call.name).into(),
        noted_at: now,
        age_when_noted: Duration::from_millis(call.age_milliseconds),
    }
}

fn shortened(name: &str) -> &str {
    name.split_at(name.floor_char_boundary(NAME_BYTES_MAX)).0
}
