//! The three requests of consumers as queries of the log, so that one path serves all of them from this log or from another member's.

use raftlog_model::ids::OperationIndex;
use raftlog_replicate_log::history_requests::{
    FilteredLogCountRequest, FilteredLogReadRequest, LogIndexForTimeRequest,
};

use super::history::{ConsumerHistoryReader, ConsumerLogQuery, LogQueryError, filter_of};

impl ConsumerLogQuery for FilteredLogReadRequest {
    fn first(&self) -> OperationIndex {
        self.range.from
    }

    fn last(&self) -> OperationIndex {
        self.range.to
    }

    fn limit_to(&mut self, last: OperationIndex) {
        self.range.to = self.range.to.min(last);
    }

    fn is_valid(&self) -> bool {
        filter_of(&self.range.selection).is_ok()
    }

    async fn run_locally(&self, history: &ConsumerHistoryReader) -> Result<Self::Response, LogQueryError> {
        history.read_matches(self).await
    }
}

impl ConsumerLogQuery for FilteredLogCountRequest {
    fn first(&self) -> OperationIndex {
        self.range.from
    }

    fn last(&self) -> OperationIndex {
        self.range.to
    }

    fn limit_to(&mut self, last: OperationIndex) {
        self.range.to = self.range.to.min(last);
    }

    fn is_valid(&self) -> bool {
        filter_of(&self.range.selection).is_ok()
    }

    async fn run_locally(&self, history: &ConsumerHistoryReader) -> Result<Self::Response, LogQueryError> {
        history.count_matches(&self.range).await
    }
}

impl ConsumerLogQuery for LogIndexForTimeRequest {
    fn first(&self) -> OperationIndex {
        OperationIndex(1)
    }

    fn last(&self) -> OperationIndex {
        self.to
    }

    fn limit_to(&mut self, last: OperationIndex) {
        self.to = self.to.min(last);
    }

    fn is_valid(&self) -> bool {
        true
    }

    /// If all operations of the range are before the time, later ones may be too.
    fn is_conclusive(&self, response: &Self::Response) -> bool {
        response.last_before != self.to
    }

    async fn run_locally(&self, history: &ConsumerHistoryReader) -> Result<Self::Response, LogQueryError> {
        history.find_time(self).await
    }
}
