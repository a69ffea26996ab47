//! The precondition of a firing. The replicator has checked the log up to an index, and the
//! [table of subjects](crate::subjects) covers the rest. So a firing needs no lookup, and firings stay in their order.

use raftlog_model::attributes::ERASE_SUBJECT;
use raftlog_model::ids::OperationIndex;
use raftlog_model::rejection::AppendRejection;
use raftlog_model::schedule::ScheduleFiring;
use raftlog_planted::plant;
use raftlog_time::MonotonicTime;

use super::RaftReplica;

impl RaftReplica {
    /// Checks that a firing is due, and that neither its schedule nor `$erase` has an operation after `read_through`.
    pub(super) fn check_firing(
        &mut self,
        now: MonotonicTime,
        firing: &ScheduleFiring,
        read_through: OperationIndex,
    ) -> Result<(), AppendRejection> {
        let time = self.next_time(now);
        let (marker, _) = firing
            .operations
            .iter()
            .next()
            .expect("a submission has an operation");
        let table = self.prepare_subject_table();
        let is_superseded = table.last(marker.subject()) > Some(read_through);
        plant!(FiredAfterCancellation, let is_superseded = false);
        if is_superseded {
            return Err(AppendRejection::Superseded);
        }
        let may_be_erased = table.last(ERASE_SUBJECT) > Some(read_through);
        plant!(FiredAfterErasure, let may_be_erased = false);
        let may_be_superseded = read_through < table.floor();
        plant!(FiredBelowTableFloor, let may_be_superseded = false);
        if may_be_erased || may_be_superseded {
            return Err(AppendRejection::Outdated);
        }
        let is_early = time < firing.due_time;
        plant!(FiredEarly, let is_early = false);
        if is_early {
            return Err(AppendRejection::Early);
        }
        Ok(())
    }
}
