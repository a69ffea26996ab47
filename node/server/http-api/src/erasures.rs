//! `POST /v1/erasures` and `GET /v1/erasures/INDEX`.

use std::mem;
use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::response::Response;
use bytes::Bytes;
use raftlog_access::AccessPermit;
use raftlog_proto::v1::{self, ErasureState};

use crate::backend::HttpCaller;
use crate::body;
use crate::json::UserTimestamp;
use crate::model::endpoints::{ERASE_OPERATIONS, GET_ERASURE};
use crate::model::erasures::{CommittedErasureJson, ErasureProgressJson, MemberErasureProgressJson};
use crate::model::parameters;
use crate::model::tags::TagFilterJson;
use crate::problem::HttpProblem;
use crate::shared::{HttpApiState, address};

pub(crate) async fn erase(
    State(shared): State<Arc<HttpApiState>>,
    request: Request,
) -> Result<Response, HttpProblem> {
    let (request, body) = request.into_parts();
    let route = &ERASE_OPERATIONS.route;
    let pass = shared.admit(route.rpc, &request).await?;
    let timeout = parameters::TIMEOUT.get(&route.query(&request.uri)?)?;
    let erasing = async {
        let body = body::receive(&request.headers, body, route.body_max, &shared.body_budget).await?;
        let erased = shared
            .backend
            .erase(client(&pass, &request, route.path), parse(body)?, timeout)
            .await;
        erased.map_err(|status| HttpProblem::from(status).of_change())
    };
    let erased = pass.while_valid(erasing).await??;
    let response = CommittedErasureJson {
        index: erased.index,
        matched: erased.first_index > 0,
    };
    Ok(ERASE_OPERATIONS.response(StatusCode::OK, &response))
}

fn parse(body: Bytes) -> Result<v1::EraseRequest, HttpProblem> {
    let selection = ERASE_OPERATIONS.parse_body(
        body,
        r#"an erasure such as {"subjects": ["customers/7"], "through": 42}"#,
    )?;
    let before = selection.before.map(|text| {
        UserTimestamp::parse(&text)
            .ok_or_else(|| HttpProblem::invalid("before has to be a time such as 2026-01-31T12:00:00Z"))
    });
    let mut request = v1::EraseRequest {
        subjects: selection.subjects.unwrap_or_default().0,
        prefixes: selection.prefixes.unwrap_or_default().0,
        indexes: selection.indexes.unwrap_or_default().0,
        before_micros: before.transpose()?.map(UserTimestamp::start_micros),
        through: selection.through,
        dry_run: false,
        force: selection.force.unwrap_or(false),
        ignore_original_time: selection.ignore_original_time.unwrap_or(false),
        tagged: None,
    };
    let Some(TagFilterJson(tags)) = selection.tags else {
        return Ok(request);
    };
    // Without tags, the subjects and prefixes would be erased whole.
    if tags.is_empty() {
        return Err(HttpProblem::invalid(
            "the list of tags is empty: give at least one alternative, or leave it out",
        ));
    }
    if !request.indexes.is_empty() {
        return Err(HttpProblem::invalid("give tags or indexes, not both"));
    }
    request.tagged = Some(v1::TaggedErasureSelection {
        tags,
        subjects: mem::take(&mut request.subjects),
        prefixes: mem::take(&mut request.prefixes),
    });
    Ok(request)
}

pub(crate) async fn progress(
    State(shared): State<Arc<HttpApiState>>,
    request: Parts,
) -> Result<Response, HttpProblem> {
    let route = &GET_ERASURE.route;
    let pass = shared.admit(route.rpc, &request).await?;
    let query = route.query(&request.uri)?;
    let asked = v1::GetErasureRequest {
        index: parameters::INDEX.get(&request.uri, "the index of an erasure")?,
        hurry: parameters::HURRY.get(&query)?,
    };
    let timeout = parameters::TIMEOUT.get(&query)?;
    let progress = shared
        .backend
        .erasure(client(&pass, &request, route.path), asked, timeout)
        .await?;
    let response = ErasureProgressJson {
        done: progress.done,
        index: progress.index,
        members: progress.members.iter().map(member_erasure).collect(),
        has_archive: progress.members.iter().any(|member| member.knows_archive),
        not_checked: &[
            "removed members",
            "archive",
            "backups",
            "logs",
            "copies of readers",
        ],
    };
    Ok(GET_ERASURE.response(StatusCode::OK, &response))
}

fn member_erasure(member: &v1::MemberErasure) -> MemberErasureProgressJson<'_> {
    let state = match member.state() {
        ErasureState::Unspecified => "unknown",
        ErasureState::Pending => "pending",
        ErasureState::Blocked => "blocked",
        ErasureState::Done => "done",
    };
    MemberErasureProgressJson {
        erased_through: member.erased_through,
        message: &member.message,
        node: member.node,
        state,
    }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tags_take_the_other_lists_along_and_never_vanish() {
        let valid = r#"{"prefixes":["p/"],"subjects":["s"],"tags":[["b","a"]],"through":7}"#;
        let expected = v1::EraseRequest {
            tagged: Some(v1::TaggedErasureSelection {
                tags: vec!["a,b".into()],
                subjects: vec!["s".into()],
                prefixes: vec!["p/".into()],
            }),
            through: 7,
            ..Default::default()
        };
        assert_eq!(parse(valid.into()).unwrap(), expected);
        for (from, to) in [
            (r#"["b","a"]"#, ""),
            (r#""b","a""#, ""),
            ("7", r#"7,"indexes":[1]"#),
        ] {
            assert!(parse(valid.replacen(from, to, 1).into()).is_err(), "{from}");
        }
    }
}
