//! The header in which an imported operation keeps the time that it had in its first log.

use std::collections::BTreeMap;

use crate::settings::flags;

pub(crate) const ORIGINAL_TIME: &str = "original-time";

/// The Unix time in microseconds, if the headers have a valid one.
pub(crate) fn micros(headers: &BTreeMap<String, String>) -> Option<u64> {
    Some(flags::time(headers.get(ORIGINAL_TIME)?)?.start_micros())
}
