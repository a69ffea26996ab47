//! Measures how fast a replicator can hand operations to a state machine, through a unix socket. The state
//! machine does nothing, and this binary plays the replicator. Prints the throughput for operations of 256
//! bytes, and the latency of a single operation.

use std::io::Read;
use std::time::{Duration, Instant};

use bytes::Bytes;
use hdrhistogram::Histogram;
use raftlog_proto::v1::state_machine_client::StateMachineClient;
use raftlog_proto::v1::{
    AppliedOperation, ApplyHello, ApplyOperations, ApplyRequest, ApplyResponse, apply_request, apply_response,
};
use state_machine::{Batch, Failed, Listen, Position, QueryError, Snapshot, StateMachine, serve_until};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

type AnyError = Box<dyn std::error::Error + Send + Sync>;

/// The duration of each measurement.
const RUN: Duration = Duration::from_secs(3);
/// Operations per message, about as many as a replicator sends under load.
const OPERATIONS: u64 = 512;
/// Outstanding operations, about as many as a replicator allows.
const OUTSTANDING_MAX: u64 = 8_192;

/// Keeps only its position.
#[derive(Default)]
struct NoopStateMachine(Position);

impl StateMachine for NoopStateMachine {
    fn position(&mut self) -> Result<Position, Failed> {
        Ok(self.0)
    }

    fn apply(&mut self, batch: &Batch) -> Result<Vec<Vec<u8>>, Failed> {
        self.0 = batch.position();
        Ok(batch.iter().map(|_| b"done".to_vec()).collect())
    }

    fn query(&mut self, _: &[u8]) -> Result<Vec<u8>, QueryError> {
        Ok(Vec::new())
    }

    fn snapshot(&mut self) -> Result<Snapshot, Failed> {
        Ok(Box::new(|_| Ok(())))
    }

    fn restore(&mut self, position: Position, _: &mut dyn Read) -> Result<(), Failed> {
        self.0 = position;
        Ok(())
    }
}

struct BenchApplyStream {
    requests: mpsc::Sender<ApplyRequest>,
    responses: Streaming<ApplyResponse>,
    data: Bytes,
    sent: u64,
    applied: u64,
}

impl BenchApplyStream {
    async fn send(&mut self, count: u64) -> Result<(), AnyError> {
        let operations = (self.sent + 1..=self.sent + count).map(|index| AppliedOperation {
            index,
            term: 1,
            data: self.data.clone(),
            ..Default::default()
        });
        let operations = operations.collect();
        self.sent += count;
        let message = Some(apply_request::Message::Operations(ApplyOperations { operations }));
        Ok(self.requests.send(ApplyRequest { message }).await?)
    }

    async fn receive(&mut self) -> Result<(), AnyError> {
        match self
            .responses
            .message()
            .await?
            .and_then(|response| response.message)
        {
            Some(apply_response::Message::Results(results)) => self.applied = results.applied_index,
            Some(apply_response::Message::Position(_)) => {}
            other => return Err(format!("{other:?}").into()),
        }
        Ok(())
    }
}

async fn open(url: String) -> Result<BenchApplyStream, AnyError> {
    let mut client = StateMachineClient::connect(url).await?;
    let (requests, queue) = mpsc::channel(2);
    let hello = apply_request::Message::Hello(ApplyHello {
        protocol_version: 1,
        cluster_id: 1,
        node: 1,
    });
    requests.send(ApplyRequest { message: Some(hello) }).await?;
    let responses = client.apply(ReceiverStream::new(queue)).await?.into_inner();
    Ok(BenchApplyStream {
        requests,
        responses,
        data: vec![7; 256].into(),
        sent: 0,
        applied: 0,
    })
}

#[tokio::main]
async fn main() -> Result<(), AnyError> {
    let socket = std::env::temp_dir().join(format!("state-machine-speed-{}.sock", std::process::id()));
    let listen = Listen::Unix(socket.clone());
    let url = listen.to_string();
    tokio::spawn(
        async move { serve_until(&listen, NoopStateMachine::default(), std::future::pending()).await },
    );
    while !socket.exists() {
        tokio::task::yield_now().await;
    }
    let mut stream = open(url).await?;
    stream.receive().await?;

    let began = Instant::now();
    while began.elapsed() < RUN {
        while stream.sent - stream.applied + OPERATIONS <= OUTSTANDING_MAX {
            stream.send(OPERATIONS).await?;
        }
        stream.receive().await?;
    }
    let seconds = began.elapsed().as_secs_f64();
    let count = u32::try_from(stream.applied)?;
    println!("many at a time: {:.0} operations/s", f64::from(count) / seconds);
    while stream.applied < stream.sent {
        stream.receive().await?;
    }

    let mut latency = Histogram::<u64>::new(3)?;
    let began = Instant::now();
    while began.elapsed() < RUN {
        let sent = Instant::now();
        stream.send(1).await?;
        stream.receive().await?;
        latency.record(u64::try_from(sent.elapsed().as_micros())?)?;
    }
    println!(
        "one at a time: p50 {} us, p99 {} us",
        latency.value_at_quantile(0.5),
        latency.value_at_quantile(0.99)
    );
    std::fs::remove_file(socket)?;
    Ok(())
}
