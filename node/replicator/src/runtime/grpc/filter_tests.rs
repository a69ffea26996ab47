//! Reads and watches with a filter that take long. The clock is simulated.

use std::future::poll_fn;
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use http_body::Body as _;
use prost::Message;
use raftlog_model::attributes::{EncodedSubjectAndHeaders, OperationAttributes};
use raftlog_model::ids::{OperationIndex, Term};
use raftlog_proto::v1::operation_log_server::OperationLog as _;
use raftlog_proto::v1::{ReadRequest, ReadResponse, WatchRequest, WatchResponse};
use raftlog_reads::chunks::ChunkReader;
use raftlog_reads::reader::OperationReader;
use raftlog_reads::subjects::{MemtableLimits, SubjectIndex};
use raftlog_replicate_log::LogOperation;
use raftlog_storage::simulated::MemoryDisk;
use rand::SeedableRng as _;
use rand_chacha::ChaCha8Rng;
use tokio::sync::mpsc;
use tokio::time::{pause, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tonic::body::Body;
use tonic::codegen::http;
use tonic::{Request, Response};

use crate::core::{ReplicatorCore, ReplicatorCoreConfig};
use crate::runtime::grpc::operation_log::OperationLogService;
use crate::runtime::grpc::watchers::WatcherRegistry;
use crate::runtime::handle::{self, ReplicatorCoreHandle, ReplicatorInbox};

/// A replicator without contact with a leader. A list of committed operations stands for its core.
struct FilteredReadFixture {
    log: Arc<Mutex<Vec<LogOperation>>>,
    inbox: ReplicatorInbox,
    handle: ReplicatorCoreHandle,
    index: SubjectIndex,
}

impl FilteredReadFixture {
    fn commit(&self, subject: &str) {
        let mut log = self.log.lock().unwrap();
        let operation = operation(log.len() as u64 + 1, subject);
        self.inbox.look_for_subjects(std::slice::from_ref(&operation));
        self.inbox.status.lock().unwrap().commit = operation.position();
        self.inbox.commit.send_replace(operation.index);
        log.push(operation);
    }
}

fn operation(index: u64, subject: &str) -> LogOperation {
    LogOperation {
        index: OperationIndex(index),
        term: Term(1),
        running_hash: index,
        data: "x".into(),
        attributes: Some(OperationAttributes {
            envelope: EncodedSubjectAndHeaders::new(subject, []).unwrap(),
            hash: index,
            ..OperationAttributes::default()
        }),
        is_erased: false,
        expired_operations: 0,
    }
}

/// Runs a process that starts with `log`, and takes `delay` for each read of about 40 operations.
fn run_process(log: Vec<LogOperation>, delay: Duration, test: impl AsyncFnOnce(&FilteredReadFixture)) {
    let directory = tempfile::tempdir().unwrap();
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .build();
    runtime.unwrap().block_on(async {
        let core = ReplicatorCore::open(
            ReplicatorCoreConfig::new(1),
            &mut MemoryDisk::new(1 << 30),
            &mut ChaCha8Rng::seed_from_u64(0),
        );
        let mut status = core.unwrap().status();
        status.commit = log.last().map_or_default(LogOperation::position);
        let (handle, mut inbox, _) = handle::channels(
            status,
            ChunkReader::new(PathBuf::new(), NonZeroUsize::MIN),
            CancellationToken::new(),
        );
        let requests = std::mem::replace(&mut inbox.requests, mpsc::channel(1).1);
        let log = Arc::new(Mutex::new(log));
        tokio::spawn(serve(requests, Arc::clone(&log), delay));
        let limits = MemtableLimits {
            bytes: 16 << 10,
            log_bytes: 32 << 10,
        };
        let (index, upkeep) = handle.open_index(directory.path(), limits, 0);
        let process = FilteredReadFixture {
            log,
            inbox,
            handle,
            index,
        };
        tokio::select! {
            () = upkeep => panic!("the upkeep has ended"),
            done = timeout(Duration::from_secs(30), test(&process)) => done.unwrap(),
        }
    });
}

async fn serve(
    mut requests: mpsc::Receiver<handle::ReplicatorCoreRequest>,
    log: Arc<Mutex<Vec<LogOperation>>>,
    delay: Duration,
) {
    while let Some(request) = requests.recv().await {
        let handle::ReplicatorCoreRequest::Fetch {
            from,
            to,
            response: answer,
            ..
        } = request
        else {
            continue;
        };
        if !delay.is_zero() {
            sleep(delay).await;
        }
        let log = log.lock().unwrap();
        let [from, to] = [from, to].map(|index| usize::try_from(index.0).unwrap());
        let operations = log[from - 1..to.min(from + 40).min(log.len())].to_vec();
        let _ = answer.send(Ok((operations, OperationIndex(0))));
    }
}

fn service(process: &FilteredReadFixture) -> OperationLogService {
    let reader = OperationReader::new(process.handle.clone(), process.index.clone(), 1 << 20);
    OperationLogService::new(process.handle.clone(), WatcherRegistry::new(100, 1_000), reader)
}

fn body<T>(response: Response<T>) -> Body {
    let mut connected = http::Response::new(Body::empty());
    *connected.extensions_mut() = response.into_parts().2;
    raftlog_net::streams::grpc::attach_body(connected).into_body()
}

/// The next message, which has to fit into one piece.
async fn message<M: Message + Default>(body: &mut Body) -> M {
    let frame = poll_fn(|context| Pin::new(&mut *body).poll_frame(context)).await;
    let piece = frame.unwrap().unwrap().into_data().expect("the call goes on");
    M::decode(&piece[5..]).unwrap()
}

#[test]
fn a_read_reports_its_progress_through_a_gap() {
    let log = (1..=16_000).map(|index| operation(index, &format!("orders/{}", index % 3_000)));
    run_process(log.collect(), Duration::from_millis(10), async |process| {
        pause();
        let request = ReadRequest {
            subjects: vec!["unused".to_owned()],
            allow_stale: true,
            ..ReadRequest::default()
        };
        let mut body = body(service(process).read(Request::new(request)).await.unwrap());
        let first: ReadResponse = message(&mut body).await;
        assert!(first.operations.is_empty());
        assert!(matches!(first.searched_through, Some(1..16_000)), "{first:?}");
    });
}

#[test]
fn operations_of_other_subjects_prove_contact_with_a_leader() {
    run_process(Vec::new(), Duration::ZERO, async |process| {
        pause();
        let request = WatchRequest {
            subjects: vec!["rare".to_owned()],
            ..WatchRequest::default()
        };
        let mut body = body(service(process).watch(Request::new(request)).await.unwrap());
        assert!(message::<WatchResponse>(&mut body).await.operations.is_empty());
        // For longer than any watch lasts without contact.
        for _ in 0..24 {
            process.commit("other");
            sleep(Duration::from_secs(1)).await;
        }
        process.commit("rare");
        let next: WatchResponse = message(&mut body).await;
        let indexes: Vec<_> = next.operations.iter().map(|operation| operation.index).collect();
        assert_eq!(indexes, [25]);
    });
}
