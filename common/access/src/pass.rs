//! The guard for requests that are not gRPC, but stand for one of its methods.

use std::future::pending;
use std::sync::Arc;

use http::request::Parts;
use raftlog_net::budget::Client;
use raftlog_net::listener::Caller;
use tonic::Status;

use crate::call::Call;
use crate::guard::{Changed, Guard};
use crate::identity::Identity;
use crate::layer::{END_MAX, cancellation, revocation};
use crate::limits::Limits;
use crate::reader::Reader;

/// The permission of a request, for as long as the rules allow it. It is empty if the guard can refuse no call, now or later.
pub struct Pass(Option<Box<Checked>>);

/// A request to a guard that can refuse calls.
struct Checked {
    guard: Guard,
    call: Call,
    /// Notices the changes since before the first check.
    changed: Changed,
    identity: Identity,
}

impl Guard {
    /// Checks a client's request like a call of the gRPC method with this path.
    pub async fn admit(&self, path: &str, request: &Parts) -> Result<Pass, Status> {
        if !self.is_active() {
            return Ok(Pass(None));
        }
        let caller = Caller::of(&request.extensions);
        assert!(
            caller.is_some(),
            "a call without a connection would count as that of a member"
        );
        let changed = self.watch();
        let mut call = Call::direct(path, request, caller.cloned());
        // Boxed, so that requests without a guard do not carry its size.
        let identity = Box::pin(self.authorize(&mut call, &request.headers)).await?;
        Ok(Pass(Some(Box::new(Checked {
            guard: self.clone(),
            call,
            changed,
            identity,
        }))))
    }
}

impl Pass {
    /// The client; `None` while every client may do everything.
    pub fn identity(&self) -> Option<&Identity> {
        self.0.as_ref().map(|checked| &checked.identity)
    }

    /// Stands for the client of the request in the queues for memory.
    pub fn client(&self, request: &Parts) -> Client {
        let from = Caller::of(&request.extensions).and_then(Caller::address);
        self.identity().unwrap_or(&Identity::Anonymous).as_client(from)
    }

    /// Present if the client has its permission only for some prefixes.
    pub fn limits(&self) -> Option<&Arc<Limits>> {
        self.0.as_ref()?.call.limits.as_ref()
    }

    /// The client of a request that stands for a call of `OperationLog`.
    pub fn reader(&self) -> Reader {
        let reader = self.0.as_ref().map(|checked| checked.call.reader.clone());
        reader.map_or_else(Reader::default, |it| {
            it.expect("the request was admitted as a read")
        })
    }

    /// Waits for an answer. If that does not come soon after the permission was removed, the outcome is unknown. A pull of a
    /// consumer is refused at once instead, because it would answer with operations.
    pub async fn while_valid<T>(&self, answer: impl Future<Output = T>) -> Result<T, Status> {
        let cancelled = async {
            match &self.0 {
                Some(it) => Box::pin(cancellation(&it.guard, &it.call, it.changed.clone())).await,
                None => pending().await,
            }
        };
        tokio::select! {
            biased;
            answer = answer => Ok(answer),
            status = cancelled => Err(status),
        }
    }

    /// Waits until the rules do not allow the request any more, or its credentials have expired.
    pub async fn revoked(&self) -> Status {
        match &self.0 {
            Some(it) => revocation(&it.guard, &it.call, it.changed.clone()).await,
            None => pending().await,
        }
    }

    /// Gives the client of a revoked stream some time to read its end, and then closes its connection.
    pub async fn close_connection_soon(&self) {
        tokio::time::sleep(END_MAX).await;
        if let Some(checked) = &self.0 {
            checked.call.close();
        }
    }
}
