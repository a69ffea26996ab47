//! The same delivery with NATS JetStream: a durable pull consumer that posts each message, and acknowledges it afterwards. Like
//! `--parallel`, it takes the next subject that has no request under way. NATS runs with its default, an fsync every two minutes.

use std::{collections::HashMap, sync::Arc, time::Duration};

use async_nats::jetstream::{Context, Message, consumer::pull, stream};
use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _};
use tokio::{
    sync::{Semaphore, mpsc},
    task::JoinSet,
};

use super::{PARALLEL, SUBJECTS, endpoint::Endpoint, subject};
use crate::{arguments::DeliveryArgs, failure::Failure, system::nats, trial::Resources, wait};

/// As far ahead as a replicator executes.
const ACKNOWLEDGEMENTS_PENDING_MAX: i64 = 65_536;
const PUBLISHED_AT_A_TIME: usize = 256;
const PULLED_AT_A_TIME: usize = 1_024;

/// The time to deliver a backlog.
pub(super) async fn time(arguments: &DeliveryArgs, endpoint: &Endpoint) -> Result<Duration, Failure> {
    let (load, operations) = (&arguments.load, arguments.operations);
    let resources = Resources::new(&load.settings.directories, load.members)?;
    let (mut cluster, context) = nats::with_client(&arguments.nats_server, resources.place()).await?;
    let stream = wait::until("JetStream to create a stream", cluster.servers(), async || {
        let configuration = stream::Config {
            name: "delivery".to_owned(),
            subjects: vec!["orders.*".to_owned()],
            num_replicas: load.members.into(),
            ..Default::default()
        };
        let created = context.get_or_create_stream(configuration).await;
        created.map_err(|error| error.to_string())
    })
    .await?;
    publish(&context, operations, load.payload).await?;
    let configuration = pull::Config {
        durable_name: Some("delivery".to_owned()),
        max_ack_pending: ACKNOWLEDGEMENTS_PENDING_MAX,
        ack_wait: Duration::from_hours(1),
        ..Default::default()
    };
    let consumer = stream
        .create_consumer(configuration)
        .await
        .map_err(Failure::new)?;
    let messages = consumer
        .stream()
        .max_messages_per_batch(PULLED_AT_A_TIME)
        .messages();
    let messages = messages.await.map_err(Failure::new)?;
    let mut consuming = JoinSet::new();
    consuming.spawn(consume(messages, endpoint.url.clone()));
    let time = tokio::select! {
        time = endpoint.time_for(operations) => time?,
        ended = consuming.join_next() => return Err(Failure::new(format!("the JetStream consumer ended: {ended:?}"))),
    };
    drop((consuming, cluster));
    resources.release(&load.settings.directories);
    Ok(time)
}

async fn publish(context: &Context, operations: u64, payload: usize) -> Result<(), Failure> {
    let data = Bytes::from(vec![b'x'; payload]);
    futures::stream::iter(0..operations)
        .map(async |number| {
            let sent = context.publish(subject(number % SUBJECTS), data.clone()).await;
            sent?.await.map(drop)
        })
        .buffered(PUBLISHED_AT_A_TIME)
        .try_collect()
        .await
        .map_err(|error| Failure::new(format!("cannot fill the stream: {error}")))
}

/// Hands each message to the task of its subject. The limit on pending acknowledgements bounds the queues.
async fn consume(mut messages: pull::Stream, url: String) -> Result<(), async_nats::Error> {
    // The endpoint has no TLS, but the client needs a provider.
    let _ = async_nats::rustls::crypto::ring::default_provider().install_default();
    let builder = reqwest::Client::builder().no_proxy().tls_certs_only([]);
    let (client, url) = (builder.build()?, reqwest::Url::parse(&url)?);
    let places = Arc::new(Semaphore::new(PARALLEL));
    let (mut queues, mut tasks) = (HashMap::new(), JoinSet::new());
    while let Some(message) = messages.try_next().await? {
        if let Some(ended) = tasks.try_join_next() {
            ended??;
        }
        let queue = queues.entry(message.subject.to_string()).or_insert_with(|| {
            let (queue, messages) = mpsc::unbounded_channel();
            tasks.spawn(post(messages, client.clone(), url.clone(), Arc::clone(&places)));
            queue
        });
        queue.send(message).map_err(|_| "a request has failed")?;
    }
    Ok(())
}

async fn post(
    mut messages: mpsc::UnboundedReceiver<Message>,
    client: reqwest::Client,
    url: reqwest::Url,
    places: Arc<Semaphore>,
) -> Result<(), async_nats::Error> {
    while let Some(message) = messages.recv().await {
        let place = places.acquire().await?;
        let request = client
            .post(url.clone())
            .header("ce-subject", message.subject.as_str())
            .header("ce-raftlogindex", message.info()?.stream_sequence)
            .body(message.payload.clone());
        request.send().await?.error_for_status()?.bytes().await?;
        drop(place);
        message.ack().await?;
    }
    Ok(())
}
