//! The rules of `--expire`, and their text `PREFIX=AGE[..AGE]`.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::prefixes_overlap;

/// The maximum number of rules.
pub const RULES_MAX: usize = 64;
/// The length of the longest subject.
const PREFIX_BYTES_MAX: usize = 256;
const AGE_MIN: Duration = Duration::from_secs(1);
const AGE_MAX: Duration = Duration::from_hours(100 * 366 * 24);
/// A cutoff moves about this often within the age of its rule.
const STEPS_PER_AGE: u32 = 20;

/// Why rules are rejected.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[expect(missing_docs, reason = "the texts describe the variants")]
pub enum InvalidExpiryRule {
    #[error("the rule has no age: write PREFIX=AGE or PREFIX=AGE..AGE, such as jobs/=7d")]
    NoAge,
    #[error("the prefix is empty, so everything would expire: give a prefix such as jobs/")]
    EmptyPrefix,
    #[error("subjects that begin with '$' cannot expire: give another prefix")]
    ReservedPrefix,
    #[error(
        "no subject can begin with the prefix: give at most {PREFIX_BYTES_MAX} bytes without control characters"
    )]
    ImpossiblePrefix,
    #[error("{0:?} is no age: give a number with a unit, such as 90s, 30min, 12h or 7d")]
    MalformedAge(String),
    #[error("the text has several rules: give each in a flag or on a line of its own")]
    SeveralRules,
    #[error("an age is out of range: give between a second and 100 years")]
    AgeOutOfRange,
    #[error("the second age is less than the first: give the lower age first, such as 1d..2d")]
    AgesReversed,
    #[error("the prefixes {0:?} and {1:?} overlap: give each subject at most one rule")]
    Overlap(String, String),
    #[error("there are {0} rules: give at most {RULES_MAX}")]
    TooMany(usize),
}

/// A valid rule.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct ExpiryRule {
    prefix: String,
    after: Duration,
    at_latest: Option<Duration>,
}

impl ExpiryRule {
    /// Checks the parts of a rule.
    pub fn new(
        prefix: &str,
        after: Duration,
        at_latest: Option<Duration>,
    ) -> Result<Self, InvalidExpiryRule> {
        if prefix.is_empty() {
            return Err(InvalidExpiryRule::EmptyPrefix);
        }
        if prefix.starts_with('$') {
            return Err(InvalidExpiryRule::ReservedPrefix);
        }
        if prefix.len() > PREFIX_BYTES_MAX || prefix.contains(char::is_control) {
            return Err(InvalidExpiryRule::ImpossiblePrefix);
        }
        if contains_rule(prefix) {
            return Err(InvalidExpiryRule::SeveralRules);
        }
        let last = at_latest.unwrap_or(after);
        if last < after {
            return Err(InvalidExpiryRule::AgesReversed);
        }
        if after < AGE_MIN || last > AGE_MAX {
            return Err(InvalidExpiryRule::AgeOutOfRange);
        }
        Ok(Self {
            prefix: prefix.to_owned(),
            after,
            at_latest,
        })
    }

    /// The same ages for the subjects that begin with `namespace` and then with the prefix. The result is not checked, and must not be stored.
    #[must_use]
    pub fn within(&self, namespace: &str) -> Self {
        Self {
            prefix: format!("{namespace}{}", self.prefix),
            ..*self
        }
    }

    /// The rule applies to the subjects that begin with this.
    pub fn prefix(&self) -> &str {
        &self.prefix
    }

    /// The age at which an operation expires, unless a consumer has yet to handle it.
    pub fn after(&self) -> Duration {
        self.after
    }

    /// The age at which an operation expires regardless of consumers.
    pub fn at_latest(&self) -> Option<Duration> {
        self.at_latest
    }

    /// The time between two moves of the cutoff: a twentieth of the age.
    pub fn step(&self) -> Duration {
        self.after / STEPS_PER_AGE
    }

    /// Whether this rule keeps every operation at least as long as `earlier` does. Such a change needs no grace period.
    pub fn keeps_as_long_as(&self, earlier: &Self) -> bool {
        let limit = |rule: &Self| rule.at_latest.unwrap_or(Duration::MAX);
        self.prefix == earlier.prefix && self.after >= earlier.after && limit(self) >= limit(earlier)
    }
}

impl FromStr for ExpiryRule {
    type Err = InvalidExpiryRule;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (prefix, ages) = text.rsplit_once('=').ok_or(InvalidExpiryRule::NoAge)?;
        match ages.split_once("..") {
            Some((after, at_latest)) => Self::new(prefix, parse_age(after)?, Some(parse_age(at_latest)?)),
            None => Self::new(prefix, parse_age(ages)?, None),
        }
    }
}

impl fmt::Display for ExpiryRule {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}={}", self.prefix, format_age(self.after))?;
        match self.at_latest {
            Some(age) => write!(formatter, "..{}", format_age(age)),
            None => Ok(()),
        }
    }
}

impl TryFrom<String> for ExpiryRule {
    type Error = InvalidExpiryRule;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.parse()
    }
}

impl From<ExpiryRule> for String {
    fn from(rule: ExpiryRule) -> Self {
        rule.to_string()
    }
}

/// Whether a prefix is the beginning of a list of rules, such as `jobs/=7d,metrics/`. No subject would match it.
fn contains_rule(prefix: &str) -> bool {
    let values = prefix
        .split('=')
        .skip(1)
        .filter_map(|rest| rest.split_once([',', ';', ' ']));
    values
        .flat_map(|(value, _)| value.split(".."))
        .any(|age| parse_age(age).is_ok_and(|age| age >= AGE_MIN))
}

fn parse_age(text: &str) -> Result<Duration, InvalidExpiryRule> {
    humantime::parse_duration(text).map_err(|_| InvalidExpiryRule::MalformedAge(text.to_owned()))
}

/// Uses the largest unit that loses nothing. The months and years of humantime are no whole numbers of days.
fn format_age(age: Duration) -> String {
    const SECOND: u128 = 1_000_000_000;
    const UNITS: [(u128, &str); 5] = [
        (86_400 * SECOND, "d"),
        (3_600 * SECOND, "h"),
        (60 * SECOND, "m"),
        (SECOND, "s"),
        (SECOND / 1_000, "ms"),
    ];
    let nanos = age.as_nanos();
    let fitting = UNITS
        .into_iter()
        .find(|(length, _)| nanos.is_multiple_of(*length));
    let (length, unit) = fitting.unwrap_or((1, "ns"));
    format!("{}{unit}", nanos / length)
}

/// At most [`RULES_MAX`] rules whose prefixes do not overlap, in the order of their prefixes.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct ExpiryRules(Vec<ExpiryRule>);

impl ExpiryRules {
    /// Checks that the rules fit together.
    pub fn new(mut rules: Vec<ExpiryRule>) -> Result<Self, InvalidExpiryRule> {
        if rules.len() > RULES_MAX {
            return Err(InvalidExpiryRule::TooMany(rules.len()));
        }
        rules.sort_by(|first, second| first.prefix.cmp(&second.prefix));
        for (first, second) in rules.iter().zip(rules.iter().skip(1)) {
            if prefixes_overlap(&first.prefix, &second.prefix) {
                return Err(InvalidExpiryRule::Overlap(
                    first.prefix.clone(),
                    second.prefix.clone(),
                ));
            }
        }
        Ok(Self(rules))
    }

    /// Parses and checks the texts of rules.
    pub fn parse(texts: &[impl AsRef<str>]) -> Result<Self, InvalidExpiryRule> {
        let rules = texts.iter().map(|text| text.as_ref().parse());
        Self::new(rules.collect::<Result<_, _>>()?)
    }

    /// The texts of the rules.
    pub fn texts(&self) -> Vec<String> {
        self.iter().map(ToString::to_string).collect()
    }

    /// Whether there is no rule.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The rules.
    pub fn iter(&self) -> impl Iterator<Item = &ExpiryRule> {
        self.0.iter()
    }
}
