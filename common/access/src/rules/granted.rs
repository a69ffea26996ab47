//! The permissions of one client, with those that it has only for some prefixes.

use std::sync::Arc;

use raftlog_proto::schedule::owning_prefix;

use super::{AccessPrincipal, Permission, PermissionSet, YamlScalar};
use crate::identity::CallerIdentity;
use crate::prefixes::{SubjectPrefixSet, proposed};

/// The permissions that a rule can limit.
pub(super) const LIMITABLE: [Permission; 3] = [Permission::Submit, Permission::Read, Permission::Consume];

/// The prefixes that all rules give one name, in the order of [`LIMITABLE`].
pub(super) type PrefixesByPermission = [SubjectPrefixSet; 3];

/// The union of the permissions that all rules grant a client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct GrantedPermissions {
    /// The name for a rule that a rejection proposes.
    pub(super) who: Option<AccessPrincipal>,
    /// See [`AccessRules::admitted_namespace`](super::AccessRules).
    pub(super) admitted_namespace: Option<Arc<str>>,
    pub(crate) unlimited: PermissionSet,
    /// The prefixes to which permissions are limited, with an item for each name of the client that has a rule with prefixes.
    pub(super) limited: Vec<Arc<PrefixesByPermission>>,
}

impl GrantedPermissions {
    /// The permissions that a client has without access rules.
    pub(crate) const ALL: Self = Self {
        who: None,
        admitted_namespace: None,
        unlimited: PermissionSet::ALL,
        limited: Vec::new(),
    };

    fn sets(&self, permission: Permission) -> impl Iterator<Item = &SubjectPrefixSet> {
        let at = LIMITABLE.iter().position(|it| *it == permission);
        self.limited.iter().filter_map(move |sets| sets.get(at?))
    }

    /// Whether the client has the permission for this subject, and so for every subject with this prefix. A schedule counts as the subject
    /// to which it appends. A prefix such as `$` is no exception, because it selects no schedules for a limited client.
    pub(crate) fn covers(&self, permission: Permission, text: &str) -> bool {
        let text = owning_prefix(text);
        self.unlimited.include(permission) || self.sets(permission).any(|set| set.cover(text))
    }

    /// The prefixes of the client's rules for which it has all these permissions.
    fn common(&self, permissions: &[Permission]) -> impl Iterator<Item = &String> {
        let sets = permissions.iter().flat_map(|permission| self.sets(*permission));
        let has_all = |prefix: &&String| permissions.iter().all(|it| self.covers(*it, prefix));
        sets.flat_map(SubjectPrefixSet::iter).filter(has_all)
    }

    /// The subjects for which the client has all these permissions, unless it has them for all subjects.
    pub(crate) fn prefixes(&self, permissions: &[Permission]) -> Vec<String> {
        self.common(permissions)
            .cloned()
            .collect::<SubjectPrefixSet>()
            .into_vec()
    }

    /// Whether a rule with prefixes has a part in giving the client all these permissions for some subject.
    pub(crate) fn has_prefixes(&self, permissions: &[Permission]) -> bool {
        self.common(permissions).next().is_some()
    }

    /// Proposes the rule that gives the client these permissions for a subject or prefix, or for all subjects if that is empty.
    pub(crate) fn advice(&self, permissions: &[Permission], text: &str) -> String {
        let is_shared = |beginning: &str| {
            let mut sets = self.limited.iter().flat_map(|sets| sets.iter());
            sets.any(|set| set.extend_beyond(beginning) && !set.cover(beginning))
        };
        let prefix = Some(proposed(owning_prefix(text), is_shared)).filter(|prefix| !prefix.is_empty());
        self.advice_with(permissions, prefix.into_iter())
    }

    /// Proposes the rule that gives the client these permissions for exactly these prefixes, or for all subjects if there are none.
    pub(crate) fn advice_with<'a>(
        &self,
        permissions: &[Permission],
        prefixes: impl Iterator<Item = &'a str>,
    ) -> String {
        let list: Vec<String> = prefixes.map(|prefix| YamlScalar(prefix).to_string()).collect();
        let prefixes = if list.is_empty() {
            String::new()
        } else {
            format!(", prefixes: [{}]", list.join(", "))
        };
        let who = self
            .who
            .as_ref()
            .map_or_else(|| "...".to_owned(), ToString::to_string);
        let may: Vec<String> = permissions.iter().map(ToString::to_string).collect();
        let may = may.join(", ");
        let keep_default = self.admitted_namespace.as_ref().map_or_default(|namespace| {
            format!(
                "; have a rule for {namespace}/* in spec.access.rules too, or that namespace loses its access"
            )
        });
        format!("the access rule {{who: {who}, may: [{may}]{prefixes}}} would allow it{keep_default}")
    }

    /// The rejection message for a request that no rule with prefixes can allow.
    pub(crate) fn needs_all(&self, identity: &CallerIdentity, needed: Permission, what: &str) -> String {
        let has = if self.has_prefixes(&[needed]) {
            "has it only for some prefixes"
        } else {
            "does not have it"
        };
        format!(
            "{what} needs the permission {needed} for all subjects, and {identity} {has}: {}",
            self.advice(&[needed], "")
        )
    }
}
