//! The check of what a call of `OperationLog` asks for. A limited client is refused what is outside its prefixes. Nothing is left out
//! silently, because `searched_through` would then vouch for operations that the client has not seen.

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};

use raftlog_net::budget::Client;
use raftlog_proto::v1::{ListSubjectsRequest, ReadRequest};
use tonic::{Code, Status};

use crate::identity::Identity;
use crate::limits::Limits;
use crate::rules::Permission;

/// How a replicator has to answer a call that has passed its check.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Sight {
    /// The client may read everything.
    Full,
    /// The filter is within the client's prefixes. The answer has no hashes, which would let the client test guesses about other subjects.
    Limited,
    /// As [`Sight::Limited`], but the call reads one operation by its index. The request has the client's prefixes, and is refused if the
    /// operation has none of them.
    LimitedToOne,
}

/// The client of a call of `OperationLog`. The default is that of a port on which every client may do everything.
#[derive(Debug, Clone, Default)]
pub struct Reader(Option<Arc<Reading>>);

#[derive(Debug)]
struct Reading {
    client: Client,
    limits: Option<Arc<Limits>>,
    /// The subjects and prefixes of the call, which is checked again when the rules change.
    filter: OnceLock<Vec<String>>,
}

impl Reader {
    pub(crate) fn new(client: Client, limits: Option<Arc<Limits>>) -> Self {
        Self(Some(Arc::new(Reading {
            client,
            limits,
            filter: OnceLock::new(),
        })))
    }

    /// The client of a request that has passed the guard.
    pub fn of(extensions: &http::Extensions) -> Self {
        extensions.get().cloned().unwrap_or_default()
    }

    /// Stands for this client, which has connected `from` there, in the queues for memory.
    pub fn client(&self, from: Option<SocketAddr>) -> Client {
        let reading = self.0.as_ref();
        reading.map_or_else(|| Identity::Anonymous.as_client(from), |reading| reading.client)
    }

    fn limits(&self) -> Option<&Limits> {
        self.0.as_ref()?.limits.as_deref()
    }

    /// The subjects and prefixes that the call has asked for, once it has passed its check.
    pub(crate) fn filter(&self) -> Option<&[String]> {
        self.0.as_ref()?.filter.get().map(Vec::as_slice)
    }

    /// How much the client may see in a call that asks for no operations.
    pub fn sight(&self) -> Sight {
        self.limits().map_or(Sight::Full, |_| Sight::Limited)
    }

    /// Checks a call that asks for these subjects and prefixes, or without any for all.
    pub fn check(&self, subjects: &[String], prefixes: &[String]) -> Result<Sight, Status> {
        if let Some(reading) = &self.0 {
            let texts = [subjects, prefixes].concat();
            if let Some(limits) = &reading.limits {
                limits.check_filter(&texts).map_err(|it| limits.audited(it))?;
            }
            reading.filter.get_or_init(|| texts);
        }
        Ok(self.sight())
    }

    /// Like [`Self::check`]. Only the replicator knows the subject of an index, so a limited client's request for one gets its prefixes.
    pub fn check_read(&self, request: &mut ReadRequest) -> Result<Sight, Status> {
        let has_filter = !(request.subjects.is_empty() && request.subject_prefixes.is_empty());
        let is_for_one = !has_filter && request.to_index == request.from_index.max(1);
        let Some(limits) = self.limits().filter(|_| is_for_one) else {
            return self.check(&request.subjects, &request.subject_prefixes);
        };
        request.subject_prefixes = limits.granted.prefixes(&[Permission::Read]);
        self.check(&[], &request.subject_prefixes)?;
        Ok(Sight::LimitedToOne)
    }

    /// Like [`Self::check`], for the list of subjects.
    pub fn check_list(&self, request: &ListSubjectsRequest) -> Result<Sight, Status> {
        self.check(&[], std::slice::from_ref(&request.prefix))
    }

    /// Words a replicator's refusal of [`Sight::LimitedToOne`]. It is the same for all operations.
    pub fn explain(&self, sight: Sight, failure: Status) -> Status {
        match self.limits() {
            Some(limits) if sight == Sight::LimitedToOne && failure.code() == Code::PermissionDenied => {
                limits
                    .audited(limits.needs_all(Permission::Read, "an operation outside the client's prefixes"))
            }
            _ => failure,
        }
    }
}
