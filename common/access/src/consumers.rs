//! A client's permissions for consumers. The leader's replicator compares them with the owner and the filter of a consumer.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use raftlog_expiry::EXPIRE_SUBJECT;
use raftlog_proto::v1::{ConsumerCaller, PullResponse};
use tonic::Status;

use crate::audit::{AuditLog, ForceFlag};
use crate::guard::AccessGuard;
use crate::identity::CallerIdentity;
use crate::rejections::forbidden;
use crate::rules::{Permission, TO_CONSUME, certificate_names};

impl AccessGuard {
    /// The permissions that the rules in force give a client. Without rules, every client is `admin`.
    pub fn consumer_caller(&self, identity: &CallerIdentity) -> ConsumerCaller {
        let granted = self.granted(identity);
        let permissions = granted.unlimited;
        let namespace = match identity {
            CallerIdentity::ServiceAccount(account) => account.split('/').next(),
            _ => None,
        };
        ConsumerCaller {
            name: identity.as_submitter(),
            admin: permissions.include(Permission::Admin),
            views_all: permissions.include(Permission::Read),
            consumes_all: permissions.include(Permission::Consume) && permissions.include(Permission::Read),
            prefixes: granted.prefixes(&TO_CONSUME),
            namespace: namespace.unwrap_or_default().to_owned(),
            certificate_names: certificate_names(identity),
            names_in_rules: self.names_to_consume(identity),
        }
    }

    /// The rejection of a consumer whose filter has these subjects and prefixes outside the client's. Without any, it has no filter.
    pub fn outside_prefixes<'a>(
        &self,
        identity: &CallerIdentity,
        outside: impl Iterator<Item = &'a str>,
    ) -> Status {
        // A rule names a group of subjects, so each text ends at its last slash.
        let groups = outside.map(|text| text.rfind('/').and_then(|at| text.get(..=at)).unwrap_or(text));
        let groups: BTreeSet<&str> = groups.collect();
        forbidden(&format!(
            "the consumer has subjects that {identity} may not consume and read: declare a filter within the client's prefixes, or have an \
             administrator give up the pending work of other subjects, and narrow or delete a consumer that exists; {}",
            self.granted(identity)
                .advice_with(&TO_CONSUME, groups.into_iter())
        ))
    }

    /// Checks pulled leases against this node's current rules, before they are sent to the client. A limited client gets no hashes,
    /// and no data of `$expire`.
    pub fn check_leases(&self, identity: &CallerIdentity, pulled: &mut PullResponse) -> Result<(), Status> {
        if !self.hides_operations_from(Some(identity)) {
            return Ok(());
        }
        let granted = self.granted(identity);
        for operation in pulled.leases.iter_mut().flat_map(|lease| &mut lease.operations) {
            if !TO_CONSUME
                .iter()
                .all(|it| granted.covers(*it, &operation.subject))
            {
                // The error proposes no rule, because that would reveal the subject.
                return Err(forbidden(&format!(
                    "a lease has a subject that {identity} may not consume and read at this node: give all nodes the same access rules, and \
                     pull again"
                )));
            }
            operation.running_hash = 0;
            operation.attributes_hash = 0;
            if operation.subject == EXPIRE_SUBJECT {
                operation.data.clear();
            }
        }
        Ok(())
    }

    /// Waits until the client's permissions differ from `known`.
    pub async fn consumer_caller_changed(&self, identity: &CallerIdentity, known: &ConsumerCaller) {
        if !self.is_active() {
            return std::future::pending().await;
        }
        let mut changed = self.watch();
        while self.consumer_caller(identity) == *known {
            self.changed(&mut changed).await;
        }
    }
}

/// Writes the audit line for a command that has changed a consumer. `target` names the operations that it has changed. Neither that nor
/// the name is escaped, so both have to be safe for a terminal.
pub fn audit_consumer(
    method: &str,
    name: &str,
    target: Option<&str>,
    force: ForceFlag,
    identity: &CallerIdentity,
    from: Option<SocketAddr>,
) {
    let method = format!("{method} of {name}");
    AuditLog::command(&method, target, force, from, identity);
}
