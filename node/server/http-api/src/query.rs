//! `POST /v1/query`.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::response::Response;
use raftlog_proto::v1;

use crate::model::endpoints::{INDEX_HEADER, QUERY};
use crate::model::parameters;
use crate::problem::HttpProblem;
use crate::shared::HttpApiState;
use crate::{body, json, read};

pub(crate) async fn query(
    State(shared): State<Arc<HttpApiState>>,
    request: Request,
) -> Result<Response, HttpProblem> {
    let (request, body) = request.into_parts();
    let pass = shared.admit(QUERY.route.rpc, &request).await?;
    let given = QUERY.route.query(&request.uri)?;
    let allow_stale = parameters::STALE.get(&given)?;
    let timeout = parameters::TIMEOUT.get(&given)?;
    let answering = async {
        let query = body::receive(&request.headers, body, QUERY.route.body_max, &shared.body_budget).await?;
        let query = v1::QueryRequest { query, allow_stale };
        Ok::<_, HttpProblem>(shared.backend.query(query, timeout).await?)
    };
    let answer = pass.while_valid(answering).await??;
    let bytes = answer.result.len();
    let encode = || json::typed("application/octet-stream", answer.result);
    let mut response =
        read::buffered_response(&shared.budgets, pass.fairness_key(&request), bytes, encode).await;
    response.headers_mut().insert(INDEX_HEADER, answer.index.into());
    Ok(response)
}
