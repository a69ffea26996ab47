//! Reads and watches with a filter that take long. The clock is simulated.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use http_body::Body as _;
use prost::Message;
use raftlog_proto::v1::operation_log_server::OperationLog as _;
use raftlog_proto::v1::{ReadRequest, ReadResponse, WatchRequest, WatchResponse};
use rand::SeedableRng as _;
use rand_chacha::ChaCha8Rng;
use tokio::time::{pause, sleep};
use tonic::body::Body;
use tonic::codegen::http;
use tonic::{Request, Response};

use super::lifetimes::{Log, Process, live};
use crate::runtime::grpc::operation_log::OperationLogService;
use crate::runtime::grpc::watchers::Watchers;
use crate::runtime::reader::Reader;

fn service(process: &Process) -> OperationLogService {
    let index = process.index.clone();
    let handle = index.0.handle.clone();
    OperationLogService::new(
        handle.clone(),
        Watchers::new(100, 1_000),
        Reader::new(handle, index),
    )
}

fn body<T>(response: Response<T>) -> Body {
    let mut connected = http::Response::new(Body::empty());
    *connected.extensions_mut() = response.into_parts().2;
    raftlog_net::streams::grpc::connect(connected).into_body()
}

/// The next message, which has to fit into one piece.
async fn message<M: Message + Default>(body: &mut Body) -> M {
    let frame = poll_fn(|context| Pin::new(&mut *body).poll_frame(context)).await;
    let piece = frame.unwrap().unwrap().into_data().expect("the call goes on");
    M::decode(&piece[5..]).unwrap()
}

#[test]
fn a_read_reports_its_progress_through_a_gap() {
    let log = Log::slow(16_000, &mut ChaCha8Rng::seed_from_u64(1));
    let directory = tempfile::tempdir().unwrap();
    live(directory.path(), &log, async |process| {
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
    let random = &mut ChaCha8Rng::seed_from_u64(1);
    let directory = tempfile::tempdir().unwrap();
    live(directory.path(), &Arc::default(), async |process| {
        pause();
        let request = WatchRequest {
            subjects: vec!["rare".to_owned()],
            ..WatchRequest::default()
        };
        let mut body = body(service(process).watch(Request::new(request)).await.unwrap());
        assert!(message::<WatchResponse>(&mut body).await.operations.is_empty());
        // For longer than any watch lasts without contact.
        for _ in 0..24 {
            process.commit(&["other".to_owned()], false, random);
            sleep(Duration::from_secs(1)).await;
        }
        process.commit(&["rare".to_owned()], false, random);
        let next: WatchResponse = message(&mut body).await;
        let indexes: Vec<_> = next.operations.iter().map(|operation| operation.index).collect();
        assert_eq!(indexes, [25]);
    });
}
