//! Compares a schedule of the input with the log's operations of that schedule. The later setting or ending wins, by the time in the cluster
//! where it was made. Pure.

use raftlog_client::{Error, LoggedOperation};
use raftlog_replicate_log::schedule::ScheduleRecord;

use super::list::{ImportedSchedule, ImportedSettingTimes, first_set_micros};
use crate::{operation::original_time, terminal::text};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ImportScheduleStep {
    Set,
    AlreadySet,
    Cancel,
    /// The log has a pending schedule of its own with this name, which the input would replace or cancel.
    Conflict,
    Nothing,
}

#[derive(Clone, Copy, Debug, Default)]
enum LoggedScheduleState {
    #[default]
    NotPending,
    Pending {
        set_micros: u64,
        is_copy: bool,
    },
}

#[derive(Clone, Debug, Default)]
pub(super) struct ImportScheduleHistory {
    state: LoggedScheduleState,
    /// The time of the latest setting or tombstone, or of a cancellation that cannot be an import's.
    decided_micros: u64,
    /// When the earliest copy that has fired was set.
    fired_copy_micros: Option<u64>,
    /// The input's last firing is one of this log.
    has_same_firing: bool,
    /// The latest original time among the events of the schedule's subject.
    imported_through_micros: u64,
}

impl ImportScheduleHistory {
    /// Takes the next operation of the schedule, or of its subject.
    pub(super) fn add(&mut self, wanted: &ImportedSchedule, logged: &LoggedOperation) {
        let time_micros = logged.time_micros;
        if logged.subject != wanted.subject {
            let original = original_time::micros(&logged.headers).unwrap_or(0);
            self.imported_through_micros = self.imported_through_micros.max(original);
            return;
        }
        let before = std::mem::take(&mut self.state);
        match (ScheduleRecord::decode(&logged.data), before) {
            (Some(ScheduleRecord::Setting(setting)), _) => {
                let original = first_set_micros(&setting);
                let set_micros = original.unwrap_or(time_micros);
                self.decided_micros = self.decided_micros.max(set_micros);
                self.state = LoggedScheduleState::Pending {
                    set_micros,
                    is_copy: original.is_some(),
                };
            }
            (Some(ScheduleRecord::Fired { .. }), LoggedScheduleState::Pending { set_micros, is_copy }) => {
                self.has_same_firing |= time_micros == wanted.fired_micros;
                self.fired_copy_micros = self.fired_copy_micros.or(is_copy.then_some(set_micros));
            }
            (None, _) | (Some(ScheduleRecord::Cancelled), LoggedScheduleState::NotPending) => {
                self.decided_micros = self.decided_micros.max(time_micros);
            }
            (Some(_), _) => {}
        }
    }

    /// A pending schedule is the input's if it is a copy, or if the input has its setting, as after a restore of the source.
    pub(super) fn step(
        &self,
        wanted: &ImportedSchedule,
        settings: &ImportedSettingTimes,
    ) -> ImportScheduleStep {
        match (&wanted.setting, self.state) {
            (Some(_), _) if wanted.time_micros <= self.decided_micros => ImportScheduleStep::AlreadySet,
            (
                _,
                LoggedScheduleState::Pending {
                    set_micros,
                    is_copy: false,
                },
            ) if set_micros < wanted.time_micros && !settings.contains(&wanted.subject, set_micros) => {
                ImportScheduleStep::Conflict
            }
            (Some(_), _) => ImportScheduleStep::Set,
            // The tombstone of a setting has the time of that setting.
            (None, LoggedScheduleState::Pending { set_micros, .. }) if set_micros <= wanted.time_micros => {
                ImportScheduleStep::Cancel
            }
            (None, _) => ImportScheduleStep::Nothing,
        }
    }

    /// Fails if both a schedule and its copy have fired, so that the input has an event which the log has made itself.
    pub(super) fn check_firing(&self, wanted: &ImportedSchedule) -> Result<(), Error> {
        if self.has_same_firing
            || self
                .fired_copy_micros
                .is_none_or(|set| set >= wanted.fired_micros)
        {
            return Ok(());
        }
        Err(Error::Failed(format!(
            "the schedule {} of line {} has fired in the source, and its copy in this cluster too, so the log would have its event twice: \
             remove that firing from the input, which is the line with `fired` and the event after it, or give --allow-repeats",
            text::quote(wanted.subject.as_bytes()),
            wanted.line
        )))
    }

    /// Fails if a later export was imported, in which the schedule was not pending. `latest_micros` is the latest time of the input.
    pub(super) fn check_age(&self, wanted: &ImportedSchedule, latest_micros: u64) -> Result<(), Error> {
        if self.imported_through_micros <= latest_micros {
            return Ok(());
        }
        Err(Error::Failed(format!(
            "the log has later events of its subject than this input, so the schedule {} of line {} may have ended since: import the \
             latest export with its schedules, or give --skip-schedules",
            text::quote(wanted.subject.as_bytes()),
            wanted.line
        )))
    }
}
