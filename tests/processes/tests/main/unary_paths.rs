//! A node serves short unary submissions without its gRPC router, unless they name an encoding. Clients must not notice the difference.

use processes::api;
use processes::cluster::{TestCluster, TestClusterConfig};
use raftlog_proto::v1::{SubmitClientRequestRequest, WaitFor};
use tonic::Request;
use tonic::metadata::MetadataValue;

#[test_support::test]
async fn shortcut_and_router_give_the_same_answers() {
    let cluster = TestCluster::start(TestClusterConfig::quick().of(1)).await;
    let leader = cluster.leader().await;
    let mut node = api::operations(cluster.address(leader));
    let message =
        |operation: &'static str, client_id: &str, sequence, wait_for: WaitFor| SubmitClientRequestRequest {
            operation: operation.into(),
            client_id: client_id.to_owned(),
            sequence,
            wait_for: wait_for.into(),
            acknowledged_through: 0,
        };
    for (message, is_accepted) in [
        (message("first", "till", 1, WaitFor::Committed), true),
        (message("second", "till", 2, WaitFor::Executed), true),
        (message("another", "till", 1, WaitFor::Committed), false),
        (message("", "till", 3, WaitFor::Committed), false),
        (message("third", &"x".repeat(257), 1, WaitFor::Committed), false),
    ] {
        let mut responses = Vec::new();
        for encoding in [None, Some("identity")] {
            let mut request = Request::new(message.clone());
            if let Some(encoding) = encoding.map(MetadataValue::from_static) {
                request.metadata_mut().insert("grpc-encoding", encoding);
            }
            let response = api::call(node.submit_client_request(request)).await;
            assert_eq!(response.is_ok(), is_accepted, "{message:?}: {response:?}");
            responses.push(response.map_err(|status| {
                (
                    status.code(),
                    status.message().to_owned(),
                    status.details().to_vec(),
                )
            }));
        }
        assert_eq!(responses[0], responses[1], "{message:?}");
    }
}
