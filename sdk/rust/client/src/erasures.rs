//! The calls of the gRPC service `Erasures`, for `raftctl`. They are hidden, because an application should not hold that permission.

use raftlog_proto::v1::{self, erasures_client::ErasuresClient};
use raftlog_proto::{error, reason};
use tonic::{Code, Request, Response, Status};

use crate::client::{Call, Client, Writes};
use crate::connection::Connection;
use crate::error::Error;

impl Client {
    #[doc(hidden)]
    pub async fn erase(&self, message: v1::EraseRequest) -> Result<v1::EraseResponse, Error> {
        self.call_erasures(
            "erase",
            Writes::Erasure,
            message,
            |mut service, request| async move { service.erase(request).await },
        )
        .await
    }

    #[doc(hidden)]
    pub async fn get_erasure(&self, message: v1::GetErasureRequest) -> Result<v1::GetErasureResponse, Error> {
        self.call_erasures(
            "check the erasure",
            Writes::Nothing,
            message,
            |mut service, request| async move { service.get_erasure(request).await },
        )
        .await
    }

    async fn call_erasures<M: Clone, T, F: Future<Output = Result<Response<T>, Status>>>(
        &self,
        action: &'static str,
        writes: Writes,
        message: M,
        method: impl Fn(ErasuresClient<Connection>, Request<M>) -> F,
    ) -> Result<T, Error> {
        let call = Call {
            action,
            timeout: self.options().timeout,
            writes,
            repeatable: true,
        };
        let answer = self.call(call, |connection, remaining| {
            let mut request = Request::new(message.clone());
            request.set_timeout(remaining);
            let answer = method(ErasuresClient::new(connection), request);
            async { answer.await.map_err(explain_old_node) }
        });
        Ok(answer.await?.0)
    }
}

fn explain_old_node(status: Status) -> Status {
    if status.code() != Code::Unimplemented {
        return status;
    }
    let message = "it is no node that can erase: upgrade the cluster to version 0.4.0, or check --endpoints";
    error::status(Code::FailedPrecondition, reason::FEATURE_UNAVAILABLE, message)
}
