//! Finds the selections and ages that are probably slips. Everything that deletes for good checks its input here.
//!
//! Only input from people is checked. Rules and erasures in a log are valid as they are.

use std::time::Duration;

use thiserror::Error;

/// Clocks may differ by this much, so a time that is no further ahead may mean now.
const AHEAD_MAX: Duration = Duration::from_hours(1);
/// The units beside which `m` can only mean minutes.
const CLOCK_UNITS: [&str; 10] = [
    "h", "hr", "hrs", "hour", "hours", "s", "sec", "secs", "second", "seconds",
];

/// Input that probably deletes more or less than its author means. Each text says how to mean it.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum ProbableSlip {
    /// The prefix ends inside a name.
    #[error(
        "the prefix {0:?} ends inside a name, so it also matches {longer:?}: end it with its separator, as in {ended:?}",
        longer = format!("{}0", .0),
        ended = format!("{}/", .0)
    )]
    PartialName(String),
    /// This number has the unit `m`.
    #[error(
        "{0}m could be minutes or months: write {0}min for minutes, or days for months, such as 180d for six"
    )]
    MinutesOrMonths(String),
    /// The time before which data are deleted has not come yet.
    #[error(
        "the time is in the future, so even the newest operations are before it: check the date and the time zone"
    )]
    FutureTime,
    /// The age beyond which data are deleted is zero.
    #[error("the age is zero, so even the newest operations are older: check the value, or give no age")]
    ZeroAge,
    /// A subject or prefix matches nothing, unlike the prefix that it resembles.
    #[error(
        "{given:?} matches nothing, because a subject is exact and there are no wildcards, but events may begin with {meant:?}: select them \
         by a prefix, or name their subjects"
    )]
    UnmatchedPattern {
        /// The text of the selection.
        given: String,
        /// The prefix.
        meant: String,
    },
}

/// Rejects a prefix such as `customers/7`, which also matches `customers/70`.
pub fn check_prefix(prefix: &str) -> Result<(), ProbableSlip> {
    match prefix.chars().next_back() {
        Some(last) if !last.is_ascii_punctuation() && last != ' ' => {
            Err(ProbableSlip::PartialName(prefix.to_owned()))
        }
        _ => Ok(()),
    }
}

/// Rejects an age such as `6m` or `1y6m`, which other tools take for months. A text that is no age is left to its parser.
pub fn check_age(text: &str) -> Result<(), ProbableSlip> {
    let words = |belongs: fn(char) -> bool| text.split(move |it| !belongs(it)).filter(|it| !it.is_empty());
    let numbers = words(|it| it.is_ascii_digit() || it == '.');
    let mut units = words(char::is_alphabetic);
    match numbers.zip(units.clone()).find(|(_, unit)| *unit == "m") {
        Some((number, _)) if !units.any(|unit| CLOCK_UNITS.contains(&unit)) => {
            Err(ProbableSlip::MinutesOrMonths(number.to_owned()))
        }
        _ => Ok(()),
    }
}

/// Rejects an age of zero, which usually comes from a variable that was not set.
pub fn check_nonzero(age: Duration) -> Result<(), ProbableSlip> {
    if age.is_zero() {
        return Err(ProbableSlip::ZeroAge);
    }
    Ok(())
}

/// Rejects a limit that selects everything, such as one with a wrong year. Both times are since 1970.
pub fn check_before(before: Duration, now: Duration) -> Result<(), ProbableSlip> {
    if before.saturating_sub(now) > AHEAD_MAX {
        return Err(ProbableSlip::FutureTime);
    }
    Ok(())
}

/// What happens to a rule of expiry that is probably a slip.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SlipPolicy {
    /// The default.
    Reject,
    /// The user has given `--force-expire`.
    Accept,
}

impl SlipPolicy {
    /// The policy for this value of `--force-expire`.
    pub fn of_flag(force: bool) -> Self {
        if force { Self::Accept } else { Self::Reject }
    }

    /// Checks the prefixes and the ages in the texts of [rules](crate::ExpiryRule). The error is one line.
    pub fn check_rules<'a>(self, texts: impl IntoIterator<Item = &'a String>) -> Result<(), String> {
        for text in texts.into_iter().filter(|_| self == Self::Reject) {
            let (prefix, ages) = text.rsplit_once('=').unwrap_or_default();
            let checked = check_prefix(prefix).and_then(|()| ages.split("..").try_for_each(check_age));
            checked.map_err(|slip| {
                format!("--expire {text:?} is probably a slip: {slip}; or give --force-expire (RAFT_FORCE_EXPIRE=true) if you mean it")
            })?;
        }
        Ok(())
    }
}

/// Parses an age beyond which data are deleted. The error is one line.
pub fn parse_age(text: &str) -> Result<Duration, String> {
    let age = humantime::parse_duration(text).map_err(|error| format!("{error}; for example 36h or 7d"))?;
    check_age(text).map_err(|slip| slip.to_string())?;
    Ok(age)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefix_has_to_end_with_a_separator() {
        for prefix in ["customers/7/", "order-", "orders.", "tenant:", "a_"] {
            assert_eq!(check_prefix(prefix), Ok(()), "{prefix}");
        }
        for prefix in ["customers/7", "jobs", "users/zoë", "users/zoe\u{308}", "用户"] {
            assert!(check_prefix(prefix).is_err(), "{prefix}");
        }
        let said = check_prefix("customers/7").unwrap_err().to_string();
        assert!(said.contains("\"customers/70\"") && said.contains("\"customers/7/\""));
    }

    #[test]
    fn m_is_accepted_only_beside_hours_or_seconds() {
        for age in ["6min", "6months", "6M", "180d", "1h30m", "2m 30s", "500ms"] {
            assert!(parse_age(age).is_ok(), "{age}");
        }
        for (age, advice) in [
            ("6m", "6min"),
            (" 18 m", "18min"),
            ("1y6m", "6min"),
            ("3m 2d", "3min"),
            ("1.5m", "1.5min"),
        ] {
            assert!(parse_age(age).unwrap_err().contains(advice), "{age}");
        }
    }

    #[test]
    fn rule_is_checked_in_all_its_parts() {
        let check = |policy: SlipPolicy, rule: &str| policy.check_rules([&rule.to_owned()]);
        assert_eq!(check(SlipPolicy::Reject, "a=b/=30min..1d"), Ok(()));
        for rule in ["jobs=7d", "jobs/=6m", "jobs/=1s..6m"] {
            assert!(check(SlipPolicy::Reject, rule).unwrap_err().contains(rule));
            assert_eq!(check(SlipPolicy::Accept, rule), Ok(()));
        }
    }

    #[test]
    fn time_may_be_ahead_only_as_far_as_a_clock() {
        let now = Duration::from_hours(100);
        let is_accepted = |hours| check_before(Duration::from_hours(hours), now).is_ok();
        assert_eq!([0, 101, 102].map(is_accepted), [true, true, false]);
    }
}
