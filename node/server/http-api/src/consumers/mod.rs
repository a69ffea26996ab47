//! The requests below `/v1/consumers`. Each is one call of the service `Consumers`: `requests` reads it, and `responses` writes its
//! response.

mod filter;
mod requests;
mod responses;
mod values;

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::{Request, State};
use axum::http::{Method, Uri};
use axum::response::Response;
use axum::routing::{MethodFilter, on};
use bytes::Bytes;
use raftlog_proto::v1::consumer_call::Request as Call;
use raftlog_proto::{MESSAGE_BYTES_MAX, v1};

use crate::backend::HttpCaller;
use crate::parameters::{QueryParameters, invalid_parameter, percent_decoded};
use crate::problem::HttpProblem;
use crate::shared::{HttpApiState, address};
use crate::{body, read};
pub use responses::{ConsumerJson, QueueJson, SubjectProgressJson};

/// Maximum size of a body that has no tokens, errors or subjects to retry.
const SHORT_BYTES_MAX: usize = 256 << 10;
/// A pull has no parameter `timeout`. This is more than its longest wait.
const PULL_TIMEOUT: Duration = Duration::from_secs(70);
/// The path of a single consumer.
const CONSUMER_PATH: &str = "/v1/consumers/{name}";

/// A kind of request.
pub(crate) struct ConsumerRoute {
    pub(crate) method: Method,
    pub(crate) path: &'static str,
    pub(crate) parameters: &'static [&'static str],
    /// The gRPC method whose permission it needs.
    rpc: &'static str,
    /// Maximum size of its body; `None` if it takes none.
    body_max: Option<usize>,
    /// Makes the call from the name of the consumer, the parameters and the body.
    call: fn(String, &QueryParameters<'_>, Bytes) -> Result<Call, HttpProblem>,
}

pub(crate) static ROUTES: [ConsumerRoute; 13] = [
    ConsumerRoute {
        method: Method::GET,
        path: "/v1/consumers",
        parameters: &["timeout", "subject"],
        rpc: "/raftlog.v1.Consumers/ListConsumers",
        body_max: None,
        call: requests::list,
    },
    ConsumerRoute {
        method: Method::PUT,
        path: CONSUMER_PATH,
        parameters: &["update", "timeout"],
        rpc: "/raftlog.v1.Consumers/DeclareConsumer",
        body_max: Some(SHORT_BYTES_MAX),
        call: requests::declare,
    },
    ConsumerRoute {
        method: Method::GET,
        path: CONSUMER_PATH,
        parameters: &["timeout"],
        rpc: "/raftlog.v1.Consumers/GetConsumer",
        body_max: None,
        call: |name, _, _| Ok(Call::Get(v1::GetConsumerRequest { name })),
    },
    ConsumerRoute {
        method: Method::DELETE,
        path: CONSUMER_PATH,
        parameters: &["timeout"],
        rpc: "/raftlog.v1.Consumers/DeleteConsumer",
        body_max: None,
        call: |name, _, _| Ok(Call::Delete(v1::DeleteConsumerRequest { name })),
    },
    ConsumerRoute {
        method: Method::POST,
        path: "/v1/consumers/{name}/pull",
        parameters: &["leases", "max", "wait"],
        rpc: "/raftlog.v1.Consumers/Pull",
        body_max: Some(SHORT_BYTES_MAX),
        call: requests::pull,
    },
    ConsumerRoute {
        method: Method::POST,
        path: "/v1/consumers/{name}/ack",
        parameters: &["timeout"],
        rpc: "/raftlog.v1.Consumers/Acknowledge",
        body_max: Some(MESSAGE_BYTES_MAX),
        call: requests::acknowledge,
    },
    ConsumerRoute {
        method: Method::GET,
        path: "/v1/consumers/{name}/queues",
        parameters: &["state", "failing", "after", "limit", "timeout"],
        rpc: "/raftlog.v1.Consumers/ListQueues",
        body_max: None,
        call: requests::queues,
    },
    ConsumerRoute {
        method: Method::POST,
        path: "/v1/consumers/{name}/retry",
        parameters: &["timeout"],
        rpc: "/raftlog.v1.Consumers/RetryQueues",
        body_max: Some(MESSAGE_BYTES_MAX),
        call: requests::retry,
    },
    ConsumerRoute {
        method: Method::POST,
        path: "/v1/consumers/{name}/drop",
        parameters: &["timeout"],
        rpc: "/raftlog.v1.Consumers/DropOperations",
        body_max: Some(SHORT_BYTES_MAX),
        call: requests::drop_operations,
    },
    ConsumerRoute {
        method: Method::POST,
        path: "/v1/consumers/{name}/reset",
        parameters: &["timeout"],
        rpc: "/raftlog.v1.Consumers/ResetConsumer",
        body_max: Some(SHORT_BYTES_MAX),
        call: requests::reset,
    },
    ConsumerRoute {
        method: Method::POST,
        path: "/v1/consumers/{name}/pause",
        parameters: &["timeout"],
        rpc: "/raftlog.v1.Consumers/PauseConsumer",
        body_max: Some(SHORT_BYTES_MAX),
        call: requests::pause,
    },
    ConsumerRoute {
        method: Method::POST,
        path: "/v1/consumers/{name}/resume",
        parameters: &["timeout"],
        rpc: "/raftlog.v1.Consumers/ResumeConsumer",
        body_max: Some(SHORT_BYTES_MAX),
        call: requests::resume,
    },
    ConsumerRoute {
        method: Method::POST,
        path: "/v1/consumers/{name}/redeliver",
        parameters: &["timeout"],
        rpc: "/raftlog.v1.Consumers/Redeliver",
        body_max: Some(SHORT_BYTES_MAX),
        call: requests::redeliver,
    },
];

pub(crate) fn router() -> Router<Arc<HttpApiState>> {
    ROUTES.iter().fold(Router::new(), |router, route| {
        let method = MethodFilter::try_from(route.method.clone()).expect("the methods are common");
        router.route(
            route.path,
            on(method, move |shared, request| {
                handle_request(shared, route, request)
            }),
        )
    })
}

async fn handle_request(
    State(shared): State<Arc<HttpApiState>>,
    route: &ConsumerRoute,
    request: Request,
) -> Result<Response, HttpProblem> {
    let (request, body) = request.into_parts();
    let pass = shared.admit(route.rpc, &request).await?;
    let name = name(&request.uri)?;
    let parameters = QueryParameters::of(&request.uri, route.parameters)?;
    let is_pull = route.rpc.ends_with("/Pull");
    let timeout = if is_pull {
        PULL_TIMEOUT
    } else {
        parameters.timeout()?
    };
    let client = HttpCaller {
        identity: pass.identity(),
        limits: pass.limits(),
        address: address(&request),
        request: &request,
        route: route.path,
    };
    let calling = async {
        let body = match route.body_max {
            Some(max) => body::receive(&request.headers, body, max, &shared.consumers_body_budget).await?,
            None => Bytes::new(),
        };
        let call = (route.call)(name, &parameters, body)?;
        let call = requests::with_worker(call, &request.headers)?;
        Ok::<_, HttpProblem>(shared.backend.consumers(client, call, timeout).await?)
    };
    let response = pass
        .while_valid(calling)
        .await
        .unwrap_or_else(|status| Err(status.into()));
    let is_change = route.method != Method::GET && !is_pull;
    let (response, _share) =
        response.map_err(|problem| if is_change { problem.of_change() } else { problem })?;
    Ok(read::buffered_response(
        &shared.consumers_budgets,
        pass.fairness_key(&request),
        response.encoded_len(),
        || responses::response(&response),
    )
    .await)
}

/// The name of the consumer in a path; empty for the list. The service checks it.
fn name(uri: &Uri) -> Result<String, HttpProblem> {
    let name = percent_decoded(uri.path().split('/').nth(3).unwrap_or_default().as_bytes());
    name.map(Cow::into_owned)
        .ok_or_else(|| invalid_parameter("NAME", "UTF-8 in percent-encoding"))
}

/// Whether the request is valid for a route with a body. The other routes parse it too.
#[cfg(any(test, feature = "fuzzing"))]
pub(crate) fn fuzz(request: &axum::http::request::Parts, body: &Bytes) -> bool {
    let accepting = ROUTES.iter().filter(|route| {
        let parse = |parameters| (route.call)(name(&request.uri)?, &parameters, body.clone());
        QueryParameters::of(&request.uri, route.parameters)
            .and_then(parse)
            .and_then(|call| requests::with_worker(call, &request.headers))
            .is_ok()
            && route.body_max.is_some()
    });
    accepting.count() > 0 && !body.is_empty()
}
