//! The driver of the Rust SDK, which runs in the test's process or in `rust-sdk-driver`.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, UNIX_EPOCH};

use raftlog_client::consumer::{Consumer, ListGroupsRequest};
use raftlog_client::{
    Append, AppendError, Client, Command, CommandError, Credentials, Cron, Endpoint, Error, Filter,
    LoggedOperation, NewOperation, Options, ScheduleDueTime, ScheduleListQuery, Selection, WaitFor,
};
use raftlog_proto::reason;
use serde_json::{Value, json};
use tokio::task::JoinSet;

use super::rust_workers::ScriptedConsumerWorkers;

/// Has a client for each timeout, because the timeout is an option of the client.
#[derive(Debug)]
pub(super) struct RustSdkTestDriver {
    endpoints: Vec<Endpoint>,
    by_timeout: Mutex<BTreeMap<Duration, Client>>,
    workers: Arc<ScriptedConsumerWorkers>,
}

impl RustSdkTestDriver {
    pub(super) fn new(addresses: &str) -> Self {
        Self {
            endpoints: Endpoint::parse_list(addresses).expect("valid addresses"),
            by_timeout: Mutex::default(),
            workers: ScriptedConsumerWorkers::new(),
        }
    }

    fn client(&self, timeout: Duration) -> Client {
        let new = || new_client(self.endpoints.clone(), timeout);
        let mut clients = self.by_timeout.lock().expect("nothing panics with it");
        clients.entry(timeout).or_insert_with(new).clone()
    }

    pub(super) async fn call(&self, call: &Value, timeout: Duration) -> Value {
        let client = self.client(timeout);
        let response = match text(&call["call"]).as_str() {
            "append" => return append(&client, call).await,
            "command" => return Box::pin(command(&client, call)).await,
            "set_schedule" | "schedule_next" | "cancel_schedule" => {
                return Box::pin(change_schedule(&client, call))
                    .await
                    .unwrap_or_else(failed_append);
            }
            "schedules" => schedules(&client, call).await,
            "read" => read(&client, call).await,
            "watch" => watch(&client, call).await,
            "batches" => batches(&client, call).await,
            "pause" | "resume" | "redeliver" | "explain" => manage_consumer(&client, call).await,
            "groups" => groups(&client, call).await,
            "explain_group" => explain_group(&client, call).await,
            "query" => {
                let response = client.query(text(&call["query"]), false).await;
                response.map(|it| json!({"result": String::from_utf8_lossy(&it.result), "index": it.index}))
            }
            "consume" => {
                let endpoints = match call["address"].as_str() {
                    Some(address) => Endpoint::parse_list(address).expect("a valid address"),
                    None => self.endpoints.clone(),
                };
                let client = new_client(endpoints, Duration::from_secs(2));
                Arc::clone(&self.workers).consume(client, call).await
            }
            _ => return self.workers.control(call).await,
        };
        response.unwrap_or_else(|error| failed(&error))
    }
}

fn failed(error: &Error) -> Value {
    json!({"error": reason_of(error), "message": error.to_string()})
}

fn new_client(endpoints: Vec<Endpoint>, timeout: Duration) -> Client {
    let options = Options {
        timeout,
        ..Options::default()
    };
    Client::with_credentials(endpoints, options, credentials()).expect("valid endpoints and files")
}

fn credentials() -> Credentials {
    let ca = std::env::var_os("DRIVER_CA_FILE").into_iter();
    let token = std::env::var_os("DRIVER_TOKEN_FILE").into_iter();
    token.fold(
        ca.fold(Credentials::default(), Credentials::with_authorities),
        Credentials::with_token_file,
    )
}

/// Makes the calls in the lines of the standard input, and prints their responses.
///
/// # Errors
/// If no client can be created, or a line is no JSON.
pub async fn serve_rust_driver(addresses: &str) -> Result<(), Box<dyn std::error::Error>> {
    Client::with_credentials(
        Endpoint::parse_list(addresses)?,
        Options::default(),
        credentials(),
    )?;
    let driver = Arc::new(RustSdkTestDriver::new(addresses));
    let mut calls = JoinSet::new();
    // This blocks the main thread, and the calls run on others.
    for line in std::io::stdin().lines() {
        let call: Value = serde_json::from_str(&line?)?;
        let driver = Arc::clone(&driver);
        calls.spawn(async move {
            let mut response = driver
                .call(&call, Duration::from_millis(number(&call["timeout_ms"])))
                .await;
            response["id"] = call["id"].clone();
            println!("{response}");
        });
    }
    calls.join_all().await;
    Ok(())
}

fn new_operation(given: &Value) -> NewOperation {
    let operation = NewOperation::new(text(&given["data"]))
        .subject(text(&given["subject"]))
        .tags(texts(&given["tags"]));
    let headers = given["headers"].as_object().into_iter().flatten();
    headers.fold(operation, |operation, (name, value)| {
        operation.header(name, text(value))
    })
}

fn due_time(schedule: &Value) -> ScheduleDueTime {
    match schedule["at_ms"].as_u64() {
        Some(millis) => (UNIX_EPOCH + Duration::from_millis(millis)).into(),
        None => Duration::from_millis(number(&schedule["after_ms"])).into(),
    }
}

/// `None` if the schedule fires once.
fn cron(schedule: &Value) -> Option<Cron> {
    let cron = Cron::new(schedule["cron"].as_str()?);
    Some(
        schedule["time_zone"]
            .as_str()
            .into_iter()
            .fold(cron, Cron::time_zone),
    )
}

/// In Rust, the schedules of a submission follow its other operations.
fn submission(operations: &Value) -> Append {
    let (plain, scheduled): (Vec<_>, Vec<_>) = items(operations).partition(|it| it["schedule"].is_null());
    let append = Append::new(plain.into_iter().map(new_operation));
    scheduled.into_iter().fold(append, |append, given| {
        let schedule = &given["schedule"];
        let name = text(&schedule["name"]);
        if schedule["cancel"] == true {
            append.cancel_schedule(&text(&given["subject"]), &name)
        } else if let Some(cron) = cron(schedule) {
            append.set_series(&name, cron, new_operation(given))
        } else {
            append.set_schedule(&name, due_time(schedule), new_operation(given))
        }
    })
}

async fn change_schedule(client: &Client, call: &Value) -> Result<Value, AppendError> {
    if call["call"] == "cancel_schedule" {
        let cancelled = client
            .cancel_schedule(&text(&call["subject"]), &text(&call["name"]))
            .await?;
        return Ok(json!({"cancelled": cancelled}));
    }
    let given = &call["operations"][0];
    let name = text(&given["schedule"]["name"]);
    if let Some(cron) = cron(&given["schedule"]) {
        let series = client.set_series(&name, cron, new_operation(given)).await?;
        let millis = series.due_time_micros.map(|micros| micros / 1_000);
        return Ok(json!({
            "index": series.index, "due_time_ms": millis, "next_times": series.next_times, "unchanged": series.unchanged,
        }));
    }
    let time = due_time(&given["schedule"]);
    if call["call"] == "schedule_next" {
        let next = client
            .schedule_next(number(&call["from"]), &name, time, new_operation(given))
            .await?;
        return Ok(json!({"set": next.is_some()}));
    }
    let receipt = client.set_schedule(&name, time, new_operation(given)).await?;
    let millis = receipt.due_time_micros.map(|micros| micros / 1_000);
    Ok(json!({"index": receipt.index, "due_time_ms": millis}))
}

async fn schedules(client: &Client, call: &Value) -> Result<Value, Error> {
    let first = match call["subject"].as_str() {
        Some(subject) => ScheduleListQuery::of_subject(subject),
        None => ScheduleListQuery::of_prefix(text(&call["prefixes"][0])),
    };
    let count = u32::try_from(number(&call["count"])).expect("a small number");
    let mut next = Some(first.limit(count));
    let mut schedules = Vec::new();
    while let Some(query) = next {
        let page = client.log().schedules(query).await?;
        for it in page.schedules {
            let millis = it.due_time_micros / 1_000;
            let mut listed =
                json!({"subject": it.subject, "name": it.name, "due_time_ms": millis, "index": it.index});
            if !it.cron.is_empty() {
                listed["cron"] = json!(it.cron);
                listed["time_zone"] = json!(it.time_zone);
            }
            schedules.push(listed);
        }
        next = page.next;
    }
    Ok(json!({"schedules": schedules}))
}

async fn append(client: &Client, call: &Value) -> Value {
    let mut append = items(&call["conditions"]).fold(submission(&call["operations"]), |append, condition| {
        append.filter_unchanged_since(filter(condition), number(&condition["unchanged_since"]))
    });
    if call["wait"] == true {
        append = append.wait_for(WaitFor::Executed);
    }
    match client.append(append).await {
        Ok(appended) => {
            let results = appended.results.iter();
            let results: Vec<_> = results
                .map(|it| it.result.as_deref().map(String::from_utf8_lossy))
                .collect();
            json!({"first_index": appended.first_index, "results": results})
        }
        Err(error) => failed_append(error),
    }
}

async fn command(client: &Client, call: &Value) -> Value {
    let attempts = call["attempts"]
        .as_u64()
        .map(|it| u32::try_from(it).expect("a small number"));
    let command = attempts
        .into_iter()
        .fold(Command::new(filter(call)), Command::attempts);
    let mut seen = Vec::new();
    let decide = |events: &[LoggedOperation]| {
        seen.push(events.iter().map(|it| it.index).collect::<Vec<_>>());
        if (events.len() as u64) < number(&call["limit"]) {
            Ok(submission(&call["operations"]))
        } else if call["refuse"] == true {
            Err("REFUSED")
        } else {
            Ok(Append::new([]))
        }
    };
    let mut response = match client.command(command, decide).await {
        Ok(appended) => json!({"first_index": appended.map(|it| it.first_index)}),
        Err(CommandError::Append(error)) => failed_append(error),
        Err(CommandError::Read(error)) => failed(&error),
        Err(own) => json!({"error": own.to_string()}),
    };
    response["seen"] = json!(seen);
    response
}

fn failed_append(error: AppendError) -> Value {
    let mut response = match &error {
        AppendError::ConditionFailed { subject, index, .. } => json!({"subject": subject, "index": index}),
        AppendError::NotExecuted { first_index, .. } => json!({"first_index": first_index}),
        AppendError::GivenUp { appended, .. } => json!({"first_index": appended.first_index}),
        _ => json!({}),
    };
    response["appended"] = json!(match error.was_appended() {
        Some(true) => "yes",
        Some(false) => "no",
        None => "unknown",
    });
    response["message"] = json!(error.to_string());
    response["error"] = json!(match error.into() {
        Error::Invalid(_) => reason::INVALID_OPERATION.to_owned(),
        other => reason_of(&other),
    });
    response
}

async fn read(client: &Client, call: &Value) -> Result<Value, Error> {
    let history = client.log().read_selected(selection(call)).collect().await?;
    Ok(json!({
        "operations": listed(&history.operations), "searched_through": history.searched_through,
        "expired_through": history.expired_through,
    }))
}

async fn watch(client: &Client, call: &Value) -> Result<Value, Error> {
    let count = usize::try_from(number(&call["count"])).expect("a small number");
    let mut watch = client.log().watch_selected(selection(call), false);
    let mut operations = Vec::new();
    while operations.len() < count {
        let batch = watch.next().await;
        if let (Err(error), Some(expired)) = (&batch, watch.expired()) {
            return Ok(json!({"error": reason_of(error), "expired": expired.expired_through}));
        }
        operations.extend(batch?.expect("a watch has no end").operations);
    }
    operations.truncate(count);
    Ok(json!({"operations": listed(&operations)}))
}

async fn batches(client: &Client, call: &Value) -> Result<Value, Error> {
    let count = usize::try_from(number(&call["count"])).expect("a small number");
    let selection = match call["resume_token"].as_str() {
        Some(token) => selection(call).resume(token),
        None => selection(call),
    };
    let mut watch = client.log().watch_selected(selection, false);
    let mut batches = Vec::new();
    loop {
        let batch = watch.next_or_progress().await?.expect("a watch has no end");
        batches.push(listed(&batch.operations));
        if batches.iter().map(Vec::len).sum::<usize>() >= count {
            let through = watch.searched_through();
            return Ok(json!({"batches": batches, "resume_token": batch.resume_token, "through": through}));
        }
    }
}

/// Makes the calls about a consumer.
async fn manage_consumer(client: &Client, call: &Value) -> Result<Value, Error> {
    let name = text(&call["name"]);
    let subject = text(&call["subject"]);
    let paused = |consumer: Consumer| json!({"paused": consumer.status.unwrap_or_default().paused});
    match text(&call["call"]).as_str() {
        "pause" => client.pause_consumer(name).await.map(paused),
        "resume" => client.resume_consumer(name).await.map(paused),
        "redeliver" => {
            let queues = client.redeliver(name, subject, number(&call["from"])).await?;
            Ok(json!({"queues": queues}))
        }
        _ => {
            let found = client.consumers_of_subject(subject).await?;
            let consumers: Vec<_> = found.into_iter().map(progress).collect();
            Ok(json!({"consumers": consumers}))
        }
    }
}

fn progress(consumer: Consumer) -> Value {
    let queue = consumer.queue.unwrap_or_default();
    let state = queue.state().as_str_name().trim_start_matches("SUBJECT_STATE_");
    let scheduled = consumer.status.unwrap_or_default().scheduled();
    json!({"name": consumer.name, "state": state.to_lowercase(), "index": queue.index, "scheduled": scheduled})
}

async fn groups(client: &Client, call: &Value) -> Result<Value, Error> {
    let mut request = ListGroupsRequest {
        name: text(&call["name"]),
        ..ListGroupsRequest::default()
    };
    let mut groups = Vec::new();
    loop {
        let page = client.list_groups(request.clone()).await?;
        for it in &page.groups {
            request.after_index = it.oldest_pending_index;
            groups.push(json!({
                "group": it.name, "priority": it.priority, "pending": it.pending, "oldest_pending_index": it.oldest_pending_index,
                "leased": it.leased, "wait": it.wait().name(),
            }));
        }
        if !page.more {
            return Ok(json!({"groups": groups}));
        }
    }
}

async fn explain_group(client: &Client, call: &Value) -> Result<Value, Error> {
    let found = client.consumers_of_subject(text(&call["subject"])).await?;
    let consumer = found.into_iter().next().expect("a consumer has the subject");
    let queue = consumer.queue.unwrap_or_default();
    let status = consumer.status.unwrap_or_default();
    Ok(json!({
        "group": queue.group, "group_wait": queue.group_wait().name(), "limited_by": status.limited_by().setting(),
        "backlogged_groups": status.backlogged_groups, "too_many_groups": status.too_many_groups,
    }))
}

fn filter(given: &Value) -> Filter {
    let filter = given["subject"].as_str().map_or_default(Filter::from);
    let filter = texts(&given["subjects"]).fold(filter, Filter::subject);
    let filter = texts(&given["prefixes"]).fold(filter, Filter::prefix);
    items(&given["tags"]).map(texts).fold(filter, Filter::tags)
}

fn selection(call: &Value) -> Selection {
    let selection = Selection::from(filter(call))
        .from_index(number(&call["from"]))
        .skip_expired(call["skip_expired"] == true);
    let selection = call["expired_through"]
        .as_u64()
        .into_iter()
        .fold(selection, Selection::expired_through);
    let until = call["until_ms"]
        .as_u64()
        .map(|millis| UNIX_EPOCH + Duration::from_millis(millis));
    until.into_iter().fold(selection, Selection::until)
}

fn listed(operations: &[LoggedOperation]) -> Vec<Value> {
    let one = |it: &LoggedOperation| {
        let data = String::from_utf8_lossy(&it.data);
        json!({"index": it.index, "subject": it.subject, "tags": it.tags, "headers": it.headers, "data": data})
    };
    operations.iter().map(one).collect()
}

/// Empty for the errors that have no reason in Rust.
fn reason_of(error: &Error) -> String {
    match error {
        Error::Refused { reason, .. } | Error::Unknown { reason, .. } => reason,
        Error::NoLeader(_) => reason::TIMED_OUT,
        Error::NoLongerHeld { .. } => reason::OUT_OF_RANGE,
        Error::OtherPast(_) => reason::OTHER_PAST,
        Error::Invalid(_) | Error::Failed(_) => "",
    }
    .to_owned()
}

pub(super) fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

pub(super) fn texts(list: &Value) -> impl Iterator<Item = String> {
    items(list).map(text)
}

pub(super) fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

pub(super) fn number(value: &Value) -> u64 {
    value.as_u64().unwrap_or_default()
}
