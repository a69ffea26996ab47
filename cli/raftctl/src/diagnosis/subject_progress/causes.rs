//! The reasons for which a subject waits at a consumer. A problem of the consumer counts only if it affects this subject.

use std::num::NonZeroU32;

use raftlog_consumer_model::grouping::{SHALLOW_GROUP, group_of};
use raftlog_health::{HealthFindingKind, ObservedConsumer, words};
use raftlog_proto::v1::{
    ConsumerFilter, ConsumerLimit, ConsumerOrder, GroupWait, Queue, SubjectProgress, SubjectState,
};
use raftlog_time::UnixMicros;
use serde::Serialize;

use crate::{
    diagnosis::consumer_causes, operation::attributes, settings::declaration::milliseconds,
    terminal::text::quote,
};

/// A reason for which a subject waits. Each text is a sentence without its period.
#[derive(Debug, Serialize)]
pub(crate) struct SubjectWaitCause {
    kind: SubjectWaitCauseKind,
    pub(crate) text: String,
    /// The next step, with its command.
    pub(crate) next: String,
}

/// Scripts depend on these names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
enum SubjectWaitCauseKind {
    Paused,
    Stalled,
    Parked,
    Failing,
    HungHandler,
    Blocked,
    Unserved,
    NoWorkers,
    Scheduled,
    Postponed,
    Limited,
    GroupLimit,
    GroupPriority,
    TooManyGroups,
    Backlog,
}

impl SubjectWaitCause {
    /// The other causes are part of normal work, and are transient.
    pub(super) fn is_problem(&self) -> bool {
        !matches!(
            self.kind,
            SubjectWaitCauseKind::Scheduled
                | SubjectWaitCauseKind::Postponed
                | SubjectWaitCauseKind::Limited
                | SubjectWaitCauseKind::GroupLimit
                | SubjectWaitCauseKind::GroupPriority
                | SubjectWaitCauseKind::TooManyGroups
                | SubjectWaitCauseKind::Backlog
        )
    }
}

pub(super) fn find(
    observed: &ObservedConsumer,
    queue: &SubjectProgress,
    subject: &str,
) -> Vec<SubjectWaitCause> {
    let case = SubjectDiagnosis {
        observed,
        name: &observed.consumer.name,
        queue,
        subject,
    };
    let paused = case.finding(HealthFindingKind::ConsumerPaused, SubjectWaitCauseKind::Paused);
    let candidates = match queue.state() {
        SubjectState::Done | SubjectState::Unspecified => Vec::new(),
        SubjectState::Scheduled => vec![Some(case.scheduled()), paused],
        SubjectState::Waiting if queue.deferred && !queue.out_of_range => vec![case.ordinary_wait(), paused],
        SubjectState::Leased => vec![case.hung_handler(), case.failed()],
        SubjectState::Ready | SubjectState::Waiting | SubjectState::Parked | SubjectState::Behind => vec![
            case.stalled(),
            case.failed(),
            case.blocked(),
            case.hung_handler(),
            paused,
            case.no_workers().or_else(|| case.unserved()),
        ],
    };
    let mut causes: Vec<SubjectWaitCause> = candidates.into_iter().flatten().collect();
    let of_group = case.group_waits();
    if causes.is_empty() {
        causes.extend(if of_group.is_empty() {
            case.ordinary_wait()
        } else {
            case.limited()
        });
    }
    causes.extend(of_group);
    causes
}

/// One subject at one consumer.
struct SubjectDiagnosis<'a> {
    observed: &'a ObservedConsumer,
    name: &'a str,
    queue: &'a SubjectProgress,
    subject: &'a str,
}

impl SubjectDiagnosis<'_> {
    /// The consumer's finding about this problem, if it has one.
    fn finding(&self, problem: HealthFindingKind, kind: SubjectWaitCauseKind) -> Option<SubjectWaitCause> {
        let mut findings = self.observed.findings().into_iter();
        let finding = findings.find(|finding| finding.problem == problem)?;
        Some(SubjectWaitCause {
            kind,
            text: finding.cause,
            next: finding.next,
        })
    }

    fn has_one_queue(&self) -> bool {
        let settings = self.observed.consumer.settings.as_ref();
        settings.is_some_and(|settings| settings.order() == ConsumerOrder::Log)
    }

    /// The command that retries the queue. People copy it, so it has the subject only if no shell gives that another meaning.
    fn retry_command(&self) -> String {
        let name = self.name;
        if self.has_one_queue() {
            return format!("`raftctl consumer retry {name} --all`");
        }
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"/._-:".contains(&byte);
        let is_word = self.subject.bytes().all(is_plain) && !self.subject.starts_with('-');
        let subject = if is_word { self.subject } else { "SUBJECT" };
        format!("`raftctl consumer retry {name} --subject {subject}`")
    }

    fn failure_advice(&self, index: u64) -> String {
        let name = self.name;
        format!(
            "correct the failure and run {}, or, if no worker need ever get the operation, run `raftctl consumer drop {name} {index}`",
            self.retry_command()
        )
    }

    fn with_next_attempt(&self, text: &str) -> String {
        let next = consumer_causes::next_attempt(self.observed, self.queue.next_attempt_time_micros);
        format!("{text}{}", next.unwrap_or_default())
    }

    /// The causes that only a consumer with groups has.
    fn group_waits(&self) -> Vec<SubjectWaitCause> {
        // A group whose operation the position has passed has its place already.
        let is_unreached = self.queue.state() == SubjectState::Behind && !self.is_passed();
        let without_room = self.finding(
            HealthFindingKind::ConsumerTooManyGroups,
            SubjectWaitCauseKind::TooManyGroups,
        );
        let causes = [self.group_wait(), without_room.filter(|_| is_unreached)];
        causes.into_iter().flatten().collect()
    }

    fn group_wait(&self) -> Option<SubjectWaitCause> {
        let name = self.name;
        let group = match self.queue.group.as_deref()? {
            SHALLOW_GROUP => "the group of the shorter subjects".to_owned(),
            group => format!("its group {}", quote(group.as_bytes())),
        };
        match self.queue.group_wait() {
            GroupWait::Unspecified => None,
            GroupWait::Limit => Some(SubjectWaitCause {
                kind: SubjectWaitCauseKind::GroupLimit,
                text: format!(
                    "It waits for a lease to end, because {group} has reached the limit max_leases_per_group {}",
                    self.observed.consumer.settings.as_ref()?.max_leases_per_group()
                ),
                next: format!(
                    "wait, or let each group have more leases with the flag --max-leases-per-group of `raftctl consumer add {name}`"
                ),
            }),
            GroupWait::Priority => Some(SubjectWaitCause {
                kind: SubjectWaitCauseKind::GroupPriority,
                text: format!("It waits because a group with a higher priority than {group} has work"),
                next: format!(
                    "wait, or add workers; `raftctl consumer groups {name}` shows the groups with their priorities"
                ),
            }),
        }
    }

    /// The limit of the subject's own group is a cause of its own.
    fn limited(&self) -> Option<SubjectWaitCause> {
        if self.observed.status().limited_by() == ConsumerLimit::MaxLeasesPerGroup {
            return None;
        }
        Some(SubjectWaitCause {
            kind: SubjectWaitCauseKind::Limited,
            text: format!(
                "It waits for its turn, because the consumer is limited by {}",
                self.observed.reached_limit()?
            ),
            next: self.observed.limit_remedy()?,
        })
    }

    fn scheduled(&self) -> SubjectWaitCause {
        let name = self.name;
        let due = self.queue.due_time_micros;
        let left = words::time(milliseconds(
            UnixMicros(due) - UnixMicros(self.observed.time_micros),
        ));
        let until = attributes::time(due).map(|time| format!(" until {time}, which is in {left}"));
        SubjectWaitCause {
            kind: SubjectWaitCauseKind::Scheduled,
            text: format!("The operation is scheduled{}", until.unwrap_or_default()),
            next: format!("wait; `raftctl consumer show {name}` shows the delay"),
        }
    }

    fn stalled(&self) -> Option<SubjectWaitCause> {
        let name = self.name;
        let is_behind = self.queue.state() == SubjectState::Behind;
        let gap = self.finding(
            HealthFindingKind::ConsumerOutOfRange,
            SubjectWaitCauseKind::Stalled,
        );
        if self.queue.out_of_range {
            // The consumer itself stalls only when it reaches the gap.
            return Some(gap.unwrap_or_else(|| SubjectWaitCause {
                kind: SubjectWaitCauseKind::Stalled,
                text: "No member has the operations from that index on any more".to_owned(),
                next: format!(
                    "start members that are down, which may have them, and see `raftctl consumer show {name}`"
                ),
            }));
        }
        // A gap in the backlog of a group stops only that group, whose subjects are out of range themselves.
        let stops_all = self.has_one_queue()
            || (self.observed.status().next_kept_index > 0 && !self.observed.has_groups());
        let full = self.finding(
            HealthFindingKind::ConsumerTooManyQueues,
            SubjectWaitCauseKind::Stalled,
        );
        let damage = self.finding(
            HealthFindingKind::ConsumerChunkDamaged,
            SubjectWaitCauseKind::Stalled,
        );
        gap.filter(|_| stops_all)
            .or(full.filter(|_| !self.has_room_in_group()))
            .or(damage)
            .filter(|_| is_behind)
    }

    /// Whether the position has passed the subject's operation, and the stuck queues that the leader names are all of other groups.
    fn has_room_in_group(&self) -> bool {
        let consumer = &self.observed.consumer;
        let depth = consumer
            .settings
            .as_ref()
            .and_then(|it| NonZeroU32::new(it.group_depth()));
        let Some(depth) = depth else {
            return false;
        };
        let causes = consumer.causes.iter();
        let oldest = causes.flat_map(|it| [&it.oldest_failing, &it.oldest_postponed, &it.oldest_delayed]);
        let mut stuck = oldest.flatten().chain(&self.observed.parked);
        self.is_passed()
            && stuck.all(|queue| group_of(&queue.subject, depth) != group_of(self.subject, depth))
    }

    /// Whether the consumer's position has passed the subject's next operation.
    fn is_passed(&self) -> bool {
        self.queue.index <= self.observed.status().position
    }

    fn failed(&self) -> Option<SubjectWaitCause> {
        let has_failed = !self.queue.deferred && (self.queue.attempts > 0 || !self.queue.error.is_empty());
        let (kind, text) = match self.queue.state() {
            SubjectState::Parked => (
                SubjectWaitCauseKind::Parked,
                "The subject waits with all its later operations until it is retried",
            ),
            SubjectState::Ready | SubjectState::Leased | SubjectState::Waiting if has_failed => (
                SubjectWaitCauseKind::Failing,
                "The operation is tried again, and later ones wait meanwhile",
            ),
            _ => return None,
        };
        Some(SubjectWaitCause {
            kind,
            text: self.with_next_attempt(text),
            next: self.failure_advice(self.queue.index),
        })
    }

    fn blocked(&self) -> Option<SubjectWaitCause> {
        if !self.has_one_queue() || self.queue.state() != SubjectState::Behind {
            return None;
        }
        let failing = self.observed.consumer.causes.as_ref()?.oldest_failing.as_ref();
        let first = self.observed.parked.first().or(failing)?;
        Some(SubjectWaitCause {
            kind: SubjectWaitCauseKind::Blocked,
            text: format!(
                "The consumer has the order log, and another subject blocks it at {}",
                consumer_causes::failure(first)
            ),
            next: self.failure_advice(first.index),
        })
    }

    fn hung_handler(&self) -> Option<SubjectWaitCause> {
        let causes = self.observed.consumer.causes.as_ref()?;
        let is_own = |queue: &Queue| self.has_one_queue() || queue.subject == self.subject;
        let candidates = [
            (
                causes.longest_leased.as_ref(),
                HealthFindingKind::ConsumerLongLease,
            ),
            (
                causes.oldest_failing.as_ref(),
                HealthFindingKind::ConsumerWaitsForWorker,
            ),
        ];
        let mut own = candidates
            .into_iter()
            .filter(|(queue, _)| queue.is_some_and(is_own));
        own.find_map(|(_, problem)| self.finding(problem, SubjectWaitCauseKind::HungHandler))
    }

    fn no_workers(&self) -> Option<SubjectWaitCause> {
        (self.observed.has_workers() != Some(true)).then(|| SubjectWaitCause {
            kind: SubjectWaitCauseKind::NoWorkers,
            text: format!("No worker pulls (last pull: {})", self.observed.last_pull()),
            next: "start the consumer's workers, and look for refused calls in their logs".to_owned(),
        })
    }

    fn unserved(&self) -> Option<SubjectWaitCause> {
        let consumer = &self.observed.consumer;
        let status = self.observed.status();
        let entries = self.entries_in(consumer.settings.as_ref()?.filter.as_ref());
        let unserved = self.entries_in(consumer.causes.as_ref()?.unserved.as_ref());
        let is_entry_unserved = unserved > 0 && unserved >= entries;
        let is_queue_unserved =
            self.queue.state() == SubjectState::Ready && status.unserved_queues >= status.ready;
        let cause = self.finding(
            HealthFindingKind::ConsumerUnserved,
            SubjectWaitCauseKind::Unserved,
        );
        cause.filter(|_| is_entry_unserved || is_queue_unserved)
    }

    /// The number of entries of a filter that have the subject.
    fn entries_in(&self, filter: Option<&ConsumerFilter>) -> usize {
        let Some(filter) = filter else {
            return 0;
        };
        let subjects = filter.subjects.iter().filter(|it| it.as_str() == self.subject);
        let prefixes = filter
            .prefixes
            .iter()
            .filter(|it| self.subject.starts_with(it.as_str()));
        subjects.chain(prefixes).count()
    }

    /// The cause if nothing is wrong.
    fn ordinary_wait(&self) -> Option<SubjectWaitCause> {
        let name = self.name;
        let wait = if self.queue.postponed {
            format!(
                "Workers have postponed the operation {}",
                words::count(self.queue.postponements.into(), "time")
            )
        } else {
            "The queue waits for its next attempt, and no error is known".to_owned()
        };
        let limited = self.limited();
        match self.queue.state() {
            SubjectState::Ready | SubjectState::Behind if limited.is_some() => limited,
            SubjectState::Waiting => Some(SubjectWaitCause {
                kind: SubjectWaitCauseKind::Postponed,
                text: self.with_next_attempt(&wait),
                next: format!("wait, or end the wait with {}", self.retry_command()),
            }),
            SubjectState::Ready | SubjectState::Behind => Some(SubjectWaitCause {
                kind: SubjectWaitCauseKind::Backlog,
                text: format!("No worker has reached it yet: {}", self.observed.summary()),
                next: format!("wait; if that lasts, see `raftctl consumer show {name}`"),
            }),
            _ => None,
        }
    }
}
