//! `POST /v1/reads`: independent reads of exact subjects or of tags, in one call of `ReadMany`.

use std::pin::pin;
use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::header::CONTENT_LENGTH;
use axum::response::Response;
use bytes::Bytes;
use raftlog_net::streams::{PIECE_BYTES, StreamSlotKind};
use raftlog_proto::v1;
use tonic::{Code, Status};

use super::batch::ReadResponseFormat;
use super::upstream::broken;
use super::writer::{respond, write_budgeted};
use super::{accept, calls};
use crate::attachments::{self, DataPlacement};
use crate::items::RequestItems;
use crate::model::endpoints::READ_MANY;
use crate::model::operations::LoggedOperationJson;
use crate::model::reads::{ListedReadJson, ReadOutcomeJson, ReadOutcomeListJson};
use crate::problem::{HttpProblem, HttpRequestKind};
use crate::shared::HttpApiState;
use crate::strict::BoundedJsonArray;
use crate::{body, json};

type ItemOutcome = Result<((), v1::ReadOutcome), HttpProblem>;

pub(crate) async fn read(
    State(shared): State<Arc<HttpApiState>>,
    request: Request,
) -> Result<Response, HttpProblem> {
    let (request, body) = request.into_parts();
    let route = &READ_MANY.route;
    let pass = shared.admit(route.rpc, &request).await?;
    route.query(&request.uri)?;
    let loading = async {
        let document = body::receive(&request.headers, body, route.body_max, &shared.body_budget).await?;
        let (items, reads) = parse(document)?;
        // The service checks the filter of each read.
        let calls = calls(
            &shared,
            StreamSlotKind::Finite,
            &request,
            pass.reader(),
            |reader| Ok(reader.visibility()),
        )?;
        let (outcomes, share) = calls.read_many(reads).await?;
        Ok::<_, HttpProblem>((items.join(outcomes).ok_or_else(broken)?, share, calls.slot))
    };
    let (outcomes, mut share, slot) = pass.while_valid(pin!(loading)).await??;
    let placement = accept::data_placement(&request.headers);
    let text = encode(&outcomes, placement);
    let length = text.len();
    if length <= PIECE_BYTES {
        return Ok(json::typed(placement.content_type(), text));
    }
    share.shrink_to(length);
    let mut response = respond(ReadResponseFormat::Page(placement), &slot, pass, move |writer| {
        Box::pin(async move { write_budgeted(writer, &text, &share).await })
    });
    response.headers_mut().insert(CONTENT_LENGTH, length.into());
    Ok(response)
}

pub(super) fn parse(document: Bytes) -> Result<(RequestItems<()>, Vec<v1::ReadRequest>), HttpProblem> {
    let example = r#"a list such as {"reads": [{"subjects": ["orders/42"]}]}"#;
    let BoundedJsonArray(reads) = READ_MANY.parse_body(document, example)?.reads;
    if reads.is_empty() {
        return Err(HttpProblem::invalid(
            "the list of reads is empty: give at least one",
        ));
    }
    Ok(RequestItems::split(reads.into_iter().map(|read| {
        let read = read.parse(r#"a read such as {"subjects": ["orders/42"]}"#)?;
        Ok(((), to_request(read)?))
    })))
}

/// The service takes a 0 for a missing value, which would select more than the client has asked for.
fn to_request(read: ListedReadJson) -> Result<v1::ReadRequest, HttpProblem> {
    let subjects = read.subjects.unwrap_or_default().0;
    let subject_prefixes = read.prefixes.unwrap_or_default().0;
    let tags = read.tags.unwrap_or_default().0;
    let from_index = read.from.unwrap_or_default().max(1);
    let mistake = if tags.is_empty() && (subjects.is_empty() || !subject_prefixes.is_empty()) {
        "a read without tags has only exact subjects, and at least one: give those, or use GET /v1/operations"
    } else if subjects.iter().chain(&subject_prefixes).any(String::is_empty) {
        "a subject or prefix of the read is empty: leave it out"
    } else if read.to.is_some_and(|to| to < from_index) {
        "to has to be at least 1, and at least from"
    } else if read.limit.is_some() && read.last.is_some() {
        "give limit or last, not both"
    } else if read.limit.or(read.last) == Some(0) {
        "limit and last have to be at least 1"
    } else {
        return Ok(v1::ReadRequest {
            subjects,
            subject_prefixes,
            tags,
            from_index,
            to_index: read.to.unwrap_or_default(),
            limit: read.limit.unwrap_or_default(),
            last: read.last.unwrap_or_default(),
            allow_stale: read.stale.unwrap_or_default(),
            skip_expired: read.skip_expired.unwrap_or_default(),
            expired_through: read.expired_through,
            expiry_checksum: read.expiry_checksum.unwrap_or_default(),
            ..Default::default()
        });
    };
    Err(HttpProblem::invalid(mistake))
}

fn encode(outcomes: &[ItemOutcome], placement: DataPlacement) -> Vec<u8> {
    let list = ReadOutcomeListJson {
        outcomes: outcomes.iter().map(|it| outcome_json(it, placement)).collect(),
    };
    let mut text = Vec::new();
    json::write_line(&mut text, &list);
    if placement == DataPlacement::Attached {
        let responses = outcomes.iter().flatten().flat_map(|((), it)| &it.response);
        for operation in responses.flat_map(|response| &response.operations) {
            attachments::write(&mut text, &operation.data);
        }
    }
    text.shrink_to_fit();
    text
}

fn outcome_json(outcome: &ItemOutcome, placement: DataPlacement) -> ReadOutcomeJson<'_> {
    let failed = |problem: &HttpProblem| ReadOutcomeJson {
        problem: Some(problem.document(&HttpRequestKind::Other)),
        ..Default::default()
    };
    let outcome = match outcome {
        Ok(((), outcome)) => outcome,
        Err(problem) => return failed(problem),
    };
    match (&outcome.response, Code::from(outcome.code)) {
        (Some(response), _) => {
            let operations = response.operations.iter();
            ReadOutcomeJson {
                operations: Some(
                    operations
                        .map(|it| LoggedOperationJson::placed(it, placement))
                        .collect(),
                ),
                searched_through: Some(response.searched_through.unwrap_or_default()),
                expired_through: Some(response.expired_through).filter(|through| *through > 0),
                expiry_checksum: Some(response.expiry_checksum).filter(|checksum| *checksum > 0),
                ..Default::default()
            }
        }
        (None, Code::Ok) => ReadOutcomeJson {
            needs_stream: true,
            ..Default::default()
        },
        (None, code) => failed(&Status::with_details(code, &outcome.message, outcome.details.clone()).into()),
    }
}
