//! Authorizes requests that are not gRPC, but map to a gRPC method.

use std::future::pending;
use std::sync::Arc;

use http::request::Parts;
use raftlog_net::budget::ClientFairnessKey;
use raftlog_net::listener::CallerConnection;
use tonic::Status;

use crate::call::CallAuthContext;
use crate::guard::{AccessChangeWatcher, AccessGuard};
use crate::identity::CallerIdentity;
use crate::layer::{REVOCATION_GRACE, cancellation, revocation};
use crate::limits::PrefixAccessLimits;
use crate::reader::ReadAuthorizer;

/// The permission of a request, for as long as the rules allow it. It is empty if the guard can reject no call, now or later.
pub struct AccessPermit(Option<Box<AuthorizedRequest>>);

/// A request that an active guard has authorized.
struct AuthorizedRequest {
    guard: AccessGuard,
    call: CallAuthContext,
    /// Notices the changes since before the first check.
    changed: AccessChangeWatcher,
    identity: CallerIdentity,
}

impl AccessGuard {
    /// Checks a client's request like a call of the gRPC method with this path.
    pub async fn admit(&self, path: &str, request: &Parts) -> Result<AccessPermit, Status> {
        if !self.is_active() {
            return Ok(AccessPermit(None));
        }
        let caller = CallerConnection::of(&request.extensions);
        assert!(
            caller.is_some(),
            "a call without a connection would count as that of a member"
        );
        let changed = self.watch();
        let mut call = CallAuthContext::direct(path, request, caller.cloned());
        // Boxed, so that requests without a guard do not carry its size.
        let identity = Box::pin(self.authorize(&mut call, &request.headers)).await?;
        Ok(AccessPermit(Some(Box::new(AuthorizedRequest {
            guard: self.clone(),
            call,
            changed,
            identity,
        }))))
    }
}

impl AccessPermit {
    /// The client; `None` while every client may do everything.
    pub fn identity(&self) -> Option<&CallerIdentity> {
        self.0.as_ref().map(|checked| &checked.identity)
    }

    /// The key by which memory budgets queue this request's client fairly.
    pub fn fairness_key(&self, request: &Parts) -> ClientFairnessKey {
        let from = CallerConnection::of(&request.extensions).and_then(CallerConnection::address);
        self.identity()
            .unwrap_or(&CallerIdentity::Anonymous)
            .fairness_key(from)
    }

    /// Present if the client has its permission only for some prefixes.
    pub fn limits(&self) -> Option<&Arc<PrefixAccessLimits>> {
        self.0.as_ref()?.call.limits.as_ref()
    }

    /// The read authorizer for a request that maps to a call of `OperationLog`.
    pub fn reader(&self) -> ReadAuthorizer {
        let reader = self.0.as_ref().map(|checked| checked.call.reader.clone());
        reader.map_or_else(ReadAuthorizer::default, |it| {
            it.expect("the request was admitted as a read")
        })
    }

    /// Waits for a response. If that does not come soon after the permission was revoked, the outcome is unknown. A pull of a consumer is
    /// rejected at once instead, because it would return operations.
    pub async fn while_valid<T>(&self, response: impl Future<Output = T>) -> Result<T, Status> {
        let cancelled = async {
            match &self.0 {
                Some(it) => Box::pin(cancellation(&it.guard, &it.call, it.changed.clone())).await,
                None => pending().await,
            }
        };
        tokio::select! {
            biased;
            response = response => Ok(response),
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
        tokio::time::sleep(REVOCATION_GRACE).await;
        if let Some(checked) = &self.0 {
            checked.call.close();
        }
    }
}
