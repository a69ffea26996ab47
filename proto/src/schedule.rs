//! The operations by which a client sets and cancels a schedule. `NewOperation` in `operations.proto` describes them.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use serde_json::json;

use crate::{SUBJECT_BYTES_MAX, v1};

/// The subjects of all schedules begin with this.
pub const SCHEDULE_PREFIX: &str = "$schedule/";
/// The header of a fired operation that has the index of its setting. Any client can set it too.
pub const SCHEDULED_BY_HEADER: &str = "scheduled-by";
/// The header of a series' event that has its due time, in RFC 3339 and UTC. Any client can set it on other events.
pub const SCHEDULED_FOR_HEADER: &str = "scheduled-for";
/// Ten years, with three leap days.
pub const SCHEDULE_AHEAD_MAX: Duration = Duration::from_hours(24 * 3_653);
/// A key in the metadata of `INVALID_OPERATION` for a submission with a schedule. Without it, the SDKs of version 0.5.0
/// report that the server is too old.
pub const SCHEDULES_SUPPORTED: &str = "schedules";

const NAME_SEPARATOR: char = '#';
const NAME_BYTES_MAX: usize = 64;
const SUBJECT_AND_NAME_BYTES_MAX: usize =
    SUBJECT_BYTES_MAX - SCHEDULE_PREFIX.len() - NAME_SEPARATOR.len_utf8();

/// The due time of a schedule, as its client gave it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ScheduleTime {
    /// This many microseconds after the time of the setting.
    AfterMicros(u64),
    /// This Unix time in microseconds.
    AtMicros(u64),
}

impl ScheduleTime {
    /// The Unix time at which the schedule is due, if its setting has that time. It is not 0, which means no time in responses.
    pub fn due_micros(self, operation_time_micros: u64) -> u64 {
        match self {
            Self::AfterMicros(delay) => operation_time_micros.saturating_add(delay),
            Self::AtMicros(time) => time.max(1),
        }
    }
}

/// Why a subject and a name cannot identify a schedule. The texts do not quote them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum InvalidScheduleSubject {
    /// The subject is empty or reserved.
    Subject,
    /// The name is missing, too long, or has another character.
    Name,
    /// The two are too long together.
    Length,
}

impl fmt::Display for InvalidScheduleSubject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Subject => f.write_str("a schedule needs a subject that does not begin with '$'"),
            Self::Name => write!(
                f,
                "the name of a schedule has 1 to {NAME_BYTES_MAX} of a-z, 0-9, '.', '_' and '-'"
            ),
            Self::Length => write!(
                f,
                "the subject and the name of a schedule have at most {SUBJECT_AND_NAME_BYTES_MAX} bytes together: shorten one of them"
            ),
        }
    }
}

impl std::error::Error for InvalidScheduleSubject {}

/// The parts of `$schedule/SUBJECT#NAME`, which is also how it is displayed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ScheduleSubject<'a> {
    /// The subject of the future operation.
    pub subject: &'a str,
    /// Distinguishes the schedules of that subject.
    pub name: &'a str,
}

impl<'a> ScheduleSubject<'a> {
    /// Checks the parts.
    pub fn new(subject: &'a str, name: &'a str) -> Result<Self, InvalidScheduleSubject> {
        if subject.is_empty() || subject.starts_with('$') {
            return Err(InvalidScheduleSubject::Subject);
        }
        let is_allowed = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'.' | b'_' | b'-');
        if !(1..=NAME_BYTES_MAX).contains(&name.len()) || !name.bytes().all(is_allowed) {
            return Err(InvalidScheduleSubject::Name);
        }
        if subject.len() + name.len() > SUBJECT_AND_NAME_BYTES_MAX {
            return Err(InvalidScheduleSubject::Length);
        }
        Ok(Self { subject, name })
    }

    /// Splits the subject of a schedule at its last `#`, without checking the parts. It is `None` for other subjects.
    pub fn parse(text: &'a str) -> Option<Self> {
        let (subject, name) = text.strip_prefix(SCHEDULE_PREFIX)?.rsplit_once(NAME_SEPARATOR)?;
        Some(Self { subject, name })
    }

    /// The operation that sets or replaces the schedule. `data` and `headers` are those of the future operation.
    pub fn setting(
        self,
        time: ScheduleTime,
        data: &[u8],
        headers: BTreeMap<String, String>,
    ) -> v1::NewOperation {
        let line = match time {
            ScheduleTime::AfterMicros(micros) => format!("{{\"after_micros\":{micros}}}\n"),
            ScheduleTime::AtMicros(micros) => format!("{{\"at_micros\":{micros}}}\n"),
        };
        self.operation(&line, data, headers)
    }

    /// Like [`ScheduleSubject::setting`], for a series. Its zone is UTC by default. Only the leader checks the two texts.
    pub fn series(
        self,
        cron: &str,
        time_zone: Option<&str>,
        data: &[u8],
        headers: BTreeMap<String, String>,
    ) -> v1::NewOperation {
        let zone = time_zone.map_or_default(|name| format!(",\"time_zone\":{}", json!(name)));
        let line = format!("{{\"cron\":{}{zone}}}\n", json!(cron));
        self.operation(&line, data, headers)
    }

    fn operation(self, line: &str, data: &[u8], headers: BTreeMap<String, String>) -> v1::NewOperation {
        v1::NewOperation {
            data: [line.as_bytes(), data].concat().into(),
            subject: self.to_string(),
            headers,
        }
    }

    /// The operation that cancels the schedule.
    pub fn cancellation(self) -> v1::NewOperation {
        v1::NewOperation {
            data: Bytes::from_static(br#"{"cancel":true}"#),
            subject: self.to_string(),
            headers: BTreeMap::new(),
        }
    }
}

impl fmt::Display for ScheduleSubject<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{SCHEDULE_PREFIX}{}{NAME_SEPARATOR}{}",
            self.subject, self.name
        )
    }
}

/// The subject to which an operation belongs for permissions and erasure: `S` for `$schedule/S#N`, and otherwise its own.
pub fn owning_subject(subject: &str) -> &str {
    ScheduleSubject::parse(subject).map_or(subject, |schedule| schedule.subject)
}

/// The text that an access rule has to cover for this subject or prefix. Like [`owning_subject`], but also `P` for `$schedule/P`.
pub fn owning_prefix(text: &str) -> &str {
    let Some(rest) = text.strip_prefix(SCHEDULE_PREFIX) else {
        return text;
    };
    rest.rsplit_once(NAME_SEPARATOR)
        .map_or(rest, |(subject, _)| subject)
}
