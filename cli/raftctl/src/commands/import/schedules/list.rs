//! The last state of each schedule in the input. The operations wait in a temporary file, and only a few numbers for each in memory.

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    io::{BufRead as _, BufReader, BufWriter, Seek as _, Write as _},
};

use anyhow::{Context as _, ensure};
use raftlog_client::{Error, NewOperation};
use raftlog_proto::{TAGS_HEADER, v1};
use raftlog_replicate_log::schedule::{
    CheckedScheduleOperation, ORIGINAL_SET_TIME, SCHEDULE_PREFIX, ScheduleRecord, ScheduleSeries,
    ScheduleSetting, ScheduleSubject, ScheduleTime,
};
use raftlog_time::UnixMicros;
use serde::{Deserialize, Serialize};
use tempfile::SpooledTempFile;
use xxhash_rust::xxh3::{xxh3_64_with_seed, xxh3_128};

use super::super::{
    formats::ImportRefusal,
    operation::now_micros,
    source::{temporary_file, temporary_file_failure},
    tags,
};
use crate::{
    operation::{attributes, json_line::JsonLineOperation},
    settings::flags,
};

/// When a setting was made in its first cluster, if it is a copy.
pub(super) fn first_set_micros(setting: &ScheduleSetting) -> Option<u64> {
    Some(flags::time(setting.headers.get(ORIGINAL_SET_TIME)?)?.start_micros())
}

/// This many take about 530 MiB.
const SCHEDULES_MAX: usize = 14_000_000;
/// A group of several schedules has lines of at most this size, so it fits into one submission.
const GROUP_BYTES_MAX: usize = 512 << 10;

/// An operation of a schedule.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct ImportedSchedule {
    pub(super) line: u64,
    /// `$schedule/SUBJECT#NAME`.
    pub(super) subject: String,
    /// When it was first set, or when it has ended.
    pub(super) time_micros: u64,
    /// `None` if it has ended.
    pub(super) setting: Option<ImportedScheduleSetting>,
    /// The time of its last firing in the input; 0 without one.
    pub(super) fired_micros: u64,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct ImportedScheduleSetting {
    due_micros: u64,
    /// Of a series.
    cron_and_zone: Option<(String, String)>,
    tags: Vec<String>,
    headers: BTreeMap<String, String>,
    data_hex: String,
}

impl ImportedSchedule {
    fn of(line: u64, printed: &JsonLineOperation, tag_from: &[String]) -> anyhow::Result<Self> {
        let parts =
            ScheduleSubject::parse(&printed.subject).context("`subject` lacks the name of its schedule")?;
        ScheduleSubject::new(parts.subject, parts.name)?;
        let time = printed.time.as_deref().and_then(flags::time);
        let time = time.context("the operation of a schedule needs its `time`, or --skip-schedules")?;
        let mut schedule = Self {
            line,
            subject: printed.subject.clone(),
            time_micros: time.start_micros(),
            setting: None,
            fired_micros: 0,
        };
        if printed.is_tombstone() {
            return Ok(schedule);
        }
        match ScheduleRecord::decode(&printed.data).context("`data` are not those of a schedule")? {
            ScheduleRecord::Setting(setting) => {
                let due_micros = setting.due_time(UnixMicros(schedule.time_micros)).0;
                schedule.time_micros = first_set_micros(&setting).unwrap_or(schedule.time_micros);
                let mut headers = setting.headers;
                headers.extend(printed.headers.clone());
                ensure!(
                    !headers.contains_key(TAGS_HEADER),
                    "`headers.{TAGS_HEADER}` is no header: give `tags`"
                );
                let set_time = attributes::time(schedule.time_micros).context("`time` is out of range")?;
                headers.insert(ORIGINAL_SET_TIME.to_owned(), set_time);
                schedule.setting = Some(ImportedScheduleSetting {
                    due_micros,
                    cron_and_zone: setting.series.map(|it| (it.cron, it.time_zone)),
                    tags: tags::with_headers(&printed.tags, &headers, tag_from)?
                        .tags()
                        .to_vec(),
                    headers,
                    data_hex: hex::encode(&setting.data),
                });
            }
            ScheduleRecord::Fired { .. } => schedule.fired_micros = schedule.time_micros,
            ScheduleRecord::Cancelled | ScheduleRecord::Failed { .. } => {}
        }
        Ok(schedule)
    }

    pub(super) fn is_series(&self) -> bool {
        self.setting.as_ref().is_some_and(|it| it.cron_and_zone.is_some())
    }

    pub(super) fn check_limits(&self) -> Result<(), Error> {
        let Some(setting) = &self.setting else {
            return Ok(());
        };
        let mut headers = setting.headers.clone();
        if !setting.tags.is_empty() {
            headers.insert(TAGS_HEADER.to_owned(), setting.tags.join(","));
        }
        let operation = v1::NewOperation {
            data: setting.record().encode(),
            subject: self.subject.clone(),
            headers,
        };
        let checked = CheckedScheduleOperation::new(&operation, UnixMicros(now_micros()));
        checked.map(drop).map_err(|why| {
            Error::Invalid(format!(
                "line {} has a pending schedule that cannot be set with the header {ORIGINAL_SET_TIME}: {why}; remove the lines of this \
                 schedule, and set it yourself",
                self.line
            ))
        })
    }

    /// Its setting or cancellation. The SDK has no call that gives a series its first due time.
    pub(super) fn operation(&self) -> NewOperation {
        let Some(setting) = &self.setting else {
            return NewOperation::new(ScheduleRecord::Cancelled.encode()).subject(&self.subject);
        };
        let operation = NewOperation::new(setting.record().encode())
            .subject(&self.subject)
            .tags(&setting.tags);
        let headers = setting.headers.iter();
        headers.fold(operation, |operation, (name, value)| {
            operation.header(name, value)
        })
    }
}

impl ImportedScheduleSetting {
    /// The data of the setting, as a client sends them.
    fn record(&self) -> ScheduleRecord {
        ScheduleRecord::Setting(ScheduleSetting {
            time: ScheduleTime::AtMicros(self.due_micros),
            series: self
                .cron_and_zone
                .clone()
                .map(|(cron, time_zone)| ScheduleSeries {
                    cron,
                    time_zone,
                    follows: None,
                }),
            headers: BTreeMap::new(),
            data: hex::decode(&self.data_hex)
                .expect("this process has encoded it")
                .into(),
        })
    }
}

/// When the input has set each schedule, as hashes of up to about 150 MiB. A setting that has no room counts as another cluster's.
#[derive(Default)]
pub(super) struct ImportedSettingTimes(HashSet<u64>);

impl ImportedSettingTimes {
    fn add(&mut self, subject: &str, set_micros: u64) {
        if self.0.len() < SCHEDULES_MAX {
            self.0.insert(xxh3_64_with_seed(subject.as_bytes(), set_micros));
        }
    }

    pub(super) fn contains(&self, subject: &str, set_micros: u64) -> bool {
        self.0
            .contains(&xxh3_64_with_seed(subject.as_bytes(), set_micros))
    }
}

#[derive(Clone, Copy, Default)]
struct LastScheduleOperation {
    /// Its place among the operations of all schedules, from 1.
    number: u64,
    fired_micros: u64,
}

pub(in super::super) struct ImportScheduleCollector {
    file: BufWriter<SpooledTempFile>,
    count: u64,
    /// By the hash of the subject.
    last: HashMap<u128, LastScheduleOperation>,
    settings: ImportedSettingTimes,
    latest_micros: u64,
}

impl ImportScheduleCollector {
    pub(in super::super) fn new() -> Self {
        Self {
            file: BufWriter::new(temporary_file()),
            count: 0,
            last: HashMap::new(),
            settings: ImportedSettingTimes::default(),
            latest_micros: 0,
        }
    }

    /// Takes the next operation, which may have any subject.
    pub(in super::super) fn add(
        &mut self,
        line: u64,
        printed: &JsonLineOperation,
        tag_from: &[String],
    ) -> anyhow::Result<()> {
        if !printed.subject.starts_with(SCHEDULE_PREFIX) {
            return Ok(());
        }
        let schedule = ImportedSchedule::of(line, printed, tag_from)?;
        if schedule.setting.is_some() || printed.is_tombstone() {
            self.settings.add(&schedule.subject, schedule.time_micros);
        }
        self.count += 1;
        self.latest_micros = self.latest_micros.max(schedule.time_micros);
        let last = self
            .last
            .entry(xxh3_128(schedule.subject.as_bytes()))
            .or_default();
        last.number = self.count;
        last.fired_micros = last.fired_micros.max(schedule.fired_micros);
        ensure!(
            self.last.len() <= SCHEDULES_MAX,
            "an input has at most {SCHEDULES_MAX} schedules, so export fewer prefixes at a time"
        );
        let written = writeln!(self.file, "{}", serde_json::to_string(&schedule)?);
        Ok(written.map_err(|error| ImportRefusal(temporary_file_failure(error)))?)
    }

    pub(in super::super) fn finish(self) -> Result<ImportScheduleList, Error> {
        Ok(ImportScheduleList {
            file: BufReader::new(self.file.into_inner().map_err(failure)?),
            count: 0,
            next_line: None,
            last: self.last,
            settings: self.settings,
            latest_micros: self.latest_micros,
        })
    }
}

pub(in super::super) struct ImportScheduleList {
    file: BufReader<SpooledTempFile>,
    /// The number of operations that were read.
    count: u64,
    /// A schedule that had no room in its group, and the size of its line.
    next_line: Option<(ImportedSchedule, usize)>,
    last: HashMap<u128, LastScheduleOperation>,
    pub(super) settings: ImportedSettingTimes,
    pub(super) latest_micros: u64,
}

impl ImportScheduleList {
    pub(super) fn rewind(&mut self) -> Result<(), Error> {
        self.count = 0;
        self.file.rewind().map_err(failure)
    }

    /// It is empty at the end.
    pub(super) fn next_group(&mut self, count_max: usize) -> Result<Vec<ImportedSchedule>, Error> {
        let mut group = Vec::new();
        let mut group_bytes = 0;
        while group.len() < count_max
            && let Some((schedule, bytes)) = self.next_schedule()?
        {
            group_bytes += bytes;
            if group_bytes > GROUP_BYTES_MAX && !group.is_empty() {
                self.next_line = Some((schedule, bytes));
                break;
            }
            group.push(schedule);
        }
        Ok(group)
    }

    fn next_schedule(&mut self) -> Result<Option<(ImportedSchedule, usize)>, Error> {
        if let Some(next) = self.next_line.take() {
            return Ok(Some(next));
        }
        for line in (&mut self.file).lines() {
            let line = line.map_err(failure)?;
            let mut schedule: ImportedSchedule = serde_json::from_str(&line).map_err(failure)?;
            self.count += 1;
            let last = self.last.get(&xxh3_128(schedule.subject.as_bytes()));
            if let Some(last) = last.filter(|last| last.number == self.count) {
                schedule.fired_micros = last.fired_micros;
                return Ok(Some((schedule, line.len())));
            }
        }
        Ok(None)
    }
}

fn failure(error: impl std::fmt::Display) -> Error {
    Error::Failed(temporary_file_failure(error))
}
