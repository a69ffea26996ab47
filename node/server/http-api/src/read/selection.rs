//! The operations that `GET /v1/operations` asks for.

use axum::http::request::Parts;
use axum::http::{HeaderMap, Uri};
use raftlog_access::{AuthorizedReadScope, ReadAuthorizer};
use raftlog_model::attributes::TagFilter;
use raftlog_proto::{FILTERS_MAX, v1};
use tonic::Status;

use super::accept;
use super::batch::ReadResponseFormat;
use super::id::SseResumePosition;
use crate::json::UserTimestamp;
use crate::model::endpoints::READ_OPERATIONS;
use crate::model::parameters;
use crate::parameters::{UrlQueryParameters, invalid_parameter};
use crate::problem::{HttpProblem, HttpRequestKind};

/// The parameters that polyfills of `EventSource` add to the URL of an event stream: the last ID under one of two names, and the size of
/// their buffer, which is ignored.
const POLYFILL_PARAMETERS: [&str; 3] = ["evs_last_event_id", "lastEventId", "evs_buffer_size_limit"];

#[derive(Debug)]
pub(super) struct HttpLogReadOptions {
    pub(super) view: ReadFilterAndFormat,
    /// The first index that the client wants. It is at least 1.
    pub(super) from: u64,
    /// Unix time in microseconds, until it is [turned into an index](super::since).
    pub(super) since: Option<u64>,
    /// The last index that the client wants, inclusive.
    pub(super) to: Option<u64>,
    /// Unix time in microseconds, exclusive. A response that follows the log has none.
    until: Option<u64>,
    pub(super) limit: Option<u64>,
    /// The response begins with this many of the last operations. It can be 0 only if the response follows the log.
    pub(super) last: Option<u64>,
    pub(super) follows: bool,
    /// Present if the calls to the replicator continue an earlier call, by this response or by the client.
    pub(super) expired_through: Option<u64>,
    pub(super) expiry_checksum: u64,
    /// The position in the last ID of an event stream that resumes.
    pub(super) resumed: Option<SseResumePosition>,
}

/// Responses with the same view have the same bytes for the same part of the log.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) struct ReadFilterAndFormat {
    subjects: Vec<String>,
    prefixes: Vec<String>,
    tags: Option<TagFilter>,
    skips_expired: bool,
    /// A stale watch may return expired operations, so it must not feed other responses.
    stale: bool,
    pub(super) format: ReadResponseFormat,
    /// The IDs of events depend on the visibility, so a limited client never shares a feed with an unlimited one.
    visibility: AuthorizedReadScope,
}

impl HttpLogReadOptions {
    pub(super) fn of(request: &Parts) -> Result<Self, HttpProblem> {
        let (query, format) = parameters_and_format(&request.uri, &request.headers)?;
        let follows = parameters::FOLLOW.get(&query)? || format == ReadResponseFormat::Events;
        if follows && format.is_page() {
            return Err(HttpProblem::invalid("give page or follow, not both"));
        }
        let view = ReadFilterAndFormat {
            subjects: parameters::READ_SUBJECTS.get(&query),
            prefixes: parameters::READ_PREFIXES.get(&query),
            tags: parameters::READ_TAGS.get(&query)?,
            skips_expired: parameters::SKIP_EXPIRED.get(&query)?,
            stale: parameters::STALE.get(&query)?,
            format,
            visibility: AuthorizedReadScope::Limited,
        };
        if view.subjects.iter().chain(&view.prefixes).any(String::is_empty) {
            return Err(HttpProblem::invalid(
                "a subject or prefix is empty: leave it out to read all operations",
            ));
        }
        if view.subjects.len() + view.prefixes.len() > FILTERS_MAX {
            return Err(HttpProblem::invalid(format!(
                "give at most {FILTERS_MAX} subjects and prefixes"
            )));
        }
        let resumed = (format == ReadResponseFormat::Events).then(|| resumed(&query, &request.headers));
        let last_min = u64::from(!follows);
        let selection = Self {
            view,
            from: parameters::READ_FROM.get(&query)?.unwrap_or_default().max(1),
            since: since(&query)?,
            to: parameters::READ_TO.get(&query)?,
            until: parameters::UNTIL.get(&query)?.map(UserTimestamp::start_micros),
            limit: parameters::READ_LIMIT.get(&query)?,
            last: parameters::READ_LAST.get_at_least(&query, last_min)?,
            follows,
            expired_through: parameters::EXPIRED_THROUGH.get(&query)?,
            expiry_checksum: parameters::EXPIRY_CHECKSUM.get(&query)?.unwrap_or_default(),
            resumed: resumed.transpose()?.flatten(),
        };
        if selection.limit.is_some() && selection.last.is_some() {
            return Err(HttpProblem::invalid("give limit or last, not both"));
        }
        if follows && selection.until.is_some() {
            return Err(HttpProblem::invalid(
                "until is not for follow=true or server-sent events: read without following, or end the stream with to",
            ));
        }
        if selection.to.is_some_and(|to| to < selection.from) {
            return Err(invalid_parameter("to", "at least from"));
        }
        Ok(selection)
    }

    /// Checks that the client may read these operations, and records its visibility in the view. If a client that is limited to prefixes
    /// reads one index without a filter, its prefixes become the filter of the view.
    pub(super) fn check(&mut self, reader: &ReadAuthorizer) -> Result<AuthorizedReadScope, Status> {
        self.view.visibility = if self.follows {
            reader.narrow_reserved(&self.view.subjects, &mut self.view.prefixes);
            reader.check(&self.view.subjects, &self.view.prefixes)?
        } else {
            let mut read = self.read();
            let visibility = reader.check_read(&mut read)?;
            self.view.prefixes = read.subject_prefixes;
            visibility
        };
        Ok(self.view.visibility)
    }

    /// Whether a watch after this index may pass over expired operations.
    pub(super) fn may_skip_expired(&self, after: u64) -> bool {
        let has_filter =
            !(self.view.subjects.is_empty() && self.view.prefixes.is_empty() && self.view.tags.is_none());
        let is_from_beginning = has_filter && after == 0;
        self.view.skips_expired
            || self
                .expired_through
                .map_or(is_from_beginning, |through| through > after)
    }

    /// The request for the operations after a position.
    pub(super) fn watch(&self, position: SseResumePosition) -> v1::WatchRequest {
        v1::WatchRequest {
            from_index: if position.token.is_empty() {
                position.after.saturating_add(1)
            } else {
                0
            },
            resume_token: position.token,
            keep_alive: true,
            skip_expired: self.view.skips_expired,
            expired_through: self.expired_through,
            expiry_checksum: self.expiry_checksum,
            allow_stale: self.view.stale,
            subjects: self.view.subjects.clone(),
            subject_prefixes: self.view.prefixes.clone(),
            tags: self.view.tags.as_ref().map_or_default(TagFilter::to_texts),
            ..Default::default()
        }
    }

    /// The request for the operations that are committed now.
    pub(super) fn read(&self) -> v1::ReadRequest {
        v1::ReadRequest {
            allow_stale: self.view.stale,
            expired_through: self.expired_through,
            expiry_checksum: self.expiry_checksum,
            limit: self.limit.unwrap_or_default(),
            last: self.last.unwrap_or_default(),
            until_micros: self.until,
            ..self.view.read(self.from - 1, self.to.unwrap_or_default())
        }
    }
}

/// The parameter `since` in microseconds. It is `None` if it is missing, and also for a time up to 1970, which precedes all operations.
fn since(query: &UrlQueryParameters<'_>) -> Result<Option<u64>, HttpProblem> {
    let since = parameters::SINCE.get(query)?.map(UserTimestamp::start_micros);
    Ok(since.filter(|micros| *micros > 0))
}

fn parameters_and_format<'a>(
    uri: &'a Uri,
    headers: &HeaderMap,
) -> Result<(UrlQueryParameters<'a>, ReadResponseFormat), HttpProblem> {
    let (query, format) = if accept::prefers_events(headers) {
        let known = READ_OPERATIONS.route.query_names().chain(POLYFILL_PARAMETERS);
        (UrlQueryParameters::of(uri, &known)?, ReadResponseFormat::Events)
    } else {
        (READ_OPERATIONS.route.query(uri)?, ReadResponseFormat::Lines)
    };
    if !parameters::PAGE.get(&query)? {
        return Ok((query, format));
    }
    // A page cannot resume, so the parameters of polyfills are rejected instead of ignored.
    let format = ReadResponseFormat::Page(accept::data_placement(headers));
    Ok((READ_OPERATIONS.route.query(uri)?, format))
}

/// Where an event stream resumes. The header comes first: a client that reconnects sets it, and keeps the URL with which it began.
fn resumed(
    query: &UrlQueryParameters<'_>,
    headers: &HeaderMap,
) -> Result<Option<SseResumePosition>, HttpProblem> {
    let [first, second, _] = POLYFILL_PARAMETERS;
    let header = headers
        .get(parameters::LAST_EVENT_ID.name)
        .map(|id| String::from_utf8_lossy(id.as_bytes()));
    let given = [
        (parameters::LAST_EVENT_ID.name, header.as_deref()),
        (first, query.text(first)?),
        (second, query.text(second)?),
    ];
    let Some((name, Some(id))) = given
        .into_iter()
        .find(|(_, id)| id.is_some_and(|id| !id.is_empty()))
    else {
        return Ok(None);
    };
    let invalid = || HttpProblem::invalid(format!("{name} has to be the id of an event, or an index"));
    SseResumePosition::parse(id).map(Some).ok_or_else(invalid)
}

/// The kind of a read request, which determines how its errors are reported.
pub(crate) fn request_kind(uri: &Uri, headers: &HeaderMap) -> HttpRequestKind {
    match parameters_and_format(uri, headers) {
        Ok((query, ReadResponseFormat::Events)) => HttpRequestKind::EventStream {
            last_id: resumed(&query, headers)
                .ok()
                .flatten()
                .as_ref()
                .map(SseResumePosition::id),
        },
        _ => HttpRequestKind::Other,
    }
}

impl ReadFilterAndFormat {
    /// The request for the operations above `after` and up to and including `through`, which the replicator is known to have. If `through`
    /// is 0, the request has no upper bound.
    pub(super) fn read(&self, after: u64, through: u64) -> v1::ReadRequest {
        v1::ReadRequest {
            from_index: after + 1,
            to_index: through,
            allow_stale: true,
            skip_expired: self.skips_expired,
            subjects: self.subjects.clone(),
            subject_prefixes: self.prefixes.clone(),
            tags: self.tags.as_ref().map_or_default(TagFilter::to_texts),
            ..Default::default()
        }
    }
}
