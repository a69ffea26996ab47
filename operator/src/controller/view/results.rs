//! Compares the results of a cluster's state machines once a minute, and whenever one has caught up after its start. This happens in the
//! background: no reconciliation waits for it.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::anyhow;
use futures::future::join_all;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use raftlog_client::ResultComparison;
use raftlog_health::{RaftStatusView, member};
use raftlog_proto::v1::result_log_client::ResultLogClient;
use raftlog_proto::v1::{GetResultHashesRequest, GetResultHashesResponse};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::pod::ObservedKubePod;
use super::restarts::{FirstDivergenceCheckState, PodRestartProgress, has_executed};
use crate::controller::observe::dialer::PodDialer;
use crate::resources::names::REPLICATOR_PORT;
use crate::text::excerpt;

/// Pause between two comparisons of a cluster.
const INTERVAL: Duration = Duration::from_mins(1);
/// Timeout for the response of a replicator.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
/// Clusters that are compared at the same time. This bounds the memory: each member sends up to 800 KB.
const CLUSTERS_MAX: usize = 2;

/// The latest comparison of a cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DivergenceCheckReport {
    /// Differences since the previous comparison, or since the first operation whose results differ.
    pub comparison: ResultComparison,
    /// Whether results of all members were compared.
    pub is_complete: bool,
    /// Why there was nothing to compare, if replicators rejected the operator or did not respond.
    pub blocker: Option<String>,
}

/// Label `result` of a comparison.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct DivergenceCheckResultLabel {
    /// `equal`, `different`, `allowed` or `unknown`.
    pub result: &'static str,
}

/// Limits and counts the comparisons of all clusters. Clones share their state.
#[derive(Debug, Clone)]
pub struct DivergenceCheckLimiter {
    slots: Arc<Semaphore>,
    counts: Family<DivergenceCheckResultLabel, Counter>,
}

impl DivergenceCheckLimiter {
    /// Comparisons are added to `counts`.
    pub fn new(counts: Family<DivergenceCheckResultLabel, Counter>) -> Self {
        Self {
            slots: Arc::new(Semaphore::new(CLUSTERS_MAX)),
            counts,
        }
    }
}

/// Compares the results of one cluster's state machines, to detect divergence.
pub struct DivergenceMonitor {
    shared: DivergenceCheckLimiter,
    dialer: PodDialer,
    /// At most one comparison. It is aborted when this is dropped.
    running: JoinSet<Option<FinishedDivergenceCheck>>,
    started: Option<Instant>,
    progress: DivergenceCheckProgress,
    latest: Option<DivergenceCheckReport>,
    restarts: BTreeMap<u32, PodRestartProgress>,
}

impl DivergenceMonitor {
    /// Nothing is compared yet. `dialer` connects to replicators.
    pub fn new(shared: DivergenceCheckLimiter, dialer: PodDialer) -> Self {
        Self {
            shared,
            dialer,
            running: JoinSet::new(),
            started: None,
            progress: DivergenceCheckProgress::default(),
            latest: None,
            restarts: BTreeMap::new(),
        }
    }

    /// Resets all state, because the cluster or its executor has changed.
    pub fn reset(&mut self) {
        *self = Self::new(self.shared.clone(), self.dialer.clone());
    }

    /// Starts a comparison if it is due; returns the latest that has ended.
    pub fn update(
        &mut self,
        pods: &BTreeMap<u32, ObservedKubePod>,
        raft: &RaftStatusView<'_>,
        now: Instant,
    ) -> Option<DivergenceCheckReport> {
        while let Some(ended) = self.running.try_join_next() {
            if let Ok(Some(compared)) = ended {
                let diverged = compared.results.comparison.diverged();
                let diverged = diverged.map(|difference| difference.index);
                self.progress.advance(compared.executed, diverged);
                self.latest = Some(compared.results);
            }
        }
        self.end_first_comparisons();
        let is_awaited = raft.leader.is_some() && self.follow_restarts(pods);
        let is_due = self
            .started
            .is_none_or(|started| now.saturating_duration_since(started) >= INTERVAL);
        if (is_due || is_awaited)
            && self.running.is_empty()
            && let Some(question) = self.next_request(pods, raft)
        {
            self.started = Some(now);
            self.running
                .spawn(compare(self.shared.clone(), self.dialer.clone(), question));
        }
        self.end_first_comparisons();
        self.latest.clone()
    }

    /// The starts of the pods, as of the last update.
    pub fn restarts(&self) -> BTreeMap<u32, PodRestartProgress> {
        self.restarts.clone()
    }

    /// Notes new pods; whether a comparison has to begin now, because a state machine has caught up.
    fn follow_restarts(&mut self, pods: &BTreeMap<u32, ObservedKubePod>) -> bool {
        let statuses = pods.values().filter_map(|pod| pod.node.as_ref());
        let commit_index = statuses.map(|status| status.commit_index).max().unwrap_or(0);
        self.restarts
            .retain(|node, restart| pods.get(node).is_some_and(|pod| pod.uid == restart.uid));
        let mut is_awaited = false;
        for (node, pod) in pods {
            let restart = self.restarts.entry(*node).or_insert_with(|| PodRestartProgress {
                uid: pod.uid.clone(),
                commit_index,
                comparison: FirstDivergenceCheckState::Due,
            });
            if !has_executed(pod, restart.commit_index) {
                restart.comparison = FirstDivergenceCheckState::Due;
            } else if restart.comparison == FirstDivergenceCheckState::Due && self.running.is_empty() {
                restart.comparison = FirstDivergenceCheckState::Running;
                // The state machine may have applied all operations again, so its results are compared from the beginning.
                self.progress.0.remove(node);
                is_awaited = true;
            }
        }
        is_awaited
    }

    /// A comparison that has failed ends too: otherwise no pod would restart in a cluster whose replicators reject the operator.
    fn end_first_comparisons(&mut self) {
        for restart in self.restarts.values_mut() {
            if restart.comparison == FirstDivergenceCheckState::Running && self.running.is_empty() {
                restart.comparison = FirstDivergenceCheckState::Done;
            }
        }
    }

    /// The next comparison. It is `None` if no state machine has executed anything since the previous comparison, or if there is nothing to
    /// compare with.
    fn next_request(
        &mut self,
        pods: &BTreeMap<u32, ObservedKubePod>,
        raft: &RaftStatusView<'_>,
    ) -> Option<DivergenceCheckRequest> {
        let (_, leader) = raft.leader?;
        let members: Vec<u32> = raft.members().iter().map(|member| member.node).collect();
        if members.len() == 1 {
            self.latest = Some(DivergenceCheckReport {
                is_complete: true,
                ..DivergenceCheckReport::default()
            });
        }
        let replicators = members.iter().filter_map(|node| {
            let pod = pods.get(node)?;
            let status = member::replicator(pod.node.as_ref()?)?;
            Some((*node, (address(pod.ip.as_deref()?)?, status.executed_index)))
        });
        let replicators: BTreeMap<_, _> = replicators.collect();
        let executed = replicators.iter().map(|(node, (_, executed))| (*node, *executed));
        let from_index = self.progress.next(executed)?;
        let replicators: BTreeMap<_, _> = replicators
            .into_iter()
            .map(|(node, (address, _))| (node, address))
            .collect();
        (replicators.len() > 1).then_some(DivergenceCheckRequest {
            cluster_id: leader.cluster_id,
            from_index,
            members,
            replicators,
        })
    }
}

fn address(ip: &str) -> Option<SocketAddr> {
    let ip: IpAddr = ip.parse().ok()?;
    Some(SocketAddr::new(ip, REPLICATOR_PORT))
}

/// The last operation of each member, by node number, whose result has been compared with those of the others, if it was known.
#[derive(Debug, Default)]
struct DivergenceCheckProgress(BTreeMap<u32, u64>);

impl DivergenceCheckProgress {
    /// The index from which results have to be compared, given the last operation that each state machine has executed. None if none of
    /// them has executed anything new.
    fn next(&mut self, executed: impl IntoIterator<Item = (u32, u64)>) -> Option<u64> {
        let first_new = executed.into_iter().filter_map(|(node, executed)| {
            let compared = self.0.entry(node).or_default();
            // A state machine that lost its state executes operations again.
            *compared = executed.min(*compared);
            (*compared < executed).then(|| compared.saturating_add(1))
        });
        first_new.min()
    }

    /// Operations from `diverged` on are compared again, so that the difference is found until replicators forget it.
    fn advance(&mut self, executed: BTreeMap<u32, u64>, diverged: Option<u64>) {
        self.0.extend(executed);
        let end = diverged.map_or(u64::MAX, |index| index.saturating_sub(1));
        for compared in self.0.values_mut() {
            *compared = end.min(*compared);
        }
    }
}

struct DivergenceCheckRequest {
    cluster_id: u64,
    from_index: u64,
    /// Node numbers of all members.
    members: Vec<u32>,
    /// Replicators that can be queried, by node number.
    replicators: BTreeMap<u32, SocketAddr>,
}

/// A comparison that has ended.
struct FinishedDivergenceCheck {
    results: DivergenceCheckReport,
    /// The last operation that each replicator that responded has executed, by node number.
    executed: BTreeMap<u32, u64>,
}

/// The hashes of a replicator's results.
async fn fetch_result_hashes(
    dialer: &PodDialer,
    replicator: SocketAddr,
    from_index: u64,
) -> anyhow::Result<GetResultHashesResponse> {
    let response = async {
        let mut client = ResultLogClient::new(dialer.connect_to(replicator).await?);
        match client
            .get_result_hashes(GetResultHashesRequest { from_index })
            .await
        {
            Ok(response) => Ok(response.into_inner()),
            Err(status) => Err(anyhow!("{replicator}: {}", status.message())),
        }
    };
    let response = timeout(RESPONSE_TIMEOUT, response).await;
    response.unwrap_or_else(|_| Err(anyhow!("{replicator} does not respond")))
}

async fn compare(
    shared: DivergenceCheckLimiter,
    dialer: PodDialer,
    question: DivergenceCheckRequest,
) -> Option<FinishedDivergenceCheck> {
    let _slot = shared.slots.acquire().await.ok()?;
    let DivergenceCheckRequest {
        cluster_id,
        from_index,
        members,
        replicators,
    } = question;
    let calls = replicators.iter().map(async |(node, address)| {
        let response = fetch_result_hashes(&dialer, *address, from_index).await;
        (*node, response)
    });
    let mut blocker = None;
    let mut executed = BTreeMap::new();
    let mut responses = Vec::new();
    for (node, response) in join_all(calls).await {
        match response {
            Ok(response) => {
                executed.insert(node, response.executed_index);
                responses.push(response);
            }
            Err(error) => {
                tracing::debug!("cannot compare the results of node {node}: {error:#}");
                blocker = Some(excerpt(&format!("{error:#}")));
            }
        }
    }
    let blocker = blocker.filter(|_| responses.len() < 2);
    let count = members.len();
    // This may take a while, and reconciliations share the threads.
    let compared = tokio::task::spawn_blocking(move || ResultComparison::new(cluster_id, count, &responses));
    let comparison = compared.await.ok()?;
    let result = result(&comparison);
    shared
        .counts
        .get_or_create(&DivergenceCheckResultLabel { result })
        .inc();
    let is_complete = members.iter().all(|node| comparison.nodes.contains(node));
    Some(FinishedDivergenceCheck {
        results: DivergenceCheckReport {
            comparison,
            is_complete,
            blocker,
        },
        executed,
    })
}

/// The label of the metric.
fn result(comparison: &ResultComparison) -> &'static str {
    match (comparison.compared, comparison.differences.is_empty()) {
        (0, _) => "unknown",
        (_, true) => "equal",
        (_, false) if comparison.may_differ => "allowed",
        (_, false) => "different",
    }
}

#[cfg(test)]
mod tests {
    use raftlog_proto::v1::result_log_server::{ResultLog, ResultLogServer};
    use raftlog_proto::v1::{
        GetResultHashesRequest, GetResultHashesResponse, ReplicatorStatus, ResultHashes,
    };
    use tokio::net::TcpListener;
    use tonic::transport::Server;
    use tonic::transport::server::TcpIncoming;
    use tonic::{Request, Response, Status};

    use super::*;
    use crate::controller::fixture::{CLUSTER_ID, RaftClusterFixture};
    use crate::controller::view::raft::raft_of;

    #[test]
    fn only_new_results_are_compared() {
        let mut progress = DivergenceCheckProgress::default();
        // Executed operations of each node, the next index, the nodes that respond, and the first difference.
        for (executed, next, responds, diverged) in [
            ([0, 0, 0], None, &[][..], None),
            ([100, 90, 100], Some(1), &[1, 2, 3], None),
            ([100, 90, 100], None, &[], None),
            // Node 2 catches up: the others compare their results with it again.
            ([100, 100, 100], Some(91), &[1, 2, 3], None),
            // Node 3 does not respond.
            ([200, 200, 200], Some(101), &[1, 2], None),
            ([210, 210, 210], Some(101), &[1, 2, 3], None),
            // A node that is stuck does not matter.
            ([300, 210, 300], Some(211), &[1, 2, 3], None),
            ([400, 210, 400], Some(301), &[1, 2, 3], None),
            ([500, 210, 500], Some(401), &[1, 2, 3], Some(450)),
            ([500, 210, 500], Some(450), &[1, 2, 3], None),
            // The state machine of node 1 lost its state.
            ([20, 210, 500], None, &[], None),
            ([500, 210, 500], Some(21), &[1, 2, 3], None),
        ] {
            let executed: BTreeMap<u32, u64> = (1..).zip(executed).collect();
            assert_eq!(progress.next(executed.clone()), next, "{executed:?}");
            let responses = responds.iter().map(|node| (*node, executed[node]));
            progress.advance(responses.collect(), diverged);
        }
    }

    #[test]
    fn only_connected_replicators_of_members_are_asked() {
        let mut world = RaftClusterFixture::formed(3);
        for node in 1..=3 {
            world.pod(node).ip = Some(format!("fd00::{node}"));
            world.status(node, |status| {
                status.replicator = Some(ReplicatorStatus {
                    connected: true,
                    executed_index: 7,
                    ..ReplicatorStatus::default()
                });
            });
        }
        let mut watch = DivergenceMonitor::new(
            DivergenceCheckLimiter::new(Family::default()),
            PodDialer::default(),
        );
        let mut asked = |world: &RaftClusterFixture| {
            let raft = raft_of(&world.observed.pods, Duration::ZERO);
            let question = watch.next_request(&world.observed.pods, &raft);
            question.map_or_else(Vec::new, |question| {
                assert_eq!((question.cluster_id, question.members.len()), (CLUSTER_ID, 3));
                let replicators = question.replicators.values();
                replicators.map(ToString::to_string).collect()
            })
        };
        assert_eq!(
            asked(&world),
            ["[fd00::1]:6001", "[fd00::2]:6001", "[fd00::3]:6001"]
        );
        world.disconnect(3);
        assert_eq!(asked(&world), ["[fd00::1]:6001", "[fd00::2]:6001"]);
        world.status(2, |status| status.replicator = None);
        assert_eq!(asked(&world), [""; 0], "there is nothing to compare");
    }

    #[test]
    fn a_new_pod_has_to_execute_what_was_committed_when_it_appeared() {
        let mut world = RaftClusterFixture::formed(1);
        let mut watch = DivergenceMonitor::new(
            DivergenceCheckLimiter::new(Family::default()),
            PodDialer::default(),
        );
        // The pod, the committed and the executed operations, and what follows from them.
        for (uid, commit_index, executed_index, expected) in [
            ("a", 5, 5, (5, FirstDivergenceCheckState::Done)),
            ("b", 9, 5, (9, FirstDivergenceCheckState::Due)),
            ("b", 20, 9, (9, FirstDivergenceCheckState::Done)),
            ("b", 20, 0, (9, FirstDivergenceCheckState::Due)),
        ] {
            world.pod(1).uid = uid.into();
            world.execute(1, executed_index);
            world.status(1, |status| status.commit_index = commit_index);
            let pods = &world.observed.pods;
            watch.update(pods, &raft_of(pods, Duration::ZERO), Instant::now());
            let restart = &watch.restarts()[&1];
            assert_eq!((restart.commit_index, restart.comparison), expected, "{uid}");
        }
    }

    /// The last result of a replicator that rejects the operator.
    const REJECTS: u64 = 403;

    /// Knows the results of operations 5 and 6.
    struct MockExecutionResultLog {
        node: u32,
        last_result: u64,
    }

    #[tonic::async_trait]
    impl ResultLog for MockExecutionResultLog {
        async fn get_result_hashes(
            &self,
            request: Request<GetResultHashesRequest>,
        ) -> Result<Response<GetResultHashesResponse>, Status> {
            if self.last_result == REJECTS {
                return Err(Status::permission_denied("you may not read"));
            }
            assert_eq!(request.into_inner().from_index, 5);
            Ok(Response::new(GetResultHashesResponse {
                cluster_id: CLUSTER_ID,
                node: self.node,
                results: vec![ResultHashes {
                    first_index: 5,
                    hashes: vec![1, self.last_result],
                }],
                executed_index: 6,
                ..GetResultHashesResponse::default()
            }))
        }
    }

    async fn serve(node: u32, last_result: u64) -> SocketAddr {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let service = ResultLogServer::new(MockExecutionResultLog { node, last_result });
        let server = Server::builder().add_service(service);
        tokio::spawn(server.serve_with_incoming(TcpIncoming::from(listener)));
        address
    }

    #[tokio::test]
    async fn replicators_are_asked_and_their_results_compared() {
        for (last_results, label, minority, is_complete) in [
            ([2, 2, 2], "equal", &[][..], true),
            ([2, 2, 9], "different", &[3], true),
            ([2, 2, REJECTS], "equal", &[], false),
            ([2, REJECTS, REJECTS], "unknown", &[], false),
            ([REJECTS; 3], "unknown", &[], false),
        ] {
            let mut replicators = BTreeMap::new();
            for (node, last_result) in (1..).zip(last_results) {
                replicators.insert(node, serve(node, last_result).await);
            }
            let shared = DivergenceCheckLimiter::new(Family::default());
            let question = DivergenceCheckRequest {
                cluster_id: CLUSTER_ID,
                from_index: 5,
                members: vec![1, 2, 3],
                replicators,
            };
            let compared = compare(shared.clone(), PodDialer::default(), question)
                .await
                .unwrap();
            let results = compared.results;
            assert_eq!(results.comparison.minority().as_deref(), Some(minority));
            assert_eq!(results.is_complete, is_complete, "{last_results:?}");
            let answers = (1..=3).filter(|node| last_results[node - 1] != REJECTS);
            let executed = answers.map(|node| (u32::try_from(node).unwrap(), 6));
            assert_eq!(compared.executed, executed.collect());
            let is_rejected = label == "unknown";
            let blocker = results.blocker.unwrap_or_default();
            assert_eq!(blocker.contains("may not read"), is_rejected, "{blocker}");
            let label = DivergenceCheckResultLabel { result: label };
            assert_eq!(shared.counts.get_or_create(&label).get(), 1, "{label:?}");
        }
    }
}
