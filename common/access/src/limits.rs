//! A limited client's permissions for a subject, and the rejections that show the rule which it lacks.

use std::net::SocketAddr;
use std::sync::Arc;

use raftlog_expiry::EXPIRE_SUBJECT;
use raftlog_proto::schedule::SCHEDULE_PREFIX;
use raftlog_proto::v1;
use tonic::Status;

use crate::audit::AuditLog;
use crate::identity::CallerIdentity;
use crate::rejections::forbidden;
use crate::rules::{GrantedPermissions, Permission};

/// A client that has the permission for its call only for some prefixes, or that appends and may not read everything. The guard puts it into
/// the extensions of the request, in an [`Arc`]. Requests of other clients have none.
pub struct PrefixAccessLimits {
    pub(crate) audit: Arc<AuditLog>,
    pub(crate) identity: CallerIdentity,
    pub(crate) granted: GrantedPermissions,
    pub(crate) method: String,
    pub(crate) from: Option<SocketAddr>,
}

impl std::fmt::Debug for PrefixAccessLimits {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.granted.fmt(formatter)
    }
}

impl PrefixAccessLimits {
    /// The limits in the extensions of a request.
    pub fn of(extensions: &http::Extensions) -> Option<Arc<Self>> {
        extensions.get().cloned()
    }

    /// Checks a request to append. Returns the rejection of each submission that the client may not make, with its position. It is an error
    /// if the client may make none.
    pub fn check_append(&self, request: &v1::AppendRequest) -> Result<Vec<(usize, Status)>, Status> {
        if request.wait_for() != v1::WaitFor::Committed && !self.is_unlimited(Permission::Submit) {
            // A result depends on the operations of all clients.
            return Err(self.audited(self.needs_all(Permission::Submit, "waiting for execution")));
        }
        let submissions = request.submissions.iter().enumerate();
        let rejected = submissions.filter_map(|(at, it)| Some((at, self.check_submission(it).err()?)));
        let rejected: Vec<_> = rejected.collect();
        if let Some((_, first)) = rejected.first() {
            // A request gets one audit line, however many of its submissions are rejected.
            let first = self.audited(first.clone());
            if rejected.len() == request.submissions.len() {
                return Err(first);
            }
        }
        Ok(rejected)
    }

    fn check_submission(&self, submission: &v1::AppendSubmission) -> Result<(), Status> {
        for v1::NewOperation { subject, .. } in &submission.operations {
            if subject.is_empty() && !self.is_unlimited(Permission::Submit) {
                return Err(self.needs_all(Permission::Submit, "an operation without a subject"));
            }
            self.check(Permission::Submit, "an operation", subject)?;
        }
        // The outcome of a condition tells whether its subject was used, and when.
        submission
            .conditions
            .iter()
            .try_for_each(|it| self.check_condition(it))
    }

    /// A condition with tags or prefixes is a search, so the client has to be allowed to read what it selects.
    fn check_condition(&self, condition: &v1::Condition) -> Result<(), Status> {
        if self.is_unlimited(Permission::Read) {
            return Ok(());
        }
        let v1::Condition {
            subjects, prefixes, ..
        } = condition;
        let is_search = !(prefixes.is_empty() && condition.tags.is_empty());
        let names_nothing = subjects.is_empty() && prefixes.is_empty();
        if condition.all || (is_search && names_nothing) {
            return Err(self.needs_all(Permission::Read, "a condition without a subject or prefix"));
        }
        // Such a prefix would select the schedules of all clients.
        if prefixes.iter().any(|prefix| SCHEDULE_PREFIX.starts_with(prefix)) {
            return Err(self.needs_all(Permission::Read, "a condition on all schedules"));
        }
        let single = Some(&condition.subject).filter(|subject| names_nothing || !subject.is_empty());
        for text in single.into_iter().chain(subjects).chain(prefixes) {
            if is_search || !self.granted.covers(Permission::Submit, text) {
                self.check(Permission::Read, "a condition", text)?;
            }
        }
        Ok(())
    }

    /// Checks the subjects and prefixes of a read. Without any, it asks for all operations.
    pub(crate) fn check_filter(&self, texts: &[String]) -> Result<(), Status> {
        if texts.iter().all(String::is_empty) {
            return Err(self.needs_all(Permission::Read, "reading without a subject or prefix"));
        }
        if texts.iter().any(|text| text == EXPIRE_SUBJECT) {
            return Err(self.needs_all(Permission::Read, "the subject $expire"));
        }
        let check = |text: &String| self.check(Permission::Read, "a subject or prefix", text);
        texts.iter().try_for_each(check)
    }

    /// Whether the client may read this subject. A schedule counts as its owning subject.
    pub fn may_read(&self, subject: &str) -> bool {
        self.granted.covers(Permission::Read, subject)
    }

    fn is_unlimited(&self, permission: Permission) -> bool {
        self.granted.unlimited.include(permission)
    }

    fn check(&self, needed: Permission, what: &str, text: &str) -> Result<(), Status> {
        if self.granted.covers(needed, text) {
            return Ok(());
        }
        let Self { identity, .. } = self;
        let advice = self.granted.advice(&[needed], text);
        Err(forbidden(&format!(
            "{what} is outside the prefixes that {identity} may {needed}: {advice}"
        )))
    }

    /// The rejection of something that no rule with prefixes allows.
    pub(crate) fn needs_all(&self, needed: Permission, what: &str) -> Status {
        forbidden(&self.granted.needs_all(&self.identity, needed, what))
    }

    /// The rejection of the whole call, with its audit line.
    pub fn reject(&self, needed: Permission) -> Status {
        self.audited(self.needs_all(needed, &self.method))
    }

    pub(crate) fn audited(&self, rejection: Status) -> Status {
        self.audit
            .rejected_client(&self.method, &self.identity, self.from, &rejection);
        rejection
    }
}
