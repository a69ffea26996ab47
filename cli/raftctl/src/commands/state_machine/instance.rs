//! A process of the state machine, and the calls of a replicator. An error is a phrase that says what the state machine has done.

use std::{
    cell::Cell,
    ffi::OsString,
    fs::File,
    io::{Read as _, Seek as _, SeekFrom},
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context as _, anyhow, bail};
use bytes::Bytes;
use raftlog_proto::{
    MESSAGE_BYTES_MAX,
    v1::{
        AppliedOperation, ApplyHello, ApplyOperations, ApplyRequest, ApplyResponse, RestoreHeader,
        RestoreRequest, StateMachineOutput, StateMachineOutputsRequest, StateMachineQueryRequest,
        StateMachineQueryResponse, StateMachineSnapshotRequest, StateMachineSnapshotResponse, apply_request,
        apply_response::Message, restore_request, state_machine_client::StateMachineClient,
    },
};
use rustix::process::Signal;
use tempfile::TempDir;
use tokio::{process::Child, sync::mpsc};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{
    Code, Status, Streaming,
    transport::{Channel, Endpoint},
};

use super::report::{ConformanceResultExt as _, ConformanceRule, ConformanceViolation};
use crate::{
    process::user_process::{self, ProcessGroupGuard, StateMachineProcessSpec},
    terminal::{failure::CliError, text},
};

/// The ID of the test's cluster. Like half of all cluster IDs, it does not fit into a signed integer.
const CLUSTER: u64 = 0xd6e8_feb8_6659_fd93;
const PROTOCOL_VERSION: u32 = 3;
const PIECE_BYTES: usize = 1 << 20;
/// Snapshots are held in memory.
const SNAPSHOT_BYTES_MAX: usize = 256 << 20;
const START_POLL: Duration = Duration::from_millis(5);
/// After a call has failed, the process may take this long to end.
const EXIT_WAIT: Duration = Duration::from_millis(300);

/// Starts instances, and owns their files.
pub(super) struct StateMachineLauncher {
    command: Vec<OsString>,
    timeout: Duration,
    sockets: TempDir,
    data: TempDir,
    started: Cell<u32>,
    has_timed_out: Cell<bool>,
}

impl StateMachineLauncher {
    pub(super) fn new(command: Vec<OsString>, timeout: Duration) -> Result<Self, CliError> {
        let data = user_process::private_temporary("raftctl-test-").tempdir();
        Ok(Self {
            command,
            timeout,
            sockets: user_process::private_directory()?,
            data: data.map_err(|error| {
                CliError::failed(format!(
                    "cannot create a temporary directory: {error}; set TMPDIR to another directory"
                ))
            })?,
            started: Cell::new(0),
            has_timed_out: Cell::new(false),
        })
    }

    /// Whether a call had no response. Further checks would only wait again.
    pub(super) fn has_timed_out(&self) -> bool {
        self.has_timed_out.get()
    }

    /// Starts another member with an empty directory, and opens its Apply stream.
    pub(super) async fn start(&self) -> Result<StateMachineInstance<'_>, ConformanceViolation> {
        let node = self.started.get() + 1;
        self.started.set(node);
        let launch = StateMachineProcessSpec {
            command: self.command.clone(),
            socket: self.sockets.path().join(format!("{node}.sock")),
            data: self.data.path().join(format!("machine{node}")),
        };
        let instance = StateMachineInstance::start(self, launch, node)
            .await
            .or_violation(ConformanceRule::Start)?;
        match instance.applied {
            0 => Ok(instance),
            index => Err(ConformanceViolation(
                ConformanceRule::Start,
                format!(
                    "instance {node} reports position {index} with an empty directory, as if it stored its state elsewhere"
                ),
            )),
        }
    }

    async fn with_timeout<T>(
        &self,
        what: &str,
        work: impl Future<Output = anyhow::Result<T>>,
    ) -> anyhow::Result<T> {
        tokio::time::timeout(self.timeout, work)
            .await
            .unwrap_or_else(|_| {
                self.has_timed_out.set(true);
                let limit = humantime::format_duration(self.timeout);
                Err(anyhow!("it did not {what} within {limit} (--timeout)"))
            })
    }
}

/// An open Apply stream.
pub(super) struct ActiveStateMachineApplyStream {
    requests: mpsc::Sender<ApplyRequest>,
    responses: Streaming<ApplyResponse>,
}

/// A running state machine. Its processes are killed when it is dropped.
#[expect(clippy::struct_excessive_bools, reason = "they are independent of each other")]
pub(super) struct StateMachineInstance<'a> {
    instances: &'a StateMachineLauncher,
    launch: StateMachineProcessSpec,
    node: u32,
    child: Child,
    group: ProcessGroupGuard,
    client: Option<StateMachineClient<Channel>>,
    stream: Option<ActiveStateMachineApplyStream>,
    /// The last operation that it has reported.
    pub(super) applied: u64,
    /// The deadline that it has reported with that operation; 0 if none.
    pub(super) wake_at: u64,
    has_timers: bool,
    pub(super) knows_outputs: bool,
    /// The newest output that it has reported with that operation.
    pub(super) last_output: u64,
    /// The outputs up to this number were compared since the last hello.
    pub(super) compared_outputs: u64,
    /// Its state was compared since the last operation or hello. Doing it again would send more queries than the first instance got.
    pub(super) is_compared: bool,
    pub(super) results_may_differ: bool,
    /// The fields whose stored values it has lost in a restore.
    pub(super) dropped_fields: Vec<String>,
}

impl<'a> StateMachineInstance<'a> {
    async fn start(
        instances: &'a StateMachineLauncher,
        launch: StateMachineProcessSpec,
        node: u32,
    ) -> anyhow::Result<Self> {
        let (child, group) = File::create(log_of(&launch))
            .and_then(|log| launch.spawn(log.try_clone()?.into(), log.into()))
            .map_err(|error| anyhow!("cannot start {}: {error}", launch.binary()))?;
        let mut instance = Self {
            instances,
            launch,
            node,
            child,
            group,
            client: None,
            stream: None,
            applied: 0,
            wake_at: 0,
            has_timers: false,
            knows_outputs: false,
            last_output: 0,
            compared_outputs: 0,
            is_compared: false,
            results_may_differ: false,
            dropped_fields: Vec::new(),
        };
        let listening = async {
            while !instance.launch.is_listening().await {
                if !matches!(instance.child.try_wait(), Ok(None)) {
                    bail!("it did not listen");
                }
                tokio::time::sleep(START_POLL).await;
            }
            Ok(())
        };
        let listening = instances.with_timeout("listen", listening).await;
        instance.add_exit_context(listening).await?;
        instance.attach().await?;
        Ok(instance)
    }

    pub(super) fn data(&self) -> &Path {
        &self.launch.data
    }

    pub(super) fn expect_position(&self, index: u64) -> anyhow::Result<()> {
        match self.applied {
            applied if applied == index => Ok(()),
            applied => bail!("it reports position {applied} instead of {index}"),
        }
    }

    pub(super) fn kill(&self) {
        self.group.signal(Signal::KILL);
    }

    /// Kills it, and starts it again with the same directory.
    pub(super) async fn restart(self) -> anyhow::Result<Self> {
        self.kill();
        let instances = self.instances;
        let launch = self.launch.clone();
        let node = self.node;
        drop(self);
        let started = Self::start(instances, launch, node).await;
        started.map_err(|error| anyhow!("at the start after a kill, {error}"))
    }

    /// Adds to an error that the process has ended, and its last line.
    async fn add_exit_context<T>(&mut self, outcome: anyhow::Result<T>) -> anyhow::Result<T> {
        let Err(error) = outcome else { return outcome };
        let mut error = format!("{error:#}");
        if let Ok(Ok(status)) = tokio::time::timeout(EXIT_WAIT, self.child.wait()).await {
            error += &format!("; it ended with {status}");
        }
        if let Some(line) = last_line(&log_of(&self.launch)) {
            error += &format!("; its last line: {line}");
        }
        bail!(error)
    }

    /// `window` is the number of bytes that a stream may send ahead of its reader.
    async fn connect(&self, window: Option<u32>) -> anyhow::Result<StateMachineClient<Channel>> {
        let channel = async {
            let endpoint = Endpoint::from_shared(self.launch.url())?;
            raftlog_net::dns::open(endpoint.initial_stream_window_size(window)).await
        };
        let channel = channel
            .await
            .map_err(|error| anyhow!("it refuses connections: {error}"))?;
        Ok(StateMachineClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX))
    }

    fn client(&self) -> StateMachineClient<Channel> {
        self.client.clone().expect("a started instance is connected")
    }

    /// Opens an Apply stream on a new connection, and takes the position. Returns the previous stream, which is still open.
    pub(super) async fn attach(&mut self) -> anyhow::Result<Option<ActiveStateMachineApplyStream>> {
        let (requests, outgoing) = mpsc::channel(1);
        let hello = apply_request::Message::Hello(ApplyHello {
            protocol_version: PROTOCOL_VERSION,
            cluster_id: CLUSTER,
            node: self.node,
        });
        let greeting = async {
            let _ = requests.send(ApplyRequest { message: Some(hello) }).await;
            let mut client = self.connect(None).await?;
            let opened = client.apply(ReceiverStream::new(outgoing)).await;
            let mut responses = opened.map_err(failed("Apply"))?.into_inner();
            let first = responses.message().await.map_err(failed("Apply"))?;
            match first.and_then(|first| first.message) {
                Some(Message::Position(position)) => Ok((client, responses, position)),
                _ => bail!("its first answer on Apply is not its position"),
            }
        };
        let greeted = self.instances.with_timeout("answer the hello", greeting).await;
        let (client, responses, position) = self.add_exit_context(greeted).await?;
        let version = position.protocol_version;
        let cluster = position.cluster_id;
        if !(1..=PROTOCOL_VERSION).contains(&version) {
            bail!("it reports protocol version {version}, and not 1 to {PROTOCOL_VERSION}");
        }
        if position.applied_index > 0 && cluster != CLUSTER {
            bail!("it reports the cluster ID {cluster} instead of {CLUSTER}");
        }
        self.client = Some(client);
        self.applied = position.applied_index;
        self.is_compared = false;
        self.has_timers = version >= 2;
        self.wake_at = if self.has_timers {
            position.wake_at_micros
        } else {
            0
        };
        self.knows_outputs = version >= 3;
        self.last_output = if self.knows_outputs {
            position.last_output
        } else {
            0
        };
        self.compared_outputs = 0;
        self.results_may_differ = position.results_may_differ;
        self.dropped_fields = position.dropped_fields;
        Ok(self
            .stream
            .replace(ActiveStateMachineApplyStream { requests, responses }))
    }

    /// Sends operations. If the stream is broken, [`Self::receive`] says why.
    pub(super) fn send(&self, operations: Vec<AppliedOperation>) {
        let message = Some(apply_request::Message::Operations(ApplyOperations { operations }));
        if let Some(stream) = &self.stream {
            let _ = stream.requests.try_send(ApplyRequest { message });
        }
    }

    /// Waits until the operations up to `last` are acknowledged, and returns their indexes and results, as far as it gives any.
    pub(super) async fn receive(&mut self, last: u64) -> anyhow::Result<Vec<(u64, Bytes)>> {
        let what = format!("acknowledge operation {last}");
        let received = self
            .instances
            .with_timeout(&what, self.results_through(last))
            .await;
        self.add_exit_context(received).await
    }

    async fn results_through(&mut self, last: u64) -> anyhow::Result<Vec<(u64, Bytes)>> {
        let stream = self.stream.as_mut().expect("operations follow a hello");
        let mut all = Vec::new();
        while self.applied < last {
            let response = stream.responses.message().await.map_err(failed("Apply"))?;
            let answer = match response.and_then(|response| response.message) {
                Some(Message::Results(answer)) => answer,
                Some(Message::Failed(failure)) => {
                    let message = text::printable(failure.message.as_bytes());
                    bail!("it answered ApplyFailed: {message}");
                }
                _ => bail!("it ended the Apply stream, or answered without results"),
            };
            let index = answer.applied_index;
            let count = answer.results.len() as u64;
            if !(self.applied..=last).contains(&index) {
                bail!("it acknowledged operation {index} instead of {last}");
            }
            if count != 0 && count != index - self.applied {
                let operations = text::count(index - self.applied, "operation");
                bail!("it gave {} for {operations}", text::count(count, "result"));
            }
            all.extend((self.applied + 1..).zip(answer.results));
            self.applied = index;
            self.is_compared = false;
            self.wake_at = if self.has_timers { answer.wake_at_micros } else { 0 };
            self.last_output = if self.knows_outputs { answer.last_output } else { 0 };
        }
        Ok(all)
    }

    /// The response, or the code with which it has rejected the query.
    pub(super) async fn query(
        &self,
        query: &Bytes,
    ) -> anyhow::Result<Result<StateMachineQueryResponse, Code>> {
        let request = StateMachineQueryRequest { query: query.clone() };
        let answer = async {
            let answer = self.client().query(request).await;
            Ok(answer
                .map(tonic::Response::into_inner)
                .map_err(|status| status.code()))
        };
        self.instances.with_timeout("answer a query", answer).await
    }

    /// Some outputs of its queue, from the number after `after` on.
    pub(super) async fn outputs(&self, after: u64) -> anyhow::Result<Vec<StateMachineOutput>> {
        let answer = async {
            let answer = self.client().outputs(StateMachineOutputsRequest { after }).await;
            answer
                .map(|answer| answer.into_inner().outputs)
                .map_err(failed("Outputs"))
        };
        self.instances.with_timeout("answer Outputs", answer).await
    }

    /// A snapshot of the current state.
    pub(super) async fn snapshot(&self) -> anyhow::Result<Bytes> {
        let (index, data) = self.begin_snapshot(None).await?.read().await?;
        if index == self.applied {
            Ok(data)
        } else {
            bail!(
                "its snapshot after operation {} has the index {index}",
                self.applied
            )
        }
    }

    /// Returns when the response begins. The state machine can send only `window` bytes of it before it is read.
    pub(super) async fn begin_snapshot(
        &self,
        window: Option<u32>,
    ) -> anyhow::Result<ConformanceSnapshotReader<'a>> {
        let opening = async {
            let mut client = self.connect(window).await?;
            let response = client.snapshot(StateMachineSnapshotRequest {}).await;
            Ok(ConformanceSnapshotReader {
                instances: self.instances,
                messages: response.map_err(failed("Snapshot"))?.into_inner(),
                index: None,
                data: Vec::new(),
            })
        };
        self.instances.with_timeout("begin a snapshot", opening).await
    }

    /// Closes the Apply stream, announces a snapshot of `size` bytes, and sends `data`.
    pub(super) async fn restore(&mut self, index: u64, size: usize, data: &Bytes) -> anyhow::Result<()> {
        self.stream = None;
        let header = restore_request::Message::Header(RestoreHeader {
            applied_index: index,
            cluster_id: CLUSTER,
            size: size as u64,
        });
        // Even a short snapshot comes in pieces.
        let pieces = data.chunks(data.len().div_ceil(2).clamp(1, PIECE_BYTES));
        let pieces = pieces.map(|piece| restore_request::Message::Data(data.slice_ref(piece)));
        let requests: Vec<RestoreRequest> = std::iter::once(header)
            .chain(pieces)
            .map(|message| RestoreRequest {
                message: Some(message),
            })
            .collect();
        let restoring = async {
            let response = self.client().restore(tokio_stream::iter(requests)).await;
            response.map(drop).map_err(failed("Restore"))
        };
        let restored = self.instances.with_timeout("answer the restore", restoring).await;
        if data.len() < size {
            return restored;
        }
        self.add_exit_context(restored).await?;
        self.applied = index;
        Ok(())
    }
}

/// A snapshot that is being read.
pub(super) struct ConformanceSnapshotReader<'a> {
    instances: &'a StateMachineLauncher,
    messages: Streaming<StateMachineSnapshotResponse>,
    index: Option<u64>,
    data: Vec<u8>,
}

impl ConformanceSnapshotReader<'_> {
    /// Reads a message; false at the end.
    pub(super) async fn next(&mut self) -> anyhow::Result<bool> {
        let message = async { self.messages.message().await.map_err(failed("Snapshot")) };
        let Some(message) = self
            .instances
            .with_timeout("continue its snapshot", message)
            .await?
        else {
            return Ok(false);
        };
        self.index.get_or_insert(message.applied_index);
        self.data.extend_from_slice(&message.data);
        if self.data.len() > SNAPSHOT_BYTES_MAX {
            let limit = SNAPSHOT_BYTES_MAX >> 20;
            bail!("its snapshot exceeds {limit} MiB, the limit of this test");
        }
        Ok(true)
    }

    /// The index and all data.
    pub(super) async fn read(mut self) -> anyhow::Result<(u64, Bytes)> {
        while self.next().await? {}
        let index = self.index.context("it ended Snapshot without a message")?;
        Ok((index, self.data.into()))
    }
}

fn failed(call: &str) -> impl Fn(Status) -> anyhow::Error {
    move |status| {
        let message = text::printable(status.message().as_bytes());
        anyhow!("{call} failed with {:?}: {message}", status.code())
    }
}

/// The file with the output of an instance.
fn log_of(launch: &StateMachineProcessSpec) -> PathBuf {
    launch.data.with_extension("log")
}

fn last_line(log: &Path) -> Option<String> {
    const TAIL_BYTES: u64 = 4 << 10;
    let mut file = File::open(log).ok()?;
    let mut tail = Vec::new();
    let start = file.metadata().ok()?.len().saturating_sub(TAIL_BYTES);
    file.seek(SeekFrom::Start(start)).ok()?;
    file.take(TAIL_BYTES).read_to_end(&mut tail).ok()?;
    let line = tail.trim_ascii_end().rsplit(|byte| *byte == b'\n').next()?;
    (!line.is_empty()).then(|| text::printable(line))
}
