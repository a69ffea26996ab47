//! The header in which an imported operation keeps the time that it had in its first log.

use std::collections::BTreeMap;

pub(crate) use raftlog_replicate_log::timestamp::ORIGINAL_TIME;
use raftlog_replicate_log::timestamp::UserTimestamp;

use crate::settings::flags;

/// The Unix time in microseconds, if the headers have a valid one.
pub(crate) fn micros(headers: &BTreeMap<String, String>) -> Option<u64> {
    Some(flags::time(headers.get(ORIGINAL_TIME)?)?.start_micros())
}

/// The nanoseconds by which the time is before [`micros`]; 0 without a valid one.
pub(crate) fn rounding_nanos(headers: &BTreeMap<String, String>) -> u16 {
    let time = headers.get(ORIGINAL_TIME).and_then(|text| flags::time(text));
    time.map_or(0, UserTimestamp::rounding_nanos)
}
