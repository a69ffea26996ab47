//! Makes a call from the name, the parameters, the headers and the body of a request. The service checks what the values mean.

use axum::http::HeaderMap;
use bytes::Bytes;
use raftlog_proto::v1;
use raftlog_proto::v1::consumer_call::Request as Call;
use serde::Deserialize;

use super::filter::{self, FilterList};
use super::values::{ConsumerStartJson, DURATION, DurationJson};
use crate::parameters::{QueryParameters, invalid_parameter};
use crate::problem::HttpProblem;
use crate::strict::{self, BoundedJsonArray, StrictJsonObject};

const WORKER_HEADER: &str = "raftlog-worker";
const ACKS_MAX: usize = 4_096;
/// Maximum number of subjects or indexes in a command.
const SELECTED_MAX: usize = 10_000;
/// Maximum size of the response to a pull, so that it has at most 4 MiB in JSON. There a byte takes up to six, and 64 bytes are left as a
/// margin.
const PULLED_BYTES_MAX: u32 = (4 << 20) / 6 - 64;

type ParsedConsumerCall = Result<Call, HttpProblem>;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct DeclareConsumerBody {
    name: Option<String>,
    #[serde(default)]
    subjects: FilterList,
    #[serde(default)]
    prefixes: FilterList,
    order: Option<String>,
    start: Option<ConsumerStartJson>,
    lease_timeout: Option<DurationJson>,
    backoff_min: Option<DurationJson>,
    backoff_max: Option<DurationJson>,
    max_attempts: Option<u32>,
    attempt_timeout: Option<DurationJson>,
    delay: Option<DurationJson>,
    owner: Option<String>,
    update: Option<bool>,
}

pub(super) fn declare(name: String, parameters: &QueryParameters<'_>, body: Bytes) -> ParsedConsumerCall {
    let given: DeclareConsumerBody = strict::parse(
        body,
        r#"settings such as {"prefixes": ["orders/"], "start": "first"}"#,
    )?;
    if given.name.is_some_and(|given| given != name) {
        return Err(HttpProblem::invalid(
            "the name in the body differs from that in the path: remove it from the body",
        ));
    }
    let order = match given.order.as_deref() {
        None => v1::ConsumerOrder::Unspecified,
        Some("subject") => v1::ConsumerOrder::Subject,
        Some("log") => v1::ConsumerOrder::Log,
        Some(_) => return Err(HttpProblem::invalid("order is subject or log")),
    };
    let settings = v1::ConsumerSettings {
        filter: filter::of(given.subjects, given.prefixes)?,
        order: order.into(),
        start: given.start.map(ConsumerStartJson::to_wire),
        lease_timeout_milliseconds: given.lease_timeout.map(|it| it.0),
        backoff_min_milliseconds: given.backoff_min.map(|it| it.0),
        backoff_max_milliseconds: given.backoff_max.map(|it| it.0),
        max_attempts: given.max_attempts,
        owner: given.owner,
        attempt_timeout_milliseconds: given.attempt_timeout.map(|it| it.0),
        delay_milliseconds: given.delay.map(|it| it.0),
    };
    Ok(Call::Declare(v1::DeclareConsumerRequest {
        name,
        settings: Some(settings),
        update: parameters.flag("update")? || given.update == Some(true),
        worker: String::new(),
    }))
}

pub(super) fn pull(name: String, parameters: &QueryParameters<'_>, body: Bytes) -> ParsedConsumerCall {
    #[derive(Default, Deserialize)]
    #[serde(deny_unknown_fields)]
    struct PullRequestBody {
        #[serde(default)]
        subjects: FilterList,
        #[serde(default)]
        prefixes: FilterList,
        number: Option<u64>,
        last_answered: Option<u64>,
        delay: Option<DurationJson>,
    }

    let given: PullRequestBody = if body.is_empty() {
        PullRequestBody::default()
    } else {
        strict::parse(
            body,
            r#"empty or a filter such as {"prefixes": ["orders/"]}, and leases, max and wait are parameters in the URL"#,
        )?
    };
    let wait = parameters.text("wait")?;
    let wait = wait.map(|text| DurationJson::parse(text).ok_or_else(|| invalid_parameter("wait", DURATION)));
    Ok(Call::Pull(v1::PullRequest {
        name,
        leases: count(parameters, "leases")?,
        max_operations: count(parameters, "max")?,
        wait_milliseconds: wait.transpose()?.map(|it| it.0),
        max_bytes: PULLED_BYTES_MAX,
        worker: String::new(),
        filter: filter::of(given.subjects, given.prefixes)?,
        number: given.number.unwrap_or_default(),
        last_answered: given.last_answered.unwrap_or_default(),
        delay_milliseconds: given.delay.map(|it| it.0),
    }))
}

/// Adds the name of the worker to a declaration or a pull. Other calls ignore the header, so a worker may send it with every request.
pub(super) fn with_worker(mut call: Call, headers: &HeaderMap) -> ParsedConsumerCall {
    match &mut call {
        Call::Declare(request) => request.worker = worker(headers)?,
        Call::Pull(request) => request.worker = worker(headers)?,
        _ => {}
    }
    Ok(call)
}

/// The name of the worker; empty if it gives none.
fn worker(headers: &HeaderMap) -> Result<String, HttpProblem> {
    let mut values = headers.get_all(WORKER_HEADER).iter();
    let name = match (values.next(), values.next()) {
        (None, _) => Some(""),
        (Some(only), None) => only.to_str().ok(),
        (Some(_), Some(_)) => None,
    };
    name.map(str::to_owned).ok_or_else(|| {
        HttpProblem::invalid(
            "the header Raftlog-Worker has to be given once, with up to 64 printable ASCII characters",
        )
    })
}

/// The value of a parameter that is at least 1. Without the parameter it is 0, for which the service uses its default.
fn count(parameters: &QueryParameters<'_>, name: &str) -> Result<u32, HttpProblem> {
    let count = parameters.number(name, 1)?.unwrap_or(0);
    Ok(u32::try_from(count).unwrap_or(u32::MAX))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct AckJson {
    token: String,
    action: Option<String>,
    done_through: Option<u64>,
    delay: Option<DurationJson>,
    error: Option<String>,
}

pub(super) fn acknowledge(name: String, _: &QueryParameters<'_>, body: Bytes) -> ParsedConsumerCall {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct AckRequestBody {
        acks: BoundedJsonArray<StrictJsonObject<AckJson>, ACKS_MAX>,
    }

    let AckRequestBody {
        acks: BoundedJsonArray(acks),
    } = strict::parse(body, r#"a list such as {"acks": [{"token": "..."}]}"#)?;
    let acks = acks.into_iter().map(|StrictJsonObject(ack)| {
        let action = match ack.action.as_deref() {
            // An `ack` would also count the operations after `done_through` as done.
            None if ack.done_through.is_some() => v1::LeaseAction::Release,
            None | Some("ack") => v1::LeaseAction::Ack,
            Some("nack") => v1::LeaseAction::Nack,
            Some("park") => v1::LeaseAction::Park,
            Some("release") => v1::LeaseAction::Release,
            Some("extend") => v1::LeaseAction::Extend,
            Some(_) => {
                return Err(HttpProblem::invalid(
                    "action is ack, nack, park, release or extend",
                ));
            }
        };
        Ok(v1::Acknowledgement {
            token: ack.token,
            action: action.into(),
            done_through: ack.done_through.unwrap_or_default(),
            delay_milliseconds: ack.delay.map(|it| it.0),
            error: ack.error.unwrap_or_default(),
        })
    });
    let acks = acks.collect::<Result<_, _>>()?;
    Ok(Call::Acknowledge(v1::AcknowledgeRequest { name, acks }))
}

pub(super) fn queues(name: String, parameters: &QueryParameters<'_>, _: Bytes) -> ParsedConsumerCall {
    let state = match parameters.text("state")? {
        None => v1::QueueState::Unspecified,
        Some("ready") => v1::QueueState::Ready,
        Some("leased") => v1::QueueState::Leased,
        Some("waiting") => v1::QueueState::Waiting,
        Some("parked") => v1::QueueState::Parked,
        Some(_) => return Err(invalid_parameter("state", "ready, leased, waiting or parked")),
    };
    Ok(Call::Queues(v1::ListQueuesRequest {
        name,
        state: state.into(),
        after_index: parameters.int64("after", 0)?.unwrap_or(0),
        limit: count(parameters, "limit")?,
        failing: parameters.flag("failing")?,
    }))
}

pub(super) fn retry(name: String, _: &QueryParameters<'_>, body: Bytes) -> ParsedConsumerCall {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct RetryRequestBody {
        subjects: Option<BoundedJsonArray<String, SELECTED_MAX>>,
        all: Option<bool>,
        force: Option<bool>,
    }

    let RetryRequestBody { subjects, all, force } =
        strict::parse(body, r#"{"subjects": [...]} or {"all": true}"#)?;
    Ok(Call::Retry(v1::RetryQueuesRequest {
        name,
        subjects: subjects.unwrap_or_default().0,
        all: all.unwrap_or_default(),
        force: force.unwrap_or_default(),
    }))
}

pub(super) fn drop_operations(name: String, _: &QueryParameters<'_>, body: Bytes) -> ParsedConsumerCall {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct DropRequestBody {
        indexes: BoundedJsonArray<u64, SELECTED_MAX>,
        force: Option<bool>,
    }

    let DropRequestBody {
        indexes: BoundedJsonArray(indexes),
        force,
    } = strict::parse(body, r#"a list such as {"indexes": [7]}"#)?;
    Ok(Call::Drop(v1::DropOperationsRequest {
        name,
        indexes,
        force: force.unwrap_or_default(),
    }))
}

pub(super) fn reset(name: String, _: &QueryParameters<'_>, body: Bytes) -> ParsedConsumerCall {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct ResetRequestBody {
        start: ConsumerStartJson,
    }

    let ResetRequestBody { start } = strict::parse(
        body,
        r#"a start such as {"start": "first"} or {"start": {"index": 7}}"#,
    )?;
    let start = Some(start.to_wire());
    Ok(Call::Reset(v1::ResetConsumerRequest { name, start }))
}

pub(super) fn list(_: String, parameters: &QueryParameters<'_>, _: Bytes) -> ParsedConsumerCall {
    let subject = parameters.text("subject")?.map(str::to_owned);
    Ok(Call::List(v1::ListConsumersRequest { subject }))
}

pub(super) fn pause(name: String, _: &QueryParameters<'_>, body: Bytes) -> ParsedConsumerCall {
    check_empty(body)?;
    Ok(Call::Pause(v1::PauseConsumerRequest { name }))
}

pub(super) fn resume(name: String, _: &QueryParameters<'_>, body: Bytes) -> ParsedConsumerCall {
    check_empty(body)?;
    Ok(Call::Resume(v1::ResumeConsumerRequest { name }))
}

/// Rejects any field in the body, so that a client that names a subject or an end does not pause everything indefinitely.
fn check_empty(body: Bytes) -> Result<(), HttpProblem> {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct EmptyRequestBody {}
    if !body.is_empty() {
        let EmptyRequestBody {} = strict::parse(body, "empty or {}")?;
    }
    Ok(())
}

pub(super) fn redeliver(name: String, _: &QueryParameters<'_>, body: Bytes) -> ParsedConsumerCall {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct RedeliverRequestBody {
        subject: String,
        from: u64,
    }
    let RedeliverRequestBody { subject, from } = strict::parse(
        body,
        r#"a subject and an index such as {"subject": "orders/42", "from": 7}"#,
    )?;
    Ok(Call::Redeliver(v1::RedeliverRequest {
        name,
        subject,
        from_index: from,
    }))
}
