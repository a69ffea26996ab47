//! Carries out the reads of consumers, as [questions](Question) about the log. The reader of this replicator answers them. If its log lacks
//! the start of a range, another member is asked.
//!
//! A question is answered in steps. Each step does a bounded amount of work, and holds a slot of a semaphore meanwhile. Slots are given in
//! the order of arrival, and a consumer has few reads at a time, so no consumer starves another. Watches do not use these slots.

use std::sync::Arc;

use bytes::Bytes;
use prometheus_client::metrics::counter::Counter;
use raftlog_consumers::{Found, Purpose, Read, Selection, weight};
use raftlog_history::committed::ReadError;
use raftlog_history::reader::{Collector, Cursor, OperationReader, logged};
use raftlog_history::subjects::Filter;
use raftlog_proto::v1::history_answer::Outcome;
use raftlog_proto::v1::{HistoryAnswer, HistoryQuestion, LoggedOperation};
use raftlog_raft::ids::OperationIndex;
use raftlog_replicate_log::LogOperation;
use raftlog_time::UnixMicros;
use tokio::sync::{Semaphore, watch};

use super::members::Members;
use super::question::{Part, Question, Wanted};

/// Maximum number of concurrent steps that read operations.
const READS_MAX: usize = 8;
/// Maximum number of concurrent steps that count operations. They have their own slots, because a count may take long.
const COUNTS_MAX: usize = 4;
/// Maximum number of concurrent questions from other members.
const MEMBER_QUESTIONS_MAX: usize = 32;
/// No operation has a lower [`weight`].
const WEIGHT_MIN: usize = 256;
/// The index of subjects counts stubs too. Up to this many operations of a count are read, to leave those out. A longer backlog counts
/// its stubs as pending until the consumer comes to them.
const RECOUNTED_MAX: u64 = 100_000;
/// The size of each of these reads.
const RECOUNT_BYTES: usize = 1 << 20;

#[derive(Debug)]
pub(in crate::runtime) struct History {
    reader: Arc<OperationReader>,
    pub(super) members: Members,
    reads: Semaphore,
    counts: Semaphore,
    member_questions: Semaphore,
    /// Counts the questions that other members have answered for this one.
    member_reads: Counter,
}

/// Why a question has no answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Missing {
    /// The start of its range is not kept, but the operations from `first` on are.
    Gone { first: OperationIndex },
    /// It needs a damaged chunk.
    Damaged,
    /// The read has failed for now, and may succeed later.
    Failed,
}

impl From<ReadError> for Missing {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::Dropped { first, .. } => Self::Gone { first },
            ReadError::Damaged(_) => Self::Damaged,
            _ => Self::Failed,
        }
    }
}

/// Collects the selected operations for one result. A stub is done, so it is never selected.
struct Selected<'a> {
    selection: &'a Selection,
    operations: Vec<LoggedOperation>,
    bytes_left: usize,
}

impl Collector for Selected<'_> {
    fn bytes_wanted(&self) -> usize {
        self.bytes_left
    }

    fn fits(&self, _: &LogOperation) -> bool {
        self.bytes_left > 0
    }

    fn push(&mut self, operation: LogOperation) {
        if !operation.is_erased && self.selection.matches(operation.subject()) {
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
            member_questions: Semaphore::new(MEMBER_QUESTIONS_MAX),
            member_reads,
        }
    }

    pub(super) fn commits(&self) -> watch::Receiver<OperationIndex> {
        self.reader.log().commit()
    }

    pub(super) fn erasures(&self) -> watch::Receiver<OperationIndex> {
        self.reader.log().last_erasure()
    }

    /// Carries out a read of the core.
    pub(super) async fn read(&self, read: Read) -> Found {
        let wanted = match read.purpose {
            Purpose::Count(_) | Purpose::CountDue(..) => Wanted::Count,
            _ => Wanted::Operations(read.bytes_max),
        };
        let question = Question {
            selection: read.selection,
            from: read.from,
            to: read.to.unwrap_or(OperationIndex::MAX),
            wanted,
        };
        let operations = |part: Part| Found::Operations {
            operations: part.operations,
            through: part.through,
        };
        let found = if let Purpose::CountDue(_, due_through) = read.purpose {
            self.count_due(question, due_through).await
        } else if let Wanted::Count = wanted {
            self.count_without_stubs(question).await.map(Found::Count)
        } else if read.to.is_some() {
            self.answer(&question).await.map(operations)
        } else {
            let own = self.wait_for_match(&question, read.bytes_max).await;
            self.ask_members_if_gone(own, &question).await.map(operations)
        };
        found.unwrap_or_else(|missing| match missing {
            Missing::Gone { first } => Found::Gone { first },
            Missing::Damaged => Found::Damaged,
            Missing::Failed => Found::Failed,
        })
    }

    /// The first operation at or after a time. If there is none up to `commit`, it is the one after `commit`.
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

    /// Succeeds if any member keeps this committed operation.
    pub(super) async fn find(&self, index: OperationIndex) -> Result<(), Missing> {
        let question = Question {
            selection: Selection::Filter(Arc::default()),
            from: index,
            to: index,
            wanted: Wanted::Operations(WEIGHT_MIN),
        };
        self.answer(&question).await.map(drop)
    }

    /// Answers the question of another member from the committed part of this log alone. Returns `None` if the question is invalid, and an
    /// answer without an outcome if it cannot be answered now.
    pub(in crate::runtime) async fn answer_member(&self, question: HistoryQuestion) -> Option<HistoryAnswer> {
        let mut question = Question::decode(question).filter(|it| filter_of(&it.selection).is_ok())?;
        let Ok(_slot) = self.member_questions.try_acquire() else {
            return Some(HistoryAnswer { outcome: None });
        };
        let asked = question.to;
        // In the protocol, the first index 0 says that this member has not received the operations yet.
        let behind = Outcome::FirstIndex(0);
        question.to = asked.min(*self.commits().borrow());
        if question.from > question.to {
            return Some(HistoryAnswer {
                outcome: Some(behind),
            });
        }
        let is_since = matches!(question.wanted, Wanted::Since(_));
        let outcome = match self.answer_here(&question).await {
            // All operations here are earlier than the time, so the one that is looked for has not arrived yet.
            Ok(part) if is_since && part.through == question.to && question.to < asked => Some(behind),
            Ok(part) => Some(Outcome::Part(part.encode())),
            Err(Missing::Gone { first }) => Some(Outcome::FirstIndex(first.0)),
            Err(Missing::Damaged | Missing::Failed) => None,
        };
        Some(HistoryAnswer { outcome })
    }

    /// Takes the answer that the node has got from the other members for the question with this ID.
    pub(in crate::runtime) fn deliver(&self, id: u64, answer: HistoryAnswer) {
        self.members.deliver(id, answer);
    }

    async fn count_due(&self, question: Question, due_through: UnixMicros) -> Result<Found, Missing> {
        let later = UnixMicros(due_through.0.saturating_add(1));
        let first_scheduled = match self.first_since(later, question.to).await {
            // No operation that is kept is due.
            Err(Missing::Gone { first }) if first <= question.from => first,
            found => found?,
        };
        let through = first_scheduled.max(question.from) - 1;
        let count = self
            .count_without_stubs(Question {
                to: through,
                ..question
            })
            .await?;
        Ok(Found::Due { count, through })
    }

    async fn count_without_stubs(&self, question: Question) -> Result<u64, Missing> {
        let last_erasure = *self.erasures().borrow();
        let earlier = Question {
            to: question.to.min(last_erasure),
            ..question.clone()
        };
        let later = Question {
            from: question.from.max(last_erasure + 1),
            ..question
        };
        let mut count = self.count_all(earlier.clone()).await?;
        if (1..=RECOUNTED_MAX).contains(&count) {
            let wanted = Wanted::Operations(RECOUNT_BYTES);
            count = self.count_all(Question { wanted, ..earlier }).await?;
        }
        Ok(count + self.count_all(later).await?)
    }

    async fn count_all(&self, mut question: Question) -> Result<u64, Missing> {
        let mut count = 0;
        while question.from <= question.to {
            let part = self.answer(&question).await?;
            count += part.count + part.operations.len() as u64;
            question.from = part.through + 1;
        }
        Ok(count)
    }

    /// Waits until the whole range is committed here, and then answers one step of it. The answer may end before `question.to`: its
    /// `through` says where.
    async fn answer(&self, question: &Question) -> Result<Part, Missing> {
        let mut commits = self.commits();
        let is_committed = commits.wait_for(|commit| *commit >= question.to).await.is_ok();
        if !is_committed {
            return Err(Missing::Failed);
        }
        let own = self.answer_here(question).await;
        self.ask_members_if_gone(own, question).await
    }

    /// Returns the `own` answer, unless it says that this log has dropped the start of the range. Then it asks the other members for that.
    async fn ask_members_if_gone(
        &self,
        own: Result<Part, Missing>,
        question: &Question,
    ) -> Result<Part, Missing> {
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
                // No member has the start. The next operation that anybody keeps is either here or at another member.
                let other = Some(OperationIndex(other)).filter(|other| *other > question.from);
                let first = other.map_or(first, |other| other.min(first));
                Err(Missing::Gone { first })
            }
        }
    }

    /// Answers from this log alone. The range has to be committed here.
    async fn answer_here(&self, question: &Question) -> Result<Part, Missing> {
        let Question { from, to, .. } = *question;
        match question.wanted {
            Wanted::Operations(bytes_max) => {
                // With a limit, the index does not search for more matches than a result can hold.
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

    /// Answers a scan that has no end. It reads the operations that are already committed, and if none of them matches, it sleeps until a
    /// match is committed. A read with a filter is not woken by other operations.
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
            // Retention is dropping operations, and only this cursor knows that none of them matches. The core has to learn that now, or
            // its next scan would begin among operations that are gone.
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

    /// Takes one step of a cursor that has returned no match yet. If the step fails after some progress, that progress is returned, and the
    /// next read meets the failure again.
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

    /// Counts the selected operations in the beginning of the range. The index has no operations without a subject. If the selection
    /// includes those, the index counts the operations that are not selected, and they are subtracted.
    async fn count(&self, question: &Question) -> Result<Part, Missing> {
        let _slot = self.counts.acquire().await;
        let filter = filter_of(&question.selection)?;
        let counts_unselected = filter.is_none();
        let filter = match (filter, &question.selection) {
            (Some(filter), _) => Some(filter),
            // The selection is the operations without a subject, so all that have one are unselected.
            (None, Selection::Subject(_)) => None,
            // An empty filter selects everything but the reserved subjects.
            (None, Selection::Filter(_)) => Filter::new(&[], &["$".into()]).expect("a valid prefix"),
        };
        let (matches, through) = self
            .reader
            .count_subjects(filter.as_ref(), question.from, question.to)
            .await?;
        let all = through.since(question.from) + 1;
        Ok(Part {
            through,
            operations: Vec::new(),
            count: if counts_unselected { all - matches } else { matches },
        })
    }
}

/// The filter for the subject index. It is `None` if operations without a subject are selected, so that the whole log has to be read.
fn filter_of(selection: &Selection) -> Result<Option<Filter>, Missing> {
    let filter = match selection {
        Selection::Filter(filter) => Filter::new(&filter.subjects, &filter.prefixes),
        Selection::Subject(subject) if subject.is_empty() => Ok(None),
        Selection::Subject(subject) => Filter::new(&[subject.to_string()], &[]),
    };
    filter.map_err(|_| Missing::Failed)
}
