//! The calls of the etcd API that the benchmark uses (`rpc.proto` of API v3), with the necessary fields.

use std::time::Duration;

use bytes::Bytes;
use http::uri::PathAndQuery;
use tonic::{Request, client::Grpc, transport::Channel};
use tonic_prost::ProstCodec;

pub(super) const PUT: &str = "/etcdserverpb.KV/Put";
pub(super) const TXN: &str = "/etcdserverpb.KV/Txn";
pub(super) const STATUS: &str = "/etcdserverpb.Maintenance/Status";

/// The value `MOD` of `Compare.CompareTarget`.
pub(super) const MOD_REVISION: i32 = 2;

/// Time limit for an answer.
const TIMEOUT: Duration = Duration::from_secs(15);

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct PutRequest {
    #[prost(bytes = "bytes", tag = "1")]
    pub(super) key: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    pub(super) value: Bytes,
}

#[derive(Clone, Copy, PartialEq, prost::Message)]
pub(super) struct PutResponse {}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct TxnRequest {
    #[prost(message, optional, tag = "1")]
    pub(super) compare: Option<Compare>,
    #[prost(message, optional, tag = "2")]
    pub(super) success: Option<RequestOp>,
}

/// A test for equality.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Compare {
    #[prost(int32, tag = "2")]
    pub(super) target: i32,
    #[prost(bytes = "bytes", tag = "3")]
    pub(super) key: Bytes,
    #[prost(uint64, tag = "6")]
    pub(super) mod_revision: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct RequestOp {
    #[prost(message, optional, tag = "2")]
    pub(super) request_put: Option<PutRequest>,
}

#[derive(Clone, Copy, PartialEq, prost::Message)]
pub(super) struct TxnResponse {
    #[prost(message, optional, tag = "1")]
    pub(super) header: Option<ResponseHeader>,
    #[prost(bool, tag = "2")]
    pub(super) succeeded: bool,
}

#[derive(Clone, Copy, PartialEq, prost::Message)]
pub(super) struct StatusRequest {}

#[derive(Clone, Copy, PartialEq, prost::Message)]
pub(super) struct StatusResponse {
    #[prost(message, optional, tag = "1")]
    pub(super) header: Option<ResponseHeader>,
    /// Member ID of the leader; 0 for none.
    #[prost(uint64, tag = "4")]
    pub(super) leader: u64,
}

#[derive(Clone, Copy, PartialEq, prost::Message)]
pub(super) struct ResponseHeader {
    /// ID of the member that answers.
    #[prost(uint64, tag = "2")]
    pub(super) member_id: u64,
    /// The revision of the store after the request.
    #[prost(uint64, tag = "3")]
    pub(super) revision: u64,
}

/// Sends a request and waits for the answer.
pub(super) async fn call<Q, A>(channel: &Channel, path: &'static str, request: Q) -> Result<A, String>
where
    Q: prost::Message + Send + Sync + 'static,
    A: prost::Message + Default + Send + Sync + 'static,
{
    let mut grpc = Grpc::new(channel.clone());
    grpc.ready().await.map_err(|error| error.to_string())?;
    let mut request = Request::new(request);
    request.set_timeout(TIMEOUT);
    let answer = grpc
        .unary(
            request,
            PathAndQuery::from_static(path),
            ProstCodec::<Q, A>::default(),
        )
        .await;
    answer
        .map(tonic::Response::into_inner)
        .map_err(|status| format!("{:?}: {}", status.code(), status.message()))
}

#[cfg(test)]
mod tests {
    use prost::Message as _;

    use super::*;

    #[test]
    fn messages_are_compatible_with_etcd() {
        let put = PutRequest {
            key: Bytes::from_static(b"k"),
            value: Bytes::from_static(b"v"),
        };
        assert_eq!(put.encode_to_vec(), b"\x0a\x01k\x12\x01v");
        // A header {cluster 1, member 7, revision 2}, version "3", a size of 5, and a leader 7.
        let status = b"\x0a\x06\x08\x01\x10\x07\x18\x02\x12\x013\x18\x05\x20\x07";
        let status = StatusResponse::decode(&status[..]).unwrap();
        assert_eq!(status.leader, 7);
        assert_eq!(status.header.unwrap().member_id, 7);
    }
}
