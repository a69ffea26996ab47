//! The guard for requests that are not gRPC, but stand for one of its methods.

use std::future::pending;

use http::HeaderMap;
use raftlog_net::listener::Caller;
use tonic::Status;

use crate::call::Call;
use crate::guard::{Changed, Guard};
use crate::identity::Identity;
use crate::layer::{END_MAX, cancellation, revocation};

/// The permission of a request, for as long as the rules allow it.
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
    pub async fn admit(
        &self,
        path: &str,
        headers: &HeaderMap,
        caller: Option<&Caller>,
    ) -> Result<Pass, Status> {
        if !self.is_active() {
            return Ok(Pass(None));
        }
        assert!(
            caller.is_some(),
            "a call without a connection would count as that of a member"
        );
        let (changed, mut call) = (self.watch(), Call::direct(path, headers, caller.cloned()));
        // Boxed, so that requests without a guard do not carry its size.
        let identity = Box::pin(self.authorize(&mut call, headers)).await?;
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

    /// Waits for an answer. If that does not come soon after the permission was removed, the outcome is unknown.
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

    /// Waits until the rules do not allow the request any more.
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
