//! A filter does not select the schedules of its subjects. An export says so if some are pending, so that an import does not lose them.

use std::time::Duration;

use bytes::Bytes;
use raftlog_archive::schedule_count::PendingScheduleCounter;
use raftlog_client::{Error, OperationLog, ScheduleListQuery, Selection};
use raftlog_model::attributes::{TagFilter, TagSet};
use raftlog_proto::{
    SUBJECT_BYTES_MAX,
    schedule::{SCHEDULE_PREFIX, ScheduleSubject},
};
use raftlog_time::UnixMicros;

use crate::cluster::retained::read_retained;

/// A search through schedules that have ended stops after this many pages, and takes the rest for pending.
const PAGES_MAX: usize = 16;
/// An export of recent operations does not wait longer for a replicator that may keep older ones.
const HOLDER_WAIT: Duration = Duration::from_secs(1);

/// Where an export ends.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ExportEnd {
    /// Its last index, unless it reads to the present.
    pub(crate) to: Option<u64>,
    /// It may stop at any earlier index, so every schedule that was set counts.
    pub(crate) is_limited: bool,
    pub(crate) is_stale: bool,
}

/// The schedules that the subjects of a filter may have, and that it does not select.
#[derive(Debug, Default)]
pub(crate) struct OmittedSchedules {
    /// The prefixes that would select them.
    pub(crate) prefixes: Vec<String>,
    queries: Vec<ScheduleListQuery>,
    /// Only the schedules whose operations will match these count.
    tags: Option<TagFilter>,
}

impl OmittedSchedules {
    /// A filter with tags selects no schedule, whatever its prefixes are.
    pub(crate) fn of_tagged_filter(
        subjects: &[String],
        prefixes: &[String],
        tags: Option<TagFilter>,
    ) -> Self {
        let has_only_tags = tags.is_some() && subjects.is_empty() && prefixes.is_empty();
        let prefixes = if has_only_tags { &[String::new()] } else { prefixes };
        let is_of_user = |text: &&String| !text.starts_with('$');
        let of_subjects = subjects.iter().filter(is_of_user).map(|subject| {
            let prefix = ScheduleSubject { subject, name: "" }.to_string();
            (prefix, ScheduleListQuery::of_subject(subject))
        });
        let of_prefixes = prefixes.iter().filter(is_of_user).map(|prefix| {
            (
                format!("{SCHEDULE_PREFIX}{prefix}"),
                ScheduleListQuery::of_prefix(prefix),
            )
        });
        let is_selected =
            |needed: &str| tags.is_none() && prefixes.iter().any(|given| needed.starts_with(given.as_str()));
        // A subject that leaves no room for a name has no schedules.
        let omitted = of_subjects
            .chain(of_prefixes)
            .filter(|(needed, _)| needed.len() < SUBJECT_BYTES_MAX && !is_selected(needed));
        let (prefixes, queries) = omitted.unzip();
        Self {
            prefixes,
            queries,
            tags,
        }
    }

    /// Whether a setting with these tags counts.
    pub(crate) fn has_tags(&self, tags: &[String]) -> bool {
        let matches = |filter: &TagFilter| TagSet::new(tags).is_ok_and(|own| filter.matches(own.tags()));
        self.tags.as_ref().is_none_or(matches)
    }

    pub(crate) fn covers(&self, subject: &str) -> bool {
        self.prefixes
            .iter()
            .any(|prefix| subject.starts_with(prefix.as_str()))
    }

    /// Whether some are pending at the end of an export. If the log cannot tell, they count as pending.
    pub(crate) async fn may_be_pending(&self, log: &OperationLog, end: ExportEnd) -> bool {
        if self.prefixes.is_empty() {
            return false;
        }
        let log = log.clone().waiting_for_holders(HOLDER_WAIT);
        let search = |from| {
            let log = &log;
            async move {
                match end {
                    ExportEnd {
                        to: None,
                        is_limited: false,
                        is_stale: false,
                    } if self.tags.is_none() => self.are_listed(log, from).await,
                    _ => self.are_set(log, from, end).await,
                }
            }
        };
        read_retained(1, search).await.map_or(true, |(found, _)| found)
    }

    async fn are_listed(&self, log: &OperationLog, from: u64) -> Result<bool, Error> {
        for query in &self.queries {
            let mut next = Some(query.clone().from_index(from).limit(1));
            for _ in 0..PAGES_MAX {
                let Some(query) = next.take() else { break };
                let page = log.schedules(query).await?;
                if !page.schedules.is_empty() {
                    return Ok(true);
                }
                next = page.next;
            }
            if next.is_some() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Reads the operations of the schedules, because the list shows only the present and no tags, and needs a leader.
    async fn are_set(&self, log: &OperationLog, from: u64, end: ExportEnd) -> Result<bool, Error> {
        let to = end.to.unwrap_or(u64::MAX);
        if from > to {
            return Ok(false);
        }
        let all = Selection::new().allow_stale(end.is_stale).skip_expired(true);
        let selection = self.prefixes.iter().fold(all, Selection::prefix);
        let mut read = log.read_selected(selection.from_index(from));
        let mut pending = PendingScheduleCounter::due_through(UnixMicros(u64::MAX));
        for _ in 0..PAGES_MAX {
            let Some(batch) = read.next().await? else {
                return Ok(pending.count().count > 0);
            };
            for operation in &batch.operations {
                if operation.index > to {
                    return Ok(pending.count().count > 0);
                }
                if !self.has_tags(&operation.tags) {
                    // It ends or replaces what was set.
                    pending.add(&operation.subject, UnixMicros(0), &Bytes::new());
                } else if end.is_limited {
                    return Ok(true);
                } else {
                    pending.add(&operation.subject, UnixMicros(0), &operation.data);
                }
            }
        }
        Ok(true)
    }
}

/// How an export gets the schedules of these prefixes.
pub(crate) fn advice(prefixes: &[String]) -> String {
    let flag = |prefix: &String| format!("--prefix {}", crate::terminal::text::quote(prefix.as_bytes()));
    let flags: Vec<String> = prefixes.iter().map(flag).collect();
    format!("export with {} too, and without --tags", flags.join(" "))
}

/// For an export without a line that could say it.
pub(crate) fn warn(prefixes: &[String]) {
    eprintln!(
        "raftctl: these subjects may have pending schedules: to get them, {}",
        advice(prefixes)
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn schedules_are_omitted_unless_a_prefix_selects_them() {
        let prefixes = ["a/", "b/", "$schedule/b"].map(str::to_owned);
        let omitted = OmittedSchedules::of_tagged_filter(&["s".to_owned(), "b1".to_owned()], &prefixes, None);
        assert_eq!(omitted.prefixes, ["$schedule/s#", "$schedule/a/"]);
        assert!(omitted.covers("$schedule/s#n") && !omitted.covers("$schedule/st#n"));
    }

    #[test]
    fn tags_omit_every_schedule_that_has_them() {
        let of = |prefixes: &[String]| {
            OmittedSchedules::of_tagged_filter(&[], prefixes, TagFilter::parse(&["a"]).unwrap())
        };
        assert_eq!(
            of(&["p".to_owned(), "$schedule/p".to_owned()]).prefixes,
            ["$schedule/p"]
        );
        let omitted = of(&[]);
        assert_eq!(omitted.prefixes, ["$schedule/"]);
        assert!(omitted.has_tags(&["a".to_owned()]) && !omitted.has_tags(&["b".to_owned()]));
    }

    #[tokio::test]
    async fn schedules_count_as_pending_if_the_log_does_not_answer() {
        let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let endpoint = raftlog_client::Endpoint::parse(&silent.local_addr().unwrap().to_string()).unwrap();
        let options = raftlog_client::Options {
            timeout: Duration::from_millis(100),
            ..raftlog_client::Options::default()
        };
        let log = OperationLog::new(vec![endpoint], options).unwrap();
        let omitted = OmittedSchedules::of_tagged_filter(&["s".to_owned()], &[], None);
        for to in [None, Some(1)] {
            let end = ExportEnd {
                to,
                ..ExportEnd::default()
            };
            assert!(Box::pin(omitted.may_be_pending(&log, end)).await);
        }
    }
}
