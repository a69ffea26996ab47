//! Authorizes the filters of `OperationLog` calls. A limited client's request for anything outside its prefixes is rejected. Nothing is
//! left out silently, because `searched_through` would then cover operations that the client has not seen.

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};

use raftlog_expiry::EXPIRE_SUBJECT;
use raftlog_net::budget::ClientFairnessKey;
use raftlog_net::streams::loads::PartialReadManyOutcomes;
use raftlog_proto::FILTERS_MAX;
use raftlog_proto::v1::{ListSubjectsRequest, ReadRequest};
use tonic::{Code, Status};

use crate::identity::CallerIdentity;
use crate::limits::PrefixAccessLimits;
use crate::prefixes::without_expiry;
use crate::rules::Permission;

/// How much a replicator may reveal in its response to an authorized call.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum AuthorizedReadScope {
    /// The client may read everything.
    Full,
    /// The filter is within the client's prefixes. The response has no hashes, which would let the client test guesses about other subjects.
    Limited,
    /// As [`AuthorizedReadScope::Limited`], but the call reads one operation by its index. The request has the client's prefixes, and is rejected if the
    /// operation has none of them.
    LimitedToOne,
}

/// Authorizes the reads of one `OperationLog` call. The default allows everything, for a port without access control.
#[derive(Debug, Clone, Default)]
pub struct ReadAuthorizer(Option<Arc<ReadAuthorizerInner>>);

#[derive(Debug)]
struct ReadAuthorizerInner {
    client: ClientFairnessKey,
    limits: Option<Arc<PrefixAccessLimits>>,
    /// The subjects and prefixes of the call, which is checked again when the rules change.
    filter: OnceLock<Vec<String>>,
}

impl ReadAuthorizer {
    pub(crate) fn new(client: ClientFairnessKey, limits: Option<Arc<PrefixAccessLimits>>) -> Self {
        Self(Some(Arc::new(ReadAuthorizerInner {
            client,
            limits,
            filter: OnceLock::new(),
        })))
    }

    /// The authorizer of a request that has passed the guard.
    pub fn of(extensions: &http::Extensions) -> Self {
        extensions.get().cloned().unwrap_or_default()
    }

    /// The key by which memory budgets queue this client fairly. `from` is the address of its connection.
    pub fn fairness_key(&self, from: Option<SocketAddr>) -> ClientFairnessKey {
        let reading = self.0.as_ref();
        reading.map_or_else(
            || CallerIdentity::Anonymous.fairness_key(from),
            |reading| reading.client,
        )
    }

    fn limits(&self) -> Option<&PrefixAccessLimits> {
        self.0.as_ref()?.limits.as_deref()
    }

    /// The subjects and prefixes that the call has asked for, once it has passed its check.
    pub(crate) fn filter(&self) -> Option<&[String]> {
        self.0.as_ref()?.filter.get().map(Vec::as_slice)
    }

    /// How much the client may see in a call that asks for no operations.
    pub fn visibility(&self) -> AuthorizedReadScope {
        self.limits()
            .map_or(AuthorizedReadScope::Full, |_| AuthorizedReadScope::Limited)
    }

    /// Checks a call that asks for these subjects and prefixes, or without any for all.
    pub fn check(&self, subjects: &[String], prefixes: &[String]) -> Result<AuthorizedReadScope, Status> {
        if let Some(reading) = &self.0 {
            let texts = [subjects, prefixes].concat();
            if let Some(limits) = &reading.limits {
                limits.check_filter(&texts).map_err(|it| limits.audited(it))?;
            }
            reading.filter.get_or_init(|| texts);
        }
        Ok(self.visibility())
    }

    /// Replaces the prefix `$` in the filter of a limited client by the reserved subjects other than `$expire`, if the filter has room.
    /// Otherwise, the replicator sends `$expire` without its data.
    pub fn narrow_reserved(&self, subjects: &[String], prefixes: &mut Vec<String>) {
        if self.limits().is_none() {
            return;
        }
        let mut narrowed = Vec::new();
        for prefix in &*prefixes {
            let others = without_expiry(prefix);
            if prefix.is_empty() || others.is_empty() {
                narrowed.push(prefix.clone());
            } else {
                narrowed.extend(others);
            }
        }
        if subjects.len() + narrowed.len() <= FILTERS_MAX {
            *prefixes = narrowed;
        }
    }

    /// Like [`Self::check`]. Only the replicator knows the subject of an index, so a limited client's request for one gets its prefixes.
    pub fn check_read(&self, request: &mut ReadRequest) -> Result<AuthorizedReadScope, Status> {
        self.narrow_reserved(&request.subjects, &mut request.subject_prefixes);
        let has_filter =
            !(request.subjects.is_empty() && request.subject_prefixes.is_empty() && request.tags.is_empty());
        let is_for_one = !has_filter && request.to_index == request.from_index.max(1);
        let Some(limits) = self.limits().filter(|_| is_for_one) else {
            return self.check(&request.subjects, &request.subject_prefixes);
        };
        request.subject_prefixes = limits.granted.prefixes(&[Permission::Read]);
        request.subject_prefixes.retain(|prefix| prefix != EXPIRE_SUBJECT);
        self.narrow_reserved(&[], &mut request.subject_prefixes);
        self.check(&[], &request.subject_prefixes)?;
        Ok(AuthorizedReadScope::LimitedToOne)
    }

    /// Checks each read of a call of `ReadMany`, and returns the loads that the client may make. The call gets at most one audit line.
    pub fn check_many(
        &self,
        reads: Vec<ReadRequest>,
    ) -> Result<(PartialReadManyOutcomes, Vec<ReadRequest>), Status> {
        let mut is_audited = false;
        PartialReadManyOutcomes::select_loads(reads, |load| {
            let Some(limits) = self.limits() else {
                return Ok(());
            };
            let texts = [&load.subjects[..], &load.subject_prefixes].concat();
            limits.check_filter(&texts).map_err(|rejection| {
                if is_audited {
                    return rejection;
                }
                is_audited = true;
                limits.audited(rejection)
            })
        })
    }

    /// Like [`Self::check`], for the list of subjects.
    pub fn check_list(&self, request: &ListSubjectsRequest) -> Result<AuthorizedReadScope, Status> {
        self.check(&[], std::slice::from_ref(&request.prefix))
    }

    /// Rewrites the message of a replicator's rejection under [`AuthorizedReadScope::LimitedToOne`]. It is the same for all operations.
    pub fn explain(&self, visibility: AuthorizedReadScope, failure: Status) -> Status {
        match self.limits() {
            Some(limits)
                if visibility == AuthorizedReadScope::LimitedToOne
                    && failure.code() == Code::PermissionDenied =>
            {
                limits
                    .audited(limits.needs_all(Permission::Read, "an operation outside the client's prefixes"))
            }
            _ => failure,
        }
    }
}
