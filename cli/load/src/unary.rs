//! A connection that makes bare gRPC calls.

use std::net::SocketAddr;

use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt as _};
use raftlog_proto::v1::{SubmitClientRequestRequest, operations_client::OperationsClient};
use tonic::transport::{Channel, Error};

use crate::connection::{LoadTestConnection, LoadTestWriteError};

/// Calls `SubmitClientRequest` and does nothing else: no session, no deadline, no retries, and no search for the leader.
#[derive(Clone, Debug)]
pub struct LoadTestUnaryClient(OperationsClient<Channel>);

impl LoadTestUnaryClient {
    /// Connects to the service Operations at `address`.
    pub async fn connect(address: SocketAddr) -> Result<Self, Error> {
        let endpoint = Channel::from_shared(format!("http://{address}")).expect("an address makes a URI");
        let channel = raftlog_net::dns::open(endpoint.tcp_nodelay(true)).await?;
        Ok(Self(OperationsClient::new(channel)))
    }
}

impl LoadTestConnection for LoadTestUnaryClient {
    fn write(&self, operation: Bytes) -> BoxFuture<'_, Result<(), LoadTestWriteError>> {
        async move {
            let request = SubmitClientRequestRequest {
                operation,
                ..Default::default()
            };
            let response = self.0.clone().submit_client_request(request).await;
            response.map(drop).map_err(LoadTestWriteError::Call)
        }
        .boxed()
    }
}
