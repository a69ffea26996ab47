//! `GET /v1/subjects`: a page of the list of subjects.

use std::sync::Arc;

use axum::extract::State;
use axum::http::request::Parts;
use axum::response::Response;
use raftlog_net::streams::StreamSlotKind;
use raftlog_proto::{SUBJECTS_PAGE_BYTES_MAX, v1};

use super::batch::ReadResponseFormat;
use super::calls;
use super::writer::{respond, write_budgeted};
use crate::attachments::DataPlacement;
use crate::json::{self, JsonPageEnvelope, TimestampJson};
use crate::model::endpoints::LIST_SUBJECTS;
use crate::model::operations::{ListedSubjectJson, LoggedOperationJson, SubjectPageJson};
use crate::model::parameters;
use crate::problem::HttpProblem;
use crate::shared::HttpApiState;

/// The maximum length of the text that follows the subjects in a page.
const END_BYTES_MAX: usize = 1 << 10;

pub(crate) async fn list(
    State(shared): State<Arc<HttpApiState>>,
    request: Parts,
) -> Result<Response, HttpProblem> {
    serve_page(&shared, &request, list_request, encode).await
}

/// Serves a request that is one call of `ListSubjects`.
pub(super) async fn serve_page(
    shared: &HttpApiState,
    request: &Parts,
    parse: fn(&Parts) -> Result<v1::ListSubjectsRequest, HttpProblem>,
    to_json: fn(&v1::ListSubjectsResponse) -> Vec<u8>,
) -> Result<Response, HttpProblem> {
    let pass = shared.admit(LIST_SUBJECTS.route.rpc, request).await?;
    let list = parse(request)?;
    let calls = calls(shared, StreamSlotKind::Finite, request, pass.reader(), |reader| {
        reader.check_list(&list)
    })?;
    let (page, mut share) = calls.list_subjects(&list).await?;
    let text = to_json(&page);
    share.shrink_to(text.len());
    Ok(respond(
        ReadResponseFormat::Page(DataPlacement::InJson),
        &calls.slot,
        pass,
        move |writer| Box::pin(async move { write_budgeted(writer, &text, &share).await }),
    ))
}

pub(super) fn list_request(request: &Parts) -> Result<v1::ListSubjectsRequest, HttpProblem> {
    let query = LIST_SUBJECTS.route.query(&request.uri)?;
    Ok(v1::ListSubjectsRequest {
        prefix: parameters::SUBJECTS_PREFIX
            .get(&query)?
            .unwrap_or_default()
            .to_owned(),
        after: parameters::SUBJECTS_AFTER
            .get(&query)?
            .unwrap_or_default()
            .to_owned(),
        limit: parameters::SUBJECTS_LIMIT.get_count(&query)?,
        from_index: parameters::SUBJECTS_FROM.get(&query)?.unwrap_or(0),
        to_index: parameters::SUBJECTS_TO.get(&query)?.unwrap_or(0),
        with_operations: parameters::SUBJECTS_DATA.get(&query)?,
        ..Default::default()
    })
}

/// JSON is longer than the replicator's encoding, so the page may end earlier. Its first subject always fits.
fn encode(page: &v1::ListSubjectsResponse) -> Vec<u8> {
    let mut text = JsonPageEnvelope::of(&SubjectPageJson::default()).start;
    let mut next = Some(&page.next).filter(|next| !next.is_empty());
    let mut last = None;
    for listed in &page.subjects {
        let before = text.len();
        text.extend(last.map(|_| b','));
        let entry = ListedSubjectJson {
            subject: &listed.subject,
            index: listed.index,
            time: TimestampJson(listed.time_micros),
            operation: listed.operation.as_ref().map(LoggedOperationJson::of),
        };
        json::write(&mut text, &entry);
        if last.is_some() && text.len() + END_BYTES_MAX > SUBJECTS_PAGE_BYTES_MAX {
            text.truncate(before);
            next = last;
            break;
        }
        last = Some(&listed.subject);
    }
    let envelope = JsonPageEnvelope::of(&SubjectPageJson {
        subjects: &[],
        next: next.map(String::as_str),
        searched_through: page.searched_through,
    });
    text.extend(envelope.end);
    text.shrink_to_fit();
    text
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    #[test]
    fn page_that_is_too_long_in_json_ends_earlier() {
        // Each byte takes six in JSON.
        for (bytes, count, next) in [
            (1, 3, Value::Null),
            (300_000, 2, "b".into()),
            (1 << 20, 1, "a".into()),
        ] {
            let listed = |subject: &str| v1::ListedSubject {
                subject: subject.to_owned(),
                operation: Some(v1::LoggedOperation {
                    data: vec![0; bytes].into(),
                    ..Default::default()
                }),
                ..Default::default()
            };
            let page = v1::ListSubjectsResponse {
                subjects: ["a", "b", "c"].map(listed).into(),
                ..Default::default()
            };
            let page: Value = serde_json::from_slice(&encode(&page)).unwrap();
            assert_eq!(
                (page["subjects"].as_array().unwrap().len(), &page["next"]),
                (count, &next)
            );
        }
    }
}
