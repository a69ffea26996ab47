//! The calls of the gRPC service `Erasures`, for `raftctl`. They are hidden, because an application should not hold that permission.

use raftlog_proto::v1::{self, erasures_client::ErasuresClient};
use tonic::{Request, Response, Status};

use crate::client::{Client, ClientCallSpec, RpcMutationTarget};
use crate::connection::GrpcConnection;
use crate::error::Error;

impl Client {
    #[doc(hidden)]
    pub async fn erase(&self, message: v1::EraseRequest) -> Result<v1::EraseResponse, Error> {
        self.call_erasures(
            "erase",
            RpcMutationTarget::Erasure,
            message,
            |mut service, request| async move { service.erase(request).await },
        )
        .await
    }

    #[doc(hidden)]
    pub async fn get_erasure(&self, message: v1::GetErasureRequest) -> Result<v1::GetErasureResponse, Error> {
        self.call_erasures(
            "check the erasure",
            RpcMutationTarget::Nothing,
            message,
            |mut service, request| async move { service.get_erasure(request).await },
        )
        .await
    }

    async fn call_erasures<M: Clone, T, F: Future<Output = Result<Response<T>, Status>>>(
        &self,
        action: &'static str,
        writes: RpcMutationTarget,
        message: M,
        method: impl Fn(ErasuresClient<GrpcConnection>, Request<M>) -> F,
    ) -> Result<T, Error> {
        let call = ClientCallSpec {
            action,
            timeout: self.options().timeout,
            writes,
            repeatable: true,
        };
        let response = self.call(call, |connection, remaining| {
            let mut request = Request::new(message.clone());
            request.set_timeout(remaining);
            method(ErasuresClient::new(connection), request)
        });
        Ok(response.await?.0)
    }
}
