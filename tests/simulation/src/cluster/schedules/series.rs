//! Applications declare a few series again and again, as the node's service does for them: it reads the pending series, and proposes with
//! conditions. Once the cluster has healed, each series has to fire again, and is then cancelled, so that the run can end.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use raftlog_core::{AppendCondition, Proposal};
use raftlog_model::attributes::EncodedSubjectAndHeaders;
use raftlog_model::ids::NodeNumber;
use raftlog_model::submission::SubmissionOperations;
use raftlog_replicate_log::schedule::{ScheduleSubject, ScheduleUse, stored_operation};
use raftlog_series::{DatedSubmission, SeriesCalendarCache};
use raftlog_time::UnixMicros;
use rand::RngExt as _;

use crate::cluster::SimCluster;
use crate::schedules::SERIES_PERIODS;

pub(super) const SERIES_NAME: &str = "report";
/// This many subjects have a series.
const SERIES_MAX: u32 = 2;
/// The longest time from the read to the proposal.
const DECLARATION_MAX: Duration = Duration::from_secs(1);

impl SimCluster {
    pub(super) fn series_turn(&mut self) -> Option<()> {
        if self.has_healed() {
            return self.cancel_series();
        }
        self.last_before_healing = self.invariants.operations();
        if self.takes_schedules() && !self.are_clients_quiet() && self.one_in(40) {
            let subject = format!("orders/{}", self.random.random_range(0..SERIES_MAX));
            let leader = self.any_leader();
            self.declare_series(leader, ScheduleSubject::new(&subject, SERIES_NAME).ok()?);
        }
        Some(())
    }

    fn cancel_series(&mut self) -> Option<()> {
        let checker = self.invariants.schedules.as_ref()?;
        let cancellation =
            ScheduleSubject::parse(checker.series_to_cancel(self.last_before_healing)?)?.cancellation();
        let cancellation = stored_operation(&cancellation, UnixMicros(0)).expect("it is valid");
        let proposal = Proposal {
            operations: Some(self.after_unique_operation(cancellation)),
            schedule_use: ScheduleUse::Cancels,
            ..Proposal::default()
        };
        if self.one_in(8) {
            let leader = self.any_leader();
            self.append_once(self.now, leader, proposal);
        }
        Some(())
    }

    /// Most declarations of a subject are equal.
    pub(super) fn declare_series(&mut self, to: NodeNumber, schedule: ScheduleSubject<'_>) -> Option<()> {
        let through = self.invariants.operations();
        let now = self.invariants.submissions.time_of(through);
        let read = self.invariants.schedules.as_ref()?.pending_series(through);
        let (cron, _) = SERIES_PERIODS[usize::from(!self.one_in(8))];
        let setting = schedule.series(cron, Some("Asia/Kolkata"), b"report", BTreeMap::new());
        let setting = stored_operation(&setting, now).expect("the series is valid");
        let mut calendars = SeriesCalendarCache::default();
        let mut date = |operations| {
            DatedSubmission::new(&operations, &read, now, &mut calendars, |_| true)
                .expect("the series is valid")
        };
        let mut dated = date(SubmissionOperations::new(std::slice::from_ref(&setting)).expect("it is small"));
        if dated.repeats.is_none() || self.one_in(2) {
            dated = date(self.after_unique_operation(setting));
        }
        let conditions = dated.unchanged_since.into_iter();
        let proposal = Proposal {
            operations: Some(dated.operations),
            conditions: conditions
                .map(|(subject, unchanged_since)| AppendCondition {
                    subject,
                    unchanged_since,
                })
                .collect(),
            schedule_use: dated
                .repeats
                .map_or(ScheduleUse::SetsSeries, |_| ScheduleUse::RepeatsSeries),
            ..Proposal::default()
        };
        let longest = if self.one_in(2) {
            DECLARATION_MAX
        } else {
            Duration::from_millis(1)
        };
        let at = self.soon(longest);
        self.append_once(at, to, proposal);
        Some(())
    }

    /// The checker knows a submission by the data of its first operation.
    fn after_unique_operation(&self, operation: (EncodedSubjectAndHeaders, Bytes)) -> SubmissionOperations {
        let data = Bytes::from(format!("start-{}", self.invariants.submissions.next_number()));
        SubmissionOperations::new(&[(EncodedSubjectAndHeaders::default(), data), operation])
            .expect("they are small")
    }
}
