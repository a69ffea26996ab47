//! A replicator whose mock node leads: it begins epochs, commits checkpoints, and asks other members.

use std::pin::pin;
use std::sync::Arc;

use bytes::Bytes;
use raftlog_model::attributes::EncodedSubjectAndHeaders;
use raftlog_proto::v1::consumer_answer::Response;
use raftlog_proto::v1::consumer_call::Request;
use raftlog_proto::v1::consumer_start::At;
use raftlog_proto::v1::consumers_control::Event;
use raftlog_proto::v1::history_answer::Outcome;
use raftlog_proto::v1::replicate_log_request::Message;
use raftlog_proto::v1::replicate_log_response::Message as Answer;
use raftlog_proto::v1::replicator_client::ReplicatorClient;
use raftlog_proto::v1::{self, Lease};
use raftlog_replicate_log::relayed::LAST_POSSIBLE_ERASURE;
use tempfile::TempDir;
use tonic::Status;
use tonic::transport::Channel;

use crate::history::start;
use crate::mock_node::{MockNode, MockNodeLog, NODE_1};
use crate::program::{TestReplicatorProcess, WAIT_TIMEOUT};

/// The responses of the other members about history.
#[expect(clippy::large_enum_variant, reason = "a test has one")]
pub(super) enum MockPeerHistory {
    Replicator(ReplicatorClient<Channel>),
    FixedOutcome(Option<Outcome>),
}

pub(super) struct ConsumerLeaderFixture {
    pub(super) program: Arc<TestReplicatorProcess>,
    pub(super) node: MockNode,
    pub(super) client: ReplicatorClient<Channel>,
    pub(super) log: MockNodeLog,
    pub(super) peers: MockPeerHistory,
    /// The node's log has no erasure after this operation.
    pub(super) last_possible_erasure: Option<u64>,
    /// The changes of all checkpoints.
    pub(super) table: Vec<Bytes>,
    /// As in the last progress.
    pub(super) is_watched: bool,
    pub(super) has_handed_over: bool,
    epoch: u64,
    _directory: TempDir,
}

impl ConsumerLeaderFixture {
    pub(super) async fn start(flags: &[&str]) -> Self {
        Self::start_in(tempfile::tempdir().unwrap(), flags).await
    }

    pub(super) async fn start_in(directory: TempDir, flags: &[&str]) -> Self {
        let program = start(directory.path(), &[&["--executor", "none"], flags].concat());
        let (mut node, _) = MockNode::start(program.clients, 0).await;
        node.progress(|_| true).await;
        let client = ReplicatorClient::connect(format!("http://{}", program.clients));
        Self {
            client: client.await.unwrap(),
            program: Arc::new(program),
            node,
            log: MockNodeLog::default(),
            peers: MockPeerHistory::FixedOutcome(Some(Outcome::FirstIndex(0))),
            last_possible_erasure: None,
            table: Vec::new(),
            is_watched: false,
            has_handed_over: false,
            epoch: 0,
            _directory: directory,
        }
    }

    pub(super) async fn control(&self, event: Event) {
        let control = v1::ConsumersControl { event: Some(event) };
        self.node.send(Message::Consumers(control)).await;
    }

    pub(super) async fn begin(&mut self) {
        for part in &self.table {
            self.control(Event::Load(part.clone())).await;
        }
        self.epoch += 1;
        self.control(Event::LogTimeMicros(77)).await;
        self.control(Event::Begin(self.epoch)).await;
    }

    /// Commits an operation for each subject.
    pub(super) async fn commit(&mut self, subjects: &[&str]) {
        let fed = self.log.0.len();
        for subject in subjects {
            let envelope = EncodedSubjectAndHeaders::new(subject, []).unwrap();
            self.log.submit(&envelope, &[Bytes::from(vec![b'x'; 256])]);
        }
        self.node.feed(&self.log.0[fed..]).await;
    }

    async fn handle(&mut self, answer: Answer) {
        match answer {
            Answer::Progress(progress) => self.is_watched = progress.watched,
            Answer::Proposal(proposal) => {
                assert_eq!(proposal.epoch, self.epoch);
                let Some(v1::replicator_proposal::Change::Checkpoint(checkpoint)) = proposal.change else {
                    panic!("{proposal:?}");
                };
                self.has_handed_over = checkpoint.last;
                self.table.push(checkpoint.changes);
                let committed = v1::ProposalAnswer {
                    proposer: v1::Proposer::Consumers.into(),
                    epoch: proposal.epoch,
                    number: proposal.number,
                    ..Default::default()
                };
                self.node.send(Message::Answer(committed)).await;
            }
            Answer::ReadIndex(request) => {
                let answer = v1::ReadIndexAnswer {
                    id: request.id,
                    index: self.log.0.len() as u64,
                    refused: false,
                };
                self.node.send(Message::ReadIndex(answer)).await;
            }
            Answer::History(v1::HistoryRequest { id, question }) => {
                let answer = Some(match &mut self.peers {
                    MockPeerHistory::Replicator(member) => {
                        let member_id = NODE_1.member_id;
                        let asked =
                            member.read_own_history(v1::ReadOwnHistoryRequest { member_id, question });
                        asked.await.unwrap().into_inner()
                    }
                    MockPeerHistory::FixedOutcome(outcome) => v1::HistoryAnswer {
                        outcome: outcome.clone(),
                    },
                });
                let delivery = v1::DeliverHistoryRequest { id, answer };
                self.client.deliver_history(delivery).await.unwrap();
            }
            other => panic!("{other:?}"),
        }
    }

    /// Plays the node until a condition holds.
    pub(super) async fn until(&mut self, holds: impl Fn(&Self) -> bool) {
        while !holds(self) {
            let answer = self.node.next().await.unwrap().unwrap();
            self.handle(answer).await;
        }
    }

    /// Plays the node until a future is ready.
    pub(super) async fn during<T>(&mut self, future: impl Future<Output = T>) -> T {
        let mut future = pin!(tokio::time::timeout(WAIT_TIMEOUT, future));
        loop {
            tokio::select! {
                done = &mut future => return done.expect("it ends in time"),
                answer = self.node.next() => self.handle(answer.unwrap().unwrap()).await,
            }
        }
    }

    pub(super) fn send(&self, request: Request) -> impl Future<Output = Result<Response, Status>> + use<> {
        let caller = v1::ConsumerCaller {
            admin: true,
            views_all: true,
            ..Default::default()
        };
        let call = v1::ConsumerCall {
            member_id: NODE_1.member_id,
            caller: Some(caller),
            commit_index: self.log.0.len() as u64,
            request: Some(request),
            affordable_pool_size: u32::MAX,
        };
        let mut call = tonic::Request::new(call);
        if let Some(index) = self.last_possible_erasure {
            call.metadata_mut().insert(LAST_POSSIBLE_ERASURE, index.into());
        }
        let mut client = self.client.clone();
        async move { Ok(client.call_consumers(call).await?.into_inner().response.unwrap()) }
    }

    pub(super) async fn call(&mut self, request: Request) -> Result<Response, Status> {
        self.during(self.send(request)).await
    }

    /// Returns the position.
    pub(super) async fn declare(&mut self, name: &str, prefixes: &[&str], at: At) -> Result<u64, Status> {
        let filter = v1::ConsumerFilter {
            subjects: Vec::new(),
            prefixes: prefixes.iter().map(ToString::to_string).collect(),
        };
        let settings = v1::ConsumerSettings {
            filter: Some(filter),
            start: Some(v1::ConsumerStart { at: Some(at) }),
            lease_timeout_milliseconds: Some(3_600_000),
            ..Default::default()
        };
        let request = v1::DeclareConsumerRequest {
            name: name.into(),
            settings: Some(settings),
            ..Default::default()
        };
        match self.call(Request::Declare(request)).await? {
            Response::Declare(declared) => Ok(declared.consumer.unwrap().status.unwrap().position),
            other => panic!("{other:?}"),
        }
    }

    /// Polls the status until the condition accepts it.
    pub(super) async fn status(
        &mut self,
        name: &str,
        accepts: impl Fn(&v1::ConsumerStatus) -> bool,
    ) -> v1::ConsumerStatus {
        let began = std::time::Instant::now();
        loop {
            let got = self
                .call(Request::Get(v1::GetConsumerRequest { name: name.into() }))
                .await;
            let Ok(Response::Get(got)) = got else {
                panic!("{got:?}")
            };
            let status = got.consumer.unwrap().status.unwrap();
            if accepts(&status) {
                return status;
            }
            assert!(began.elapsed() < WAIT_TIMEOUT, "{status:?}");
        }
    }

    pub(super) async fn pending(&mut self, name: &str) -> u64 {
        self.status(name, |it| it.pending.is_some())
            .await
            .pending
            .unwrap()
    }

    /// Pulls and acknowledges this many operations. Returns their indexes in the order of delivery.
    pub(super) async fn consume(&mut self, name: &str, count: usize) -> Vec<u64> {
        let mut indexes = Vec::new();
        while indexes.len() < count {
            let leases = leases(self.call(pull(name, 20_000)).await);
            for operation in leases.iter().flat_map(|lease| &lease.operations) {
                let logged = &self.log.0[usize::try_from(operation.index).unwrap() - 1];
                assert_eq!((&operation.data, &*operation.resume_token), (&logged.data, ""));
                indexes.push(operation.index);
            }
            self.acknowledge(name, leases).await;
        }
        indexes
    }

    pub(super) async fn acknowledge(&mut self, name: &str, leases: Vec<Lease>) {
        let ack = |lease: Lease| v1::Acknowledgement {
            token: lease.token,
            ..Default::default()
        };
        let name = name.into();
        let acks = leases.into_iter().map(ack).collect();
        let answer = self
            .call(Request::Acknowledge(v1::AcknowledgeRequest { name, acks }))
            .await;
        assert_eq!(
            answer.unwrap(),
            Response::Acknowledge(v1::AcknowledgeResponse::default())
        );
    }

    /// The lines of `/metrics` about consumers, without their common prefix.
    pub(super) fn scrape(&self) -> impl Future<Output = Vec<String>> + use<> {
        let program = Arc::clone(&self.program);
        async move {
            let text = tokio::task::spawn_blocking(move || program.get("/metrics").1)
                .await
                .unwrap();
            let lines = text
                .lines()
                .filter_map(|line| line.strip_prefix("raftlog_consumer_"));
            lines.map(ToString::to_string).collect()
        }
    }
}

pub(super) fn pull(name: &str, wait_milliseconds: u64) -> Request {
    Request::Pull(v1::PullRequest {
        name: name.into(),
        leases: 64,
        max_operations: 64,
        wait_milliseconds: Some(wait_milliseconds),
        ..Default::default()
    })
}

pub(super) fn leases(answer: Result<Response, Status>) -> Vec<Lease> {
    match answer {
        Ok(Response::Pull(pulled)) => pulled.leases,
        other => panic!("{other:?}"),
    }
}
