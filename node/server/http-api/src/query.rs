//! `POST /v1/query`.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::response::Response;
use raftlog_proto::{QUERY_BYTES_MAX, v1};

use crate::parameters::QueryParameters;
use crate::problem::HttpProblem;
use crate::shared::HttpApiState;
use crate::{body, json, read};

const RPC: &str = "/raftlog.v1.Operations/Query";
pub(crate) const PARAMETERS: &[&str] = &["stale", "timeout"];

pub(crate) async fn query(
    State(shared): State<Arc<HttpApiState>>,
    request: Request,
) -> Result<Response, HttpProblem> {
    let (request, body) = request.into_parts();
    let pass = shared.admit(RPC, &request).await?;
    let parameters = QueryParameters::of(&request.uri, PARAMETERS)?;
    let allow_stale = parameters.flag("stale")?;
    let timeout = parameters.timeout()?;
    let answering = async {
        let query = body::receive(&request.headers, body, QUERY_BYTES_MAX, &shared.body_budget).await?;
        let query = v1::QueryRequest { query, allow_stale };
        Ok::<_, HttpProblem>(shared.backend.query(query, timeout).await?)
    };
    let answer = pass.while_valid(answering).await??;
    let bytes = answer.result.len();
    let encode = || json::typed("application/octet-stream", answer.result);
    let mut response =
        read::buffered_response(&shared.budgets, pass.fairness_key(&request), bytes, encode).await;
    response
        .headers_mut()
        .insert("raftlog-index", answer.index.into());
    Ok(response)
}
