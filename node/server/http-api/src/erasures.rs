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

use crate::backend::Client;
use crate::json::GivenTime;
use crate::parameters::{self, Parameters, wrong};
use crate::problem::Problem;
use crate::shared::{Shared, address};
use crate::strict::{self, List};
use crate::{body, json};

pub(crate) const ALL: &str = "/v1/erasures";
pub(crate) const ONE: &str = "/v1/erasures/{index}";
pub(crate) const ERASE_PARAMETERS: &[&str] = &["timeout"];
pub(crate) const PROGRESS_PARAMETERS: &[&str] = &["hurry", "timeout"];

/// A misspelled field must not widen an erasure, so unknown fields are refused.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Selection {
    subjects: Option<List<String, ERASURE_ENTRIES_MAX>>,
    prefixes: Option<List<String, ERASURE_ENTRIES_MAX>>,
    indexes: Option<List<u64, ERASURE_ENTRIES_MAX>>,
    before: Option<String>,
    through: u64,
}

pub(crate) async fn erase(State(shared): State<Arc<Shared>>, request: Request) -> Result<Response, Problem> {
    let (request, body) = request.into_parts();
    let pass = shared.admit("/raftlog.v1.Erasures/Erase", &request).await?;
    let timeout = Parameters::of(&request.uri, ERASE_PARAMETERS)?.timeout()?;
    let erasing = async {
        let body = body::receive(&request.headers, body, OPERATION_BYTES_MAX, &shared.arriving).await?;
        let erased = shared
            .backend
            .erase(client(&pass, &request, ALL), parse(body)?, timeout)
            .await;
        erased.map_err(|status| Problem::from(status).of_change())
    };
    let erased = pass.while_valid(erasing).await??;
    Ok(json::response(
        StatusCode::OK,
        &json!({"index": erased.index, "matched": erased.first_index > 0}),
    ))
}

fn parse(body: Bytes) -> Result<v1::EraseRequest, Problem> {
    let selection: Selection = strict::parse(
        body,
        r#"an erasure such as {"subjects": ["customers/7"], "through": 42}"#,
    )?;
    let before = selection.before.map(|text| {
        GivenTime::parse(&text)
            .ok_or_else(|| Problem::invalid("before has to be a time such as 2026-01-31T12:00:00Z"))
    });
    Ok(v1::EraseRequest {
        subjects: selection.subjects.unwrap_or_default().0,
        prefixes: selection.prefixes.unwrap_or_default().0,
        indexes: selection.indexes.unwrap_or_default().0,
        before_micros: before.transpose()?.map(GivenTime::start_micros),
        through: selection.through,
        dry_run: false,
    })
}

pub(crate) async fn progress(State(shared): State<Arc<Shared>>, request: Parts) -> Result<Response, Problem> {
    let pass = shared.admit("/raftlog.v1.Erasures/GetErasure", &request).await?;
    let given = Parameters::of(&request.uri, PROGRESS_PARAMETERS)?;
    let index = request
        .uri
        .path()
        .rsplit('/')
        .next()
        .and_then(parameters::number)
        .filter(|index| *index > 0);
    let asked = v1::GetErasureRequest {
        index: index.ok_or_else(|| wrong("INDEX", "the index of an erasure"))?,
        hurry: given.flag("hurry")?,
    };
    let progress = shared
        .backend
        .erasure(client(&pass, &request, ONE), asked, given.timeout()?)
        .await?;
    let members: Vec<_> = progress.members.iter().map(member_erasure).collect();
    let not_checked = ["removed members", "archive", "backups", "copies of readers"];
    let answer = json!({"index": progress.index, "done": progress.done, "members": members, "not_checked": not_checked});
    Ok(json::response(StatusCode::OK, &answer))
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

fn client<'a>(pass: &'a AccessPermit, request: &'a Parts, route: &'a str) -> Client<'a> {
    Client {
        identity: pass.identity(),
        limits: pass.limits(),
        address: address(request),
        request,
        route,
    }
}
