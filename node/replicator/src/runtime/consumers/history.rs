//! Answers the questions of consumers with the reader of this replicator, or with that of another member if this log lacks the range.
//!
//! Every step does a bounded amount of work in a slot. Slots are given in the order of arrival, and a consumer has few reads at a time,
//! so none starves another. Watches have no part in them.

use std::sync::Arc;

use bytes::Bytes;
use prometheus_client::metrics::counter::Counter;
use raftlog_consumers::{Found, Purpose, Read, Selection, weight};
use raftlog_proto::v1::history_answer::Outcome;
use raftlog_proto::v1::{HistoryAnswer, HistoryQuestion, LoggedOperation};
use raftlog_raft::ids::OperationIndex;
use raftlog_replicator_log::committed::ReadError;
use raftlog_replicator_log::reader::{Collector, Cursor, OperationReader, logged};
use raftlog_replicator_log::subjects::Filter;
use raftlog_time::UnixMicros;
use replicate_log::Operation;
use tokio::sync::{Semaphore, watch};

use super::members::Members;
use super::question::{Part, Question, Wanted};

/// Maximum number of steps at a time that read operations, and that count them. A count may take long.
const READS_MAX: usize = 8;
const COUNTS_MAX: usize = 4;
/// Maximum number of questions of other members at a time.
const GUESTS_MAX: usize = 32;
/// No operation has a lower [`weight`].
const WEIGHT_MIN: usize = 256;

#[derive(Debug)]
pub(in crate::runtime) struct History {
    reader: Arc<OperationReader>,
    pub(super) members: Members,
    reads: Semaphore,
    counts: Semaphore,
    guests: Semaphore,
    member_reads: Counter,
}

/// Why a question has no answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Missing {
    /// The start of its range is not kept, but the operations from `first` on are.
    Gone { first: OperationIndex },
    /// It may have one later.
    Failed,
}

impl From<ReadError> for Missing {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::Dropped { first, .. } => Self::Gone { first },
            _ => Self::Failed,
        }
    }
}

/// The operations of one result.
struct Selected<'a> {
    selection: &'a Selection,
    operations: Vec<LoggedOperation>,
    bytes_left: usize,
}

impl Collector for Selected<'_> {
    fn bytes_wanted(&self) -> usize {
        self.bytes_left
    }

    fn fits(&self, _: &Operation) -> bool {
        self.bytes_left > 0
    }

    fn push(&mut self, operation: Operation) {
        if self.selection.matches(operation.subject()) {
            let mut operation = logged(operation);
            // A copy, because the data are a slice of a whole message or block.
            operation.data = Bytes::copy_from_slice(&operation.data);
            self.bytes_left = self.bytes_left.saturating_sub(weight(&operation));
            self.operations.push(operation);
        }
    }
}

impl History {
    pub(super) fn new(reader: Arc<OperationReader>, member_reads: Counter) -> Self {
        Self {
            reader,
            members: Members::new(),
            reads: Semaphore::new(READS_MAX),
            counts: Semaphore::new(COUNTS_MAX),
            guests: Semaphore::new(GUESTS_MAX),
            member_reads,
        }
    }

    pub(super) fn commits(&self) -> watch::Receiver<OperationIndex> {
        self.reader.log().commit()
    }

    /// Carries out a read of the core.
    pub(super) async fn read(&self, read: Read) -> Found {
        let is_count = matches!(read.purpose, Purpose::Count(_));
        let question = Question {
            selection: read.selection,
            from: read.from,
            to: read.to.unwrap_or(OperationIndex::MAX),
            wanted: if is_count {
                Wanted::Count
            } else {
                Wanted::Operations(read.bytes_max)
            },
        };
        let operations = |Part {
                              operations, through, ..
                          }| Found::Operations { operations, through };
        let found = if is_count {
            self.count_all(question).await.map(Found::Count)
        } else if read.to.is_some() {
            self.answer(&question).await.map(operations)
        } else {
            let own = self.wait_for_match(&question, read.bytes_max).await;
            self.or_elsewhere(own, &question).await.map(operations)
        };
        found.unwrap_or_else(|missing| match missing {
            Missing::Gone { first } => Found::Gone { first },
            Missing::Failed => Found::Failed,
        })
    }

    /// The first operation at or after a time, or the one after `commit`.
    pub(super) async fn first_since(
        &self,
        time: UnixMicros,
        commit: OperationIndex,
    ) -> Result<OperationIndex, Missing> {
        let question = Question {
            selection: Selection::Filter(Arc::default()),
            from: OperationIndex(1),
            to: commit,
            wanted: Wanted::Since(time),
        };
        Ok(self.answer(&question).await?.through + 1)
    }

    /// Answers another member from this log alone, as far as that is committed. `None` if the question is invalid.
    pub(in crate::runtime) async fn answer_member(&self, question: HistoryQuestion) -> Option<HistoryAnswer> {
        let mut question = Question::decode(question).filter(|it| filter_of(&it.selection).is_ok())?;
        let Ok(_slot) = self.guests.try_acquire() else {
            return Some(HistoryAnswer { outcome: None });
        };
        let asked = question.to;
        let behind = Outcome::FirstIndex(0);
        question.to = asked.min(*self.commits().borrow());
        if question.from > question.to {
            return Some(HistoryAnswer {
                outcome: Some(behind),
            });
        }
        let is_since = matches!(question.wanted, Wanted::Since(_));
        let outcome = match self.answer_here(&question).await {
            // The operation at that time is among those that have not arrived here.
            Ok(part) if is_since && part.through == question.to && question.to < asked => Some(behind),
            Ok(part) => Some(Outcome::Part(part.encode())),
            Err(Missing::Gone { first }) => Some(Outcome::FirstIndex(first.0)),
            Err(Missing::Failed) => None,
        };
        Some(HistoryAnswer { outcome })
    }

    /// Takes what the node has found out at the other members.
    pub(in crate::runtime) fn deliver(&self, id: u64, answer: HistoryAnswer) {
        self.members.deliver(id, answer);
    }

    async fn count_all(&self, mut question: Question) -> Result<u64, Missing> {
        let mut count = 0;
        while question.from <= question.to {
            let part = self.answer(&question).await?;
            count = count + part.count;
            question.from = part.through + 1;
        }
        Ok(count)
    }

    async fn answer(&self, question: &Question) -> Result<Part, Missing> {
        let mut commits = self.commits();
        let is_committed = commits.wait_for(|commit| *commit >= question.to).await.is_ok();
        if !is_committed {
            return Err(Missing::Failed);
        }
        let own = self.answer_here(question).await;
        self.or_elsewhere(own, question).await
    }

    /// Asks the other members for the part of the range that this log lacks.
    async fn or_elsewhere(&self, own: Result<Part, Missing>, question: &Question) -> Result<Part, Missing> {
        let Err(Missing::Gone { first }) = own else {
            return own;
        };
        let question = Question {
            to: question.to.min(first - 1),
            ..question.clone()
        };
        let answer = self.members.ask(question.encode()).await;
        match answer.and_then(|answer| answer.outcome).ok_or(Missing::Failed)? {
            Outcome::Part(part) => {
                self.member_reads.inc();
                Part::decode(&part, &question).ok_or(Missing::Failed)
            }
            Outcome::FirstIndex(other) => {
                let other = Some(OperationIndex(other)).filter(|other| *other > question.from);
                let first = other.map_or(first, |other| other.min(first));
                Err(Missing::Gone { first })
            }
        }
    }

    /// The range is committed here.
    async fn answer_here(&self, question: &Question) -> Result<Part, Missing> {
        let Question { from, to, .. } = *question;
        match question.wanted {
            Wanted::Operations(bytes_max) => {
                // The limit spares the index the search for more matches than a result can have.
                let limit = Some((bytes_max / WEIGHT_MIN + 1) as u64);
                let mut cursor = self
                    .reader
                    .read(from, filter_of(&question.selection)?)
                    .until(to, limit);
                self.collect(&mut cursor, question, bytes_max).await
            }
            Wanted::Count => self.count(question).await,
            Wanted::Since(time) => {
                let _slot = self.reads.acquire().await;
                Ok(Part {
                    through: self.reader.first_since(time, to).await? - 1,
                    ..Part::default()
                })
            }
        }
    }

    /// Sleeps until a match is committed, unless there is history to go through. Other operations do not wake a read with a filter.
    async fn wait_for_match(&self, question: &Question, bytes_max: usize) -> Result<Part, Missing> {
        let mut cursor = self.reader.read(question.from, filter_of(&question.selection)?);
        let mut drops = self.reader.log().dropped();
        let mut has_dropped = false;
        drops.mark_unchanged();
        loop {
            if !cursor.is_idle() {
                let part = self.collect(&mut cursor, question, bytes_max).await?;
                if !part.operations.is_empty() || !cursor.is_idle() {
                    return Ok(part);
                }
            }
            // Only this cursor knows that nothing has matched among the operations that retention is dropping.
            if has_dropped && cursor.next() > question.from {
                return Ok(Part {
                    through: cursor.next() - 1,
                    ..Part::default()
                });
            }
            tokio::select! {
                woken = cursor.woken() => woken?,
                changed = drops.changed() => {
                    changed.map_err(|_| Missing::Failed)?;
                    has_dropped = true;
                }
            }
        }
    }

    /// One step of a cursor that has returned no match yet. A failure after some progress shows at the next read.
    async fn collect(
        &self,
        cursor: &mut Cursor,
        question: &Question,
        bytes_max: usize,
    ) -> Result<Part, Missing> {
        let _slot = self.reads.acquire().await;
        let mut selected = Selected {
            selection: &question.selection,
            operations: Vec::new(),
            bytes_left: bytes_max,
        };
        let collected = cursor.collect(&mut selected).await;
        if cursor.next() <= question.from {
            return Err(collected.err().map_or(Missing::Failed, Missing::from));
        }
        Ok(Part {
            through: cursor.next() - 1,
            operations: selected.operations,
            count: 0,
        })
    }

    /// The index has no operations without a subject, so a selection that includes them is counted by what it leaves out.
    async fn count(&self, question: &Question) -> Result<Part, Missing> {
        let _slot = self.counts.acquire().await;
        let (filter, is_left_out) = match (filter_of(&question.selection)?, &question.selection) {
            (Some(filter), _) => (Some(filter), false),
            (None, Selection::Subject(_)) => (None, true),
            (None, Selection::Filter(_)) => (Filter::new(&[], &["$".into()]).expect("a valid prefix"), true),
        };
        let (matches, through) = self
            .reader
            .count_subjects(filter.as_ref(), question.from, question.to)
            .await?;
        let all = through.since(question.from) + 1;
        Ok(Part {
            through,
            operations: Vec::new(),
            count: if is_left_out { all - matches } else { matches },
        })
    }
}

/// `None` if operations without a subject are selected, so that all have to be read.
fn filter_of(selection: &Selection) -> Result<Option<Filter>, Missing> {
    let filter = match selection {
        Selection::Filter(filter) => Filter::new(&filter.subjects, &filter.prefixes),
        Selection::Subject(subject) if subject.is_empty() => Ok(None),
        Selection::Subject(subject) => Filter::new(&[subject.to_string()], &[]),
    };
    filter.map_err(|_| Missing::Failed)
}
