//! Reads, decides, and appends on the condition that what was read is unchanged.

use std::time::{Duration, Instant};

use raftlog_proto::{reason, v1::LoggedOperation};
use raftlog_time::ExponentialBackoff;
use thiserror::Error;

use crate::{
    append::{Append, AppendError, Appended},
    client::Client,
    error::Error,
    filter::Filter,
    selection::{History, Selection},
};

const DEFAULT_ATTEMPTS: u32 = 64;
const BACKOFF_BASE: Duration = Duration::from_millis(2);
const BACKOFF_CAP: Duration = Duration::from_millis(250);

/// What a [command](Client::command) reads, and how often it tries. A subject or a [`Filter`] converts into it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use]
pub struct Command {
    filter: Filter,
    attempts: u32,
}

impl Command {
    /// A command that decides by the events of a subject, or by those that a [`Filter`] selects.
    pub fn new(filter: impl Into<Filter>) -> Self {
        Self {
            filter: filter.into(),
            attempts: DEFAULT_ATTEMPTS,
        }
    }

    /// Decides at most this often, and at least once. Default: 64.
    pub fn attempts(mut self, attempts: u32) -> Self {
        self.attempts = attempts;
        self
    }
}

impl<T: Into<Filter>> From<T> for Command {
    fn from(filter: T) -> Self {
        Self::new(filter)
    }
}

/// The error of [`Client::command`].
#[derive(Clone, Debug, Error, PartialEq, Eq)]
#[non_exhaustive]
pub enum CommandError<E> {
    /// The function has returned this error. Nothing was appended.
    #[error("{0}")]
    Rejected(E),
    /// The events could not be read. Nothing was appended.
    #[error(transparent)]
    Read(Error),
    /// The append has failed, and [`AppendError::was_appended`] says what became of it. After the last attempt, this has the last conflict.
    #[error(transparent)]
    Append(AppendError),
}

impl Client {
    /// Reads the events of a subject or a [`Filter`], gives them to `decide` in order, and appends what that returns, on the condition that
    /// no matching event has come meanwhile. Returns `None` if `decide` has returned no operation.
    ///
    /// After a conflict it waits briefly, reads what is new, and calls `decide` again with all events. So `decide` should have no side
    /// effects. No attempt begins after [`Command::attempts`], or after the timeout in [`Options`](crate::Options).
    ///
    /// In a command on one subject, operations without a subject get that one. The filter must not be empty.
    pub async fn command<E>(
        &self,
        command: impl Into<Command>,
        mut decide: impl FnMut(&[LoggedOperation]) -> Result<Append, E>,
    ) -> Result<Option<Appended>, CommandError<E>> {
        let Command { filter, attempts } = command.into();
        if filter.is_empty() {
            return Err(CommandError::Read(Error::Invalid(
                "the filter of a command is empty: give a subject, a prefix or tags".to_owned(),
            )));
        }
        let deadline = Instant::now() + self.options().timeout;
        let mut known = None;
        let mut attempt = 1;
        loop {
            let history = self.read_on(&filter, known).await.map_err(CommandError::Read)?;
            let mut append = decide(&history.operations).map_err(CommandError::Rejected)?;
            if append.is_empty() {
                return Ok(None);
            }
            if let Some(subject) = filter.only_subject() {
                append.fill_subjects(subject);
            }
            let append = append.filter_unchanged_since(filter.clone(), history.searched_through);
            let conflict = match self.append(append).await {
                Err(
                    conflict @ (AppendError::ConditionFailed { .. } | AppendError::ConditionTooOld { .. }),
                ) => conflict,
                outcome => return outcome.map(Some).map_err(CommandError::Append),
            };
            let longest = ExponentialBackoff::new(BACKOFF_BASE, BACKOFF_CAP).after(attempt.into());
            let delay = longest.mul_f64(rand::random());
            if attempt >= attempts || Instant::now() + delay >= deadline {
                return Err(CommandError::Append(conflict));
            }
            known = matches!(conflict, AppendError::ConditionFailed { .. }).then_some(history);
            attempt += 1;
            tokio::time::sleep(delay).await;
        }
    }

    /// Continues a history up to the present. Reads all of it if there is none, or if its continuation has expired.
    async fn read_on(&self, filter: &Filter, known: Option<History>) -> Result<History, Error> {
        let log = self.log();
        if let Some(mut known) = known {
            let rest = Selection::from(filter.clone())
                .from_index(known.searched_through.saturating_add(1))
                .expired_through(known.expired_through)
                .expiry_checksum(known.expiry_checksum);
            match Box::pin(log.read_selected(rest).collect()).await {
                Ok(new) => {
                    known.operations.extend(new.operations);
                    let operations = known.operations;
                    return Ok(History { operations, ..new });
                }
                Err(Error::Refused { reason, .. }) if reason == reason::OUT_OF_RANGE => {}
                Err(error) => return Err(error),
            }
        }
        log.read_selected(filter.clone().into()).collect().await
    }
}
