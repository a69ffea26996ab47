//! `POST /v1/erasures` and `GET /v1/erasures/INDEX`.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::response::Response;
use bytes::Bytes;
use raftlog_access::AccessPermit;
use raftlog_proto::v1::{self, ErasureState};
use raftlog_proto::{ERASURE_ENTRIES_MAX, OPERATION_BYTES_MAX};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::backend::HttpCaller;
use crate::json::UserTimestamp;
use crate::parameters::{self, QueryParameters, invalid_parameter};
use crate::problem::HttpProblem;
use crate::shared::{HttpApiState, address};
use crate::strict::{self, BoundedJsonArray};
use crate::{body, json};

pub(crate) const ERASURES_PATH: &str = "/v1/erasures";
pub(crate) const ERASURE_PATH: &str = "/v1/erasures/{index}";
pub(crate) const ERASE_PARAMETERS: &[&str] = &["timeout"];
pub(crate) const PROGRESS_PARAMETERS: &[&str] = &["hurry", "timeout"];

/// A misspelled field must not widen an erasure, so unknown fields are rejected.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct EraseRequestBody {
    subjects: Option<BoundedJsonArray<String, ERASURE_ENTRIES_MAX>>,
    prefixes: Option<BoundedJsonArray<String, ERASURE_ENTRIES_MAX>>,
    indexes: Option<BoundedJsonArray<u64, ERASURE_ENTRIES_MAX>>,
    before: Option<String>,
    through: u64,
}

pub(crate) async fn erase(
    State(shared): State<Arc<HttpApiState>>,
    request: Request,
) -> Result<Response, HttpProblem> {
    let (request, body) = request.into_parts();
    let pass = shared.admit("/raftlog.v1.Erasures/Erase", &request).await?;
    let timeout = QueryParameters::of(&request.uri, ERASE_PARAMETERS)?.timeout()?;
    let erasing = async {
        let body = body::receive(&request.headers, body, OPERATION_BYTES_MAX, &shared.body_budget).await?;
        let erased = shared
            .backend
            .erase(client(&pass, &request, ERASURES_PATH), parse(body)?, timeout)
            .await;
        erased.map_err(|status| HttpProblem::from(status).of_change())
    };
    let erased = pass.while_valid(erasing).await??;
    Ok(json::response(
        StatusCode::OK,
        &json!({"index": erased.index, "matched": erased.first_index > 0}),
    ))
}

fn parse(body: Bytes) -> Result<v1::EraseRequest, HttpProblem> {
    let selection: EraseRequestBody = strict::parse(
        body,
        r#"an erasure such as {"subjects": ["customers/7"], "through": 42}"#,
    )?;
    let before = selection.before.map(|text| {
        UserTimestamp::parse(&text)
            .ok_or_else(|| HttpProblem::invalid("before has to be a time such as 2026-01-31T12:00:00Z"))
    });
    Ok(v1::EraseRequest {
        subjects: selection.subjects.unwrap_or_default().0,
        prefixes: selection.prefixes.unwrap_or_default().0,
        indexes: selection.indexes.unwrap_or_default().0,
        before_micros: before.transpose()?.map(UserTimestamp::start_micros),
        through: selection.through,
        dry_run: false,
    })
}

pub(crate) async fn progress(
    State(shared): State<Arc<HttpApiState>>,
    request: Parts,
) -> Result<Response, HttpProblem> {
    let pass = shared.admit("/raftlog.v1.Erasures/GetErasure", &request).await?;
    let given = QueryParameters::of(&request.uri, PROGRESS_PARAMETERS)?;
    let index = request
        .uri
        .path()
        .rsplit('/')
        .next()
        .and_then(parameters::number)
        .filter(|index| *index > 0);
    let asked = v1::GetErasureRequest {
        index: index.ok_or_else(|| invalid_parameter("INDEX", "the index of an erasure"))?,
        hurry: given.flag("hurry")?,
    };
    let progress = shared
        .backend
        .erasure(client(&pass, &request, ERASURE_PATH), asked, given.timeout()?)
        .await?;
    let members: Vec<_> = progress.members.iter().map(member_erasure).collect();
    let not_checked = ["removed members", "archive", "backups", "copies of readers"];
    let response = json!({"index": progress.index, "done": progress.done, "members": members, "not_checked": not_checked});
    Ok(json::response(StatusCode::OK, &response))
}

fn member_erasure(member: &v1::MemberErasure) -> Value {
    let state = match member.state() {
        ErasureState::Unspecified => "unknown",
        ErasureState::Pending => "pending",
        ErasureState::Blocked => "blocked",
        ErasureState::Done => "done",
    };
    json!({"node": member.node, "state": state, "erased_through": member.erased_through, "message": member.message})
}

fn client<'a>(pass: &'a AccessPermit, request: &'a Parts, route: &'a str) -> HttpCaller<'a> {
    HttpCaller {
        identity: pass.identity(),
        limits: pass.limits(),
        address: address(request),
        request,
        route,
    }
}
