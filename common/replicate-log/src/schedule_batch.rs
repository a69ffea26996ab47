//! The due schedules that the leader's replicator [proposes](crate::proposal), one batch at a time.

use raftlog_model::attributes::SubmitterIdentity;
use raftlog_model::ids::OperationIndex;
use raftlog_model::submission::SubmissionOperations;
use raftlog_proto::v1::{self, ScheduleWalkObstacle};
use raftlog_time::UnixMicros;

use crate::MalformedReplicationMessage;
use crate::schedule::{ScheduleCursor, ScheduleFiring, ScheduleKey};

/// Maximum number of firings in a batch.
pub const BATCH_FIRINGS_MAX: usize = 2_048;

/// The next due schedules. An empty batch only asks for the log time.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DueScheduleBatch {
    /// Up to this committed operation, each setting is the latest of its subject, and is not erased.
    pub read_through: OperationIndex,
    /// In the order of their keys.
    pub firings: Vec<ScheduleFiring>,
    /// Instead of firings: a cursor that needs an operation of its own.
    pub cursor: Option<ScheduleCursor>,
    /// No schedule with an earlier key was pending at the last search; `None` before the first search of the epoch.
    pub reached_time: Option<UnixMicros>,
    /// Why the last search has failed, if it has.
    pub obstacle: ScheduleWalkObstacle,
}

impl DueScheduleBatch {
    pub(crate) fn encode(self) -> v1::ScheduleBatch {
        v1::ScheduleBatch {
            read_through: self.read_through.0,
            firings: self.firings.into_iter().map(encode_firing).collect(),
            cursor: self.cursor.map(|cursor| v1::ScheduleBatchCursor {
                cluster: cursor.cluster,
                time_micros: cursor.key.time.0,
                index: cursor.key.index.0,
            }),
            reached_time_micros: self.reached_time.map(|time| time.0),
            obstacle: self.obstacle.into(),
        }
    }

    pub(crate) fn decode(batch: v1::ScheduleBatch) -> Result<Self, MalformedReplicationMessage> {
        if batch.firings.len() > BATCH_FIRINGS_MAX {
            return Err(MalformedReplicationMessage("a batch has too many schedules"));
        }
        let obstacle = batch.obstacle();
        let firings: Option<Vec<_>> = batch.firings.into_iter().map(decode_firing).collect();
        Ok(Self {
            read_through: OperationIndex(batch.read_through),
            firings: firings.ok_or(MalformedReplicationMessage("the firing of a schedule is invalid"))?,
            cursor: batch.cursor.map(|cursor| ScheduleCursor {
                cluster: cursor.cluster,
                key: ScheduleKey {
                    time: UnixMicros(cursor.time_micros),
                    index: OperationIndex(cursor.index),
                },
            }),
            reached_time: batch.reached_time_micros.map(UnixMicros),
            obstacle,
        })
    }
}

fn encode_firing(firing: ScheduleFiring) -> v1::ScheduleBatchFiring {
    let (operations, count) = firing.operations.into_encoding();
    v1::ScheduleBatchFiring {
        due_time_micros: firing.due_time.0,
        submitter: firing.submitter.into_bytes(),
        operations,
        count: count.into(),
    }
}

fn decode_firing(firing: v1::ScheduleBatchFiring) -> Option<ScheduleFiring> {
    let count = u16::try_from(firing.count).ok()?;
    let operations = SubmissionOperations::decode(firing.operations, count).ok()?;
    let (marker, _) = operations.iter().next()?;
    marker.is_schedule().then_some(ScheduleFiring {
        due_time: UnixMicros(firing.due_time_micros),
        submitter: SubmitterIdentity::new(firing.submitter).ok()?,
        operations,
    })
}
