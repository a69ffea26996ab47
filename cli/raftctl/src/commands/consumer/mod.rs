//! `consumer`: creates, shows and manages consumers. In JSON and YAML, each command prints the answer of the HTTP API.

mod args;
mod render;

use std::{collections::BTreeMap, io::Write as _};

use raftlog_client::{Client, Error};
use raftlog_http_api::{ConsumerJson, QueueJson};
use raftlog_proto::v1::{Consumer, ListQueuesRequest, Queue, QueueState, RetryQueuesRequest};
use serde::Serialize;

pub(crate) use self::args::ConsumerArgs;
use self::args::{AddArgs, ConsumerCommand};
use crate::{
    common::Common,
    consumers,
    failure::Failure,
    output::{Format, Output},
    text::count,
};

pub(crate) async fn run(common: &Common, arguments: &ConsumerArgs) -> Result<(), Failure> {
    let client = common.client_within(arguments.timeout)?;
    let format = common.output;
    match arguments.command.clone() {
        ConsumerCommand::Add(add) => self::add(&client, format, &add).await,
        ConsumerCommand::List => {
            let all: Vec<_> = client
                .list_consumers()
                .await?
                .into_iter()
                .map(consumers::observed)
                .collect();
            let json: Vec<_> = all.iter().map(|it| ConsumerJson(&it.consumer)).collect();
            let names: Vec<_> = all.iter().map(|it| it.consumer.name.clone()).collect();
            let none = "There is no consumer that you may view; `raftctl consumer add NAME --start first` creates one";
            print_list(
                format,
                ("consumers", &json),
                || render::consumers(&all),
                &names,
                none,
            )
        }
        ConsumerCommand::Show { name } => {
            let consumer = client.get_consumer(name).await?;
            let observed = consumers::with_parked(client, consumer).await;
            print_consumer(format, &observed.consumer, || render::consumer(&observed))
        }
        ConsumerCommand::Queues { name, state } => {
            let all = queues(&client, name, state.map_or(QueueState::Unspecified, Into::into)).await?;
            let json: Vec<_> = all.iter().map(QueueJson).collect();
            let indexes: Vec<String> = all.iter().map(|queue| queue.index.to_string()).collect();
            let none = state.map_or("No queue is open", |_| "No queue is in this state");
            print_list(format, ("queues", &json), || render::queues(&all), &indexes, none)
        }
        ConsumerCommand::Retry { name, subjects, all } => {
            let request = RetryQueuesRequest { name, subjects, all };
            let queues = client.retry_queues(request).await?;
            print_count(
                format,
                queues,
                format!("Retrying {}", count(queues.into(), "queue")),
            )
        }
        ConsumerCommand::Drop { name, indexes, index } => {
            let mut indexes = [indexes, index].concat();
            indexes.sort_unstable();
            indexes.dedup();
            let given = indexes.len();
            let queues = client.drop_operations(&name, indexes).await?;
            let mut line = format!("Dropped {}", count(queues.into(), "operation"));
            if (queues as usize) < given {
                line += &format!(
                    " of {given}: only the next operation of a queue that has failed can be dropped; see `raftctl consumer queues {name}`"
                );
            }
            print_count(format, queues, line)
        }
        ConsumerCommand::Reset { name, start } => {
            let consumer = client.reset_consumer(name, start).await?;
            print_consumer(format, &consumer, || render::changed("was reset", &consumer))
        }
        ConsumerCommand::Delete { name } => {
            client.delete_consumer(&name).await?;
            // The answer of the HTTP API has no body.
            let json = BTreeMap::from([("deleted", &name)]);
            Output::stdout().result(
                format,
                &json,
                || format!("Consumer {name} was deleted"),
                || name.clone(),
            )
        }
    }
}

async fn add(client: &Client, format: Format, arguments: &AddArgs) -> Result<(), Failure> {
    arguments.declaration.warn_of_wildcards();
    let request = arguments.request();
    let has_start = request.settings.as_ref().is_some_and(|it| it.start.is_some());
    let answer = client.declare_consumer(request).await;
    let answer = answer.map_err(|error| arguments.declaration.failure(error))?;
    let consumer = answer.consumer.unwrap_or_default();
    let event = match (answer.created, has_start) {
        (true, _) => "was created",
        (false, true) => "exists, so --start was ignored, and has the other given settings",
        (false, false) => "has the given settings",
    };
    print_consumer(format, &consumer, || render::changed(event, &consumer))
}

/// All pages. A queue that has made progress between two of them is in both, and the later counts.
async fn queues(client: &Client, name: String, state: QueueState) -> Result<Vec<Queue>, Error> {
    let mut request = ListQueuesRequest {
        name,
        state: state.into(),
        after_index: 0,
        // The most that a consumer has, so that only long subjects and errors make another page.
        limit: 10_000,
    };
    let mut by_subject = BTreeMap::new();
    loop {
        let page = client.list_queues(request.clone()).await?;
        let last = page.queues.last().map(|queue| queue.index);
        by_subject.extend(
            page.queues
                .into_iter()
                .map(|queue| (queue.subject.clone(), queue)),
        );
        match last.filter(|last| page.more && *last > request.after_index) {
            Some(last) => request.after_index = last,
            None => break,
        }
    }
    let mut queues: Vec<Queue> = by_subject.into_values().collect();
    queues.sort_by_key(|queue| queue.index);
    Ok(queues)
}

fn print_consumer(
    format: Format,
    consumer: &Consumer,
    table: impl FnOnce() -> String,
) -> Result<(), Failure> {
    Output::stdout().result(format, &ConsumerJson(consumer), table, || consumer.name.clone())
}

fn print_count(format: Format, queues: u32, line: String) -> Result<(), Failure> {
    Output::stdout().result(
        format,
        &BTreeMap::from([("queues", queues)]),
        || line,
        || queues.to_string(),
    )
}

/// `json` is the name of the field and its items. An empty list is no line at all as text, and `none` on stderr for a reader.
fn print_list(
    format: Format,
    json: (&str, &impl Serialize),
    table: impl FnOnce() -> String,
    raw: &[String],
    none: &str,
) -> Result<(), Failure> {
    match format {
        Format::Table if raw.is_empty() => {
            // A closed stderr does not matter.
            let _ = writeln!(std::io::stderr(), "{none}");
            Ok(())
        }
        Format::Raw if raw.is_empty() => Ok(()),
        _ => Output::stdout().result(format, &BTreeMap::from([json]), table, || raw.join("\n")),
    }
}
