//! The request for the responses to clients that have set or cancelled schedules.

use raftlog_proto::v1;
use raftlog_proto::v1::history_question::Wanted;

use super::HistoryRpc;

/// Maximum number of operations in a [`ScheduleOutcomesRequest`]. Each may need two reads from disk.
pub const SCHEDULE_OUTCOMES_MAX: usize = 64;

/// Asks for the due times of settings, and whether cancellations have followed a setting.
#[derive(Debug, Clone, PartialEq)]
pub struct ScheduleOutcomesRequest {
    /// The indexes of committed operations.
    pub indexes: Vec<u64>,
}

impl ScheduleOutcomesRequest {
    pub(super) fn decode(v1::ScheduleOperations { indexes }: v1::ScheduleOperations) -> Option<Self> {
        let is_valid = indexes.len() <= SCHEDULE_OUTCOMES_MAX && !indexes.contains(&0);
        is_valid.then_some(Self { indexes })
    }
}

impl HistoryRpc for ScheduleOutcomesRequest {
    type Response = Vec<v1::ScheduleOperationOutcome>;

    fn encode(&self) -> v1::HistoryQuestion {
        let indexes = self.indexes.clone();
        v1::HistoryQuestion {
            wanted: Some(Wanted::ScheduleOutcomes(v1::ScheduleOperations { indexes })),
            ..Default::default()
        }
    }

    fn encode_response(response: Self::Response) -> v1::HistoryPart {
        v1::HistoryPart {
            schedule_outcomes: response,
            ..Default::default()
        }
    }

    fn decode_response(&self, part: v1::HistoryPart) -> Option<Self::Response> {
        Some(part.schedule_outcomes).filter(|outcomes| outcomes.len() == self.indexes.len())
    }
}
