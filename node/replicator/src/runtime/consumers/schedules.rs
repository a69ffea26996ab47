//! Drives the [core of schedules](raftlog_schedules) within the task of consumers, and carries out its effects.

use std::sync::Arc;

use raftlog_model::ids::OperationIndex;
use raftlog_process::clock;
use raftlog_proto::v1::ScheduleWalkObstacle::{self, NotIndexed, Unreadable};
use raftlog_reads::reader::OperationReader;
use raftlog_replicate_log::ConsumersControl;
use raftlog_replicate_log::proposal::ProposalAnswer;
use raftlog_replicate_log::schedule::{ScheduleCursor, ScheduleKey};
use raftlog_schedules::{
    ScheduleEffect, ScheduleQuery, ScheduleQueryId, ScheduleQueryResult, ScheduleWalkLimits, ScheduleWalker,
};
use raftlog_time::{MonotonicTime, UnixMicros};
use tokio::sync::watch;
use tokio::task::{JoinError, JoinSet};

use super::events::NodeStreamSenders;

pub(super) struct ScheduleWalkDriver {
    walker: ScheduleWalker,
    reader: Arc<OperationReader>,
    has_schedules: watch::Receiver<bool>,
    /// The task that carries out the latest query.
    query: JoinSet<(ScheduleQueryId, ScheduleQueryResult)>,
}

impl ScheduleWalkDriver {
    pub(super) fn new(reader: Arc<OperationReader>) -> Self {
        let mut has_schedules = reader.index().has_schedules();
        has_schedules.mark_changed();
        Self {
            walker: ScheduleWalker::new(ScheduleWalkLimits::default()),
            reader,
            has_schedules,
            query: JoinSet::new(),
        }
    }

    pub(super) fn control(&mut self, control: &ConsumersControl) {
        // The node asks for reviews once the log may have a cutoff or a schedule. After a restart, nothing else may need the index.
        if matches!(control, ConsumersControl::ReviewExpiry(_)) {
            self.reader.index().activate();
        }
        self.walker.control(clock::now(), control);
    }

    pub(super) fn answered(&mut self, answer: &ProposalAnswer) {
        self.walker.answered(clock::now(), answer);
    }

    /// Waits for an event, and passes it to the core. Nothing is lost if this is cancelled.
    pub(super) async fn handle_next_event(&mut self) {
        tokio::select! {
            Ok(()) = self.has_schedules.changed() => {
                if *self.has_schedules.borrow() {
                    self.walker.schedule_indexed();
                }
            }
            Some(result) = self.query.join_next() => match result.map_err(JoinError::try_into_panic) {
                Ok((id, found)) => self.walker.query_completed(clock::now(), id, found),
                Err(Ok(panic)) => std::panic::resume_unwind(panic),
                Err(Err(_aborted)) => {}
            },
            else => std::future::pending::<()>().await,
        }
    }

    pub(super) fn poll(&mut self, now: MonotonicTime, stream: Option<&NodeStreamSenders>) {
        let Some((effect, stream)) = self.walker.poll(now).zip(stream) else {
            return;
        };
        self.query.abort_all();
        match effect {
            ScheduleEffect::Query(id, query) => {
                let reader = Arc::clone(&self.reader);
                self.query.spawn(async move {
                    let result = run_query(&reader, query).await;
                    (id, result.unwrap_or_else(ScheduleQueryResult::Failed))
                });
            }
            ScheduleEffect::Propose(proposal) => stream.proposals.send(proposal),
        }
    }

    pub(super) fn deadline(&self) -> MonotonicTime {
        self.walker.deadline()
    }
}

async fn run_query(
    reader: &OperationReader,
    query: ScheduleQuery,
) -> Result<ScheduleQueryResult, ScheduleWalkObstacle> {
    match query {
        ScheduleQuery::NewOperations { first, last } => {
            let cluster = *reader.log().cluster().borrow();
            // The walk cannot see dropped settings, so its cursors must not hold for a member whose history begins earlier.
            let dropped = reader.log().dropped().borrow().index;
            let cluster = cluster.ok_or(NotIndexed)?.get() ^ dropped.0;
            let key = reader
                .index()
                .schedule_cursor(cluster, last)
                .await
                .map_err(|_| NotIndexed)?;
            Ok(ScheduleQueryResult::NewOperations {
                first_time: time_of(reader, first).await,
                last_time: time_of(reader, last).await,
                cursor: ScheduleCursor { cluster, key },
            })
        }
        ScheduleQuery::DueKeys {
            from,
            time,
            through,
            count,
        } => {
            let end = ScheduleKey { time, index: through };
            let page = reader
                .index()
                .due_schedules(from..=end, through, count)
                .await
                .map_err(|_| NotIndexed)?;
            Ok(ScheduleQueryResult::DueKeys {
                latest: page.latest,
                visited: page.visited,
                last: page.last,
            })
        }
        ScheduleQuery::Settings(indexes) => {
            let settings = reader.pick(&indexes).await.map_err(|_| Unreadable)?;
            Ok(ScheduleQueryResult::Settings(settings))
        }
    }
}

/// The time of a committed operation, or 0 if it cannot be read. An early time only makes the walk repeat the keys since the cursor.
async fn time_of(reader: &OperationReader, index: OperationIndex) -> UnixMicros {
    let operation = reader.log().look_up(index).await.ok().flatten();
    // A hole that goes on has the time of a later operation.
    let attributes = operation
        .filter(|found| found.index == index)
        .and_then(|found| found.attributes);
    attributes.map_or(UnixMicros(0), |attributes| attributes.time)
}
