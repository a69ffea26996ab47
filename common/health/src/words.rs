//! Names of nodes, numbers and times in sentences.

use std::time::{Duration, UNIX_EPOCH};

pub(crate) const MICROS_PER_MILLI: u64 = 1_000;
pub(crate) const MILLIS_PER_SECOND: u64 = 1_000;

/// Lists items as `a`, `a and b` or `a, b and c`.
pub(crate) fn list(items: &[String]) -> String {
    match items {
        [] => String::new(),
        [only] => only.clone(),
        [first @ .., last] => format!("{} and {last}", first.join(", ")),
    }
}

/// Lists nodes as `node 1` or `nodes 1 and 2`.
pub fn nodes(numbers: &[u32]) -> String {
    let noun = if numbers.len() == 1 { "node" } else { "nodes" };
    let mut numbers = numbers.to_vec();
    numbers.sort_unstable();
    let numbers: Vec<String> = numbers.iter().map(u32::to_string).collect();
    format!("{noun} {}", list(&numbers))
}

/// `one` for a single item, otherwise `many`.
pub(crate) fn pluralize<'a>(count: usize, one: &'a str, many: &'a str) -> &'a str {
    if count == 1 { one } else { many }
}

/// Makes the first letter a capital.
pub(crate) fn capitalize(text: &str) -> String {
    let mut letters = text.chars();
    letters
        .next()
        .map_or_else(String::new, |first| first.to_uppercase().chain(letters).collect())
}

/// Makes the first letter a small letter, for a sentence that continues a line.
pub fn uncapitalize(text: &str) -> String {
    let mut letters = text.chars();
    letters
        .next()
        .map_or_else(String::new, |first| first.to_lowercase().chain(letters).collect())
}

/// A time in its largest unit of which it has at least two, rounded down.
pub fn time(milliseconds: u64) -> String {
    let (length, unit) = time_unit(milliseconds);
    count(milliseconds / length, unit)
}

/// Like [`time`], but rounded to the nearest number. A wait of four hours that has just begun is still `4 hours`.
pub(crate) fn nearest_time(milliseconds: u64) -> String {
    let (length, _) = time_unit(milliseconds);
    time(milliseconds.saturating_add(length / 2))
}

/// The milliseconds and the name of the unit for a time.
fn time_unit(milliseconds: u64) -> (u64, &'static str) {
    [(86_400, "day"), (3_600, "hour"), (60, "minute")]
        .into_iter()
        .map(|(seconds, unit)| (seconds * MILLIS_PER_SECOND, unit))
        .find(|(length, _)| milliseconds >= 2 * length)
        .unwrap_or((MILLIS_PER_SECOND, "second"))
}

/// A Unix time in microseconds as RFC 3339. It is `None` for 0, and after the year 9999, which that format cannot show.
pub fn rfc3339(micros: u64) -> Option<String> {
    const YEAR_10000_MICROS: u64 = 253_402_300_800_000_000;
    let format = || humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_micros(micros)).to_string();
    (1..YEAR_10000_MICROS).contains(&micros).then(format)
}

/// A number with its noun, such as `1 operation` or `2 operations`.
pub fn count(number: u64, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}

/// An ID as 16 hex digits, or an empty string if it is 0, which means that there is none.
pub fn id(id: u64) -> String {
    if id == 0 {
        String::new()
    } else {
        format!("{id:016x}")
    }
}

/// A size in its largest unit of which it has at least ten, rounded down.
pub fn bytes(bytes: u64) -> String {
    let units = [
        (1 << 40, "TiB"),
        (1 << 30, "GiB"),
        (1 << 20, "MiB"),
        (1 << 10, "KiB"),
    ];
    let (size, unit) = units
        .into_iter()
        .find(|(size, _)| bytes >= 10 * size)
        .unwrap_or((1, "bytes"));
    format!("{} {unit}", bytes / size)
}
