//! Says how `--keep` was read.

use std::time::Duration;

use crate::terminal::text::count;

/// The value of `--keep`.
#[derive(Clone, Debug)]
pub(super) struct ArchiveRetentionPeriod {
    pub(super) period: Duration,
    /// As it was given.
    pub(super) text: String,
}

impl ArchiveRetentionPeriod {
    pub(super) fn notice(&self) -> String {
        format!(
            "--keep {} is read as {}: what is older, and not needed to restore that period, is deleted",
            self.text,
            in_words(self.period)
        )
    }

    /// Warns of a period that is shorter than the time between two snapshots. That is rarely meant, because each snapshot then deletes
    /// nearly all history.
    pub(super) fn warning(&self, snapshot_every: Duration) -> Option<String> {
        (self.period < snapshot_every).then(|| {
            format!(
                "warning: --keep {} is {}, which is shorter than the snapshot interval of {} (--snapshot-every), so little history \
                 remains",
                self.text,
                in_words(self.period),
                in_words(snapshot_every)
            )
        })
    }
}

/// Days are the longest unit, because months and years have no fixed length.
fn in_words(period: Duration) -> String {
    let seconds = period.as_secs();
    let nanoseconds = u64::from(period.subsec_nanos());
    let parts = [
        (seconds / 86_400, "day"),
        (seconds / 3600 % 24, "hour"),
        (seconds / 60 % 60, "minute"),
        (seconds % 60, "second"),
        (nanoseconds / 1_000_000, "millisecond"),
        (nanoseconds % 1_000_000, "nanosecond"),
    ];
    let parts = parts.into_iter().filter(|(number, _)| *number > 0);
    parts
        .map(|(number, unit)| count(number, unit))
        .collect::<Vec<_>>()
        .join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn period_is_spelled_out_and_a_short_period_gets_a_warning() {
        for (text, words, is_short) in [
            ("6min", "6 minutes", true),
            ("1500ms", "1 second 500 milliseconds", true),
            ("24h", "1 day", false),
            ("6M", "182 days 15 hours 21 minutes 36 seconds", false),
        ] {
            let keep = ArchiveRetentionPeriod {
                period: humantime::parse_duration(text).unwrap(),
                text: text.to_owned(),
            };
            assert_eq!(in_words(keep.period), words);
            assert_eq!(
                keep.warning(Duration::from_hours(24)).is_some(),
                is_short,
                "{text}"
            );
        }
    }
}
