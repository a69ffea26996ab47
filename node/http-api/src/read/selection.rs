//! The operations that `GET /v1/operations` asks for.

use axum::http::request::Parts;
use raftlog_proto::{FILTERS_MAX, v1};

use super::batch::Format;
use super::id::Position;
use super::{PARAMETERS, wants_events};
use crate::parameters::{Parameters, wrong};
use crate::problem::Problem;

#[derive(Debug)]
pub(super) struct Selection {
    pub(super) view: View,
    /// At least 1.
    pub(super) from: u64,
    pub(super) to: Option<u64>,
    pub(super) limit: Option<u64>,
    /// 0 only if the response follows.
    pub(super) last: Option<u64>,
    pub(super) follows: bool,
    stale: bool,
    /// From `Last-Event-ID`.
    pub(super) resumed: Option<Position>,
}

/// Responses with the same view have the same bytes for the same part of the log.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) struct View {
    subjects: Vec<String>,
    prefixes: Vec<String>,
    pub(super) format: Format,
}

impl Selection {
    pub(super) fn of(request: &Parts) -> Result<Self, Problem> {
        let parameters = Parameters::of(&request.uri, PARAMETERS)?;
        let is_events = wants_events(&request.headers);
        let follows = parameters.flag("follow")? || is_events;
        let [subjects, prefixes] = ["subject", "prefix"].map(|name| parameters.all(name).map(str::to_owned));
        let view = View {
            subjects: subjects.collect(),
            prefixes: prefixes.collect(),
            format: if is_events { Format::Events } else { Format::Lines },
        };
        if view.subjects.iter().chain(&view.prefixes).any(String::is_empty) {
            return Err(Problem::invalid(
                "a subject or prefix is empty: leave it out to read all operations",
            ));
        }
        if view.subjects.len() + view.prefixes.len() > FILTERS_MAX {
            return Err(Problem::invalid(format!(
                "give at most {FILTERS_MAX} subjects and prefixes"
            )));
        }
        let id = request
            .headers
            .get("last-event-id")
            .filter(|id| is_events && !id.is_empty());
        let resumed = id.map(|id| {
            let position = id.to_str().ok().and_then(Position::parse);
            position
                .ok_or_else(|| Problem::invalid("Last-Event-ID has to be the id of an event, or an index"))
        });
        let selection = Self {
            view,
            from: parameters.number("from", 0)?.unwrap_or_default().max(1),
            to: parameters.number("to", 1)?,
            limit: parameters.number("limit", 1)?,
            last: parameters.number("last", (!follows).into())?,
            follows,
            stale: parameters.flag("stale")?,
            resumed: resumed.transpose()?,
        };
        if selection.limit.is_some() && selection.last.is_some() {
            return Err(Problem::invalid("give limit or last, not both"));
        }
        if selection.to.is_some_and(|to| to < selection.from) {
            return Err(wrong("to", "at least from"));
        }
        Ok(selection)
    }

    /// The request for the operations that are committed now.
    pub(super) fn read(&self) -> v1::ReadRequest {
        v1::ReadRequest {
            from_index: self.from,
            to_index: self.to.unwrap_or_default(),
            allow_stale: self.stale,
            subjects: self.view.subjects.clone(),
            subject_prefixes: self.view.prefixes.clone(),
            limit: self.limit.unwrap_or_default(),
            last: self.last.unwrap_or_default(),
        }
    }
}

impl View {
    /// The request for the operations after a position.
    pub(super) fn watch(&self, position: Position) -> v1::WatchRequest {
        v1::WatchRequest {
            from_index: if position.token.is_empty() {
                position.after.saturating_add(1)
            } else {
                0
            },
            resume_token: position.token,
            keep_alive: true,
            subjects: self.subjects.clone(),
            subject_prefixes: self.prefixes.clone(),
            ..Default::default()
        }
    }
}
