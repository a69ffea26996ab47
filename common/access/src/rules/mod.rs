//! The access file: which identities have which permissions.

mod granted;
mod principal;
#[cfg(test)]
mod tests;

use std::collections::{HashMap, HashSet};
use std::fmt;
use std::sync::Arc;

use raftlog_tls::TlsMode;
use serde::Deserialize;

use crate::identity::CallerIdentity;
use crate::table::LimitedClientAccess;
pub(crate) use granted::GrantedPermissions;
use granted::{LIMITABLE, PrefixesByPermission};
use principal::{AccessPrincipal, PrincipalFields};

/// Maximum number of rules in a file.
const RULES_MAX: usize = 1_000;
/// The permissions that a worker of a consumer needs: a lease has operations.
pub(crate) const TO_CONSUME: [Permission; 2] = [Permission::Consume, Permission::Read];

/// A permission. `admin` includes the others, except `erase`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Permission {
    /// Append operations.
    Submit = 1,
    /// Read operations, and query executors.
    Read = 2,
    /// Take and download snapshots.
    Backup = 4,
    /// Everything but erasure, including changes of the cluster.
    Admin = 8,
    /// Create consumers, and use and manage one's own. It counts only together with [`Self::Read`].
    Consume = 16,
    /// Erase operations. No other permission includes it, so an upgrade gives it to nobody.
    Erase = 32,
}

impl fmt::Display for Permission {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Submit => "submit",
            Self::Read => "read",
            Self::Backup => "backup",
            Self::Admin => "admin",
            Self::Consume => "consume",
            Self::Erase => "erase",
        })
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct PermissionSet(u8);

impl PermissionSet {
    pub(crate) const ALL: Self = Self(Permission::Admin as u8 | Permission::Erase as u8);

    fn of(permissions: &[Permission]) -> Self {
        Self(
            permissions
                .iter()
                .fold(0, |all, &permission| all | permission as u8),
        )
    }

    pub(crate) fn include(self, permission: Permission) -> bool {
        let has = |permission: Permission| self.0 & permission as u8 != 0;
        has(permission) || permission != Permission::Erase && has(Permission::Admin)
    }
}

/// The content of the file.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct AccessFile {
    /// Replaces the mode of `--tls-peers`.
    #[serde(default)]
    pub(crate) peers: Option<TlsMode>,
    /// Replaces the mode of `--tls-clients`.
    #[serde(default)]
    pub(crate) clients: Option<TlsMode>,
    #[serde(default, deserialize_with = "present")]
    anonymous: Option<Vec<Permission>>,
    #[serde(default, deserialize_with = "present")]
    rules: Option<Vec<AccessFileRule>>,
    /// Clients that have no permission, whatever rules match them.
    #[serde(default)]
    revoked: Option<Vec<PrincipalFields>>,
    /// Accept tokens of Kubernetes service accounts.
    #[serde(default)]
    pub(crate) tokens: Option<TokenSettings>,
}

/// A list whose last item was removed is null in YAML. It grants nothing, unlike a field that is absent.
fn present<'de, D: serde::Deserializer<'de>, T: Deserialize<'de>>(
    field: D,
) -> Result<Option<Vec<T>>, D::Error> {
    Ok(Some(Option::deserialize(field)?.unwrap_or_default()))
}

/// Which tokens are accepted.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct TokenSettings {
    /// `raftlog.io/NAMESPACE/NAME`: the audience that a token has to name, so that a token for another cluster is rejected.
    pub(crate) audience: String,
}

impl TokenSettings {
    /// The ServiceAccount that the operator gives the web UI of the cluster.
    fn console_account(&self) -> Option<String> {
        let (namespace, name) = self.cluster()?;
        Some(format!("{namespace}/{name}-console"))
    }

    /// The namespace and the name of the RaftCluster.
    fn cluster(&self) -> Option<(&str, &str)> {
        self.audience.strip_prefix("raftlog.io/")?.split_once('/')
    }
}

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields, expecting = "struct Rule")]
struct AccessFileRule {
    who: PrincipalFields,
    may: Vec<Permission>,
    #[serde(default)]
    keys: Option<Vec<String>>,
    #[serde(default, deserialize_with = "present")]
    prefixes: Option<Vec<String>>,
}

/// Displays a string as a YAML scalar: in quotes, unless it is plain.
struct YamlScalar<'a>(&'a str);

impl fmt::Display for YamlScalar<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"/-_.".contains(&byte);
        if !self.0.is_empty() && self.0.bytes().all(is_plain) {
            formatter.write_str(self.0)
        } else {
            write!(formatter, "{:?}", self.0)
        }
    }
}

/// The permissions of all identities.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AccessRules {
    anonymous: PermissionSet,
    /// The permissions that rules without prefixes grant.
    principals: HashMap<AccessPrincipal, PermissionSet>,
    /// The permissions that rules with prefixes grant, with those prefixes.
    limited: HashMap<AccessPrincipal, Arc<PrefixesByPermission>>,
    revoked: HashSet<AccessPrincipal>,
    /// Every client with a certificate may do everything: see [`AccessRules::for_certificates`].
    are_for_certificates: bool,
    /// See [`TokenSettings::console_account`].
    console: Option<String>,
    /// The namespace of the RaftCluster, if a rule admits all of it. That may be the default rule, which is in no spec.
    admitted_namespace: Option<Arc<str>>,
}

/// A call that the rules do not allow.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum AccessRejection {
    /// The client has to show an identity, because anonymous clients lack this permission.
    Unauthenticated(Permission),
    /// The client has no such permission. The text says which rule would allow the call.
    Forbidden(String),
}

/// A mistake in an access file. Rules are numbered from 1.
#[derive(Debug, thiserror::Error)]
pub enum AccessFileError {
    /// The file cannot be parsed, and may be a secret that was given by mistake.
    #[error("it contains a key or token: give the file with the rules")]
    Secret,
    /// The file cannot be parsed: the first line of the parser's error.
    #[error("{0}")]
    Syntax(String),
    /// The file is empty, perhaps because it is being written.
    #[error("it is empty: write its rules, or {{}} for a file without any")]
    Empty,
    /// The file has this many rules, which exceeds the limit.
    #[error("it has {0} rules; the maximum is {RULES_MAX}")]
    TooMany(usize),
    /// A rule is limited in a way that only a later version knows.
    #[error(
        "rule {0} has keys, which this version does not support, and without them it would permit more: remove the rule"
    )]
    Keys(usize),
    /// A rule has an empty list of prefixes, or an empty prefix.
    #[error(
        "rule {0} has no prefixes in its list, or an empty one: give prefixes such as acme/, or remove the rule"
    )]
    EmptyPrefix(usize),
    /// A rule has prefixes, and a permission that is not about subjects.
    #[error(
        "rule {0} has prefixes, which cannot limit the permission {1}: move that to a rule without prefixes"
    )]
    NotLimitable(usize, Permission),
    /// A rule has no name, or several.
    #[error(
        "rule {0}: who has to contain exactly one of serviceAccount, commonName, dnsName, uri and organization"
    )]
    Who(usize),
    /// A rule has this invalid name of a ServiceAccount.
    #[error("rule {0}: serviceAccount {1:?} is not NAMESPACE/NAME or NAMESPACE/*")]
    ServiceAccount(usize, String),
    /// An item of `revoked` has no name, several, or that of a group.
    #[error(
        "item {0} of revoked has to name one client, by exactly one of commonName, dnsName, uri and serviceAccount: NAMESPACE/NAME"
    )]
    Revoked(usize),
    /// The file revokes clients, but has no rules.
    #[error("it has revoked, but no rules: add rules for the clients that stay")]
    RevokedWithoutRules,
}

impl AccessFile {
    /// Parses the file. The error says what to correct.
    pub(crate) fn parse(text: &str) -> Result<Self, AccessFileError> {
        let file: Option<Self> = serde_saphyr::from_str(text).map_err(|error| {
            // The parser quotes what it does not understand.
            if raftlog_tls::secrets::contains_secret(text) {
                return AccessFileError::Secret;
            }
            AccessFileError::Syntax(error.to_string().lines().next().unwrap_or_default().to_owned())
        })?;
        // The file may just be being written.
        file.ok_or(AccessFileError::Empty)
    }

    /// The rules; `None` if the file has none, so that every client may do everything.
    pub(crate) fn rules(&self) -> Result<Option<AccessRules>, AccessFileError> {
        let revoked = self.revoked_clients()?;
        if self.anonymous.is_none() && self.rules.is_none() {
            return revoked
                .is_empty()
                .then_some(None)
                .ok_or(AccessFileError::RevokedWithoutRules);
        }
        let given = self.rules.as_deref().unwrap_or_default();
        if given.len() > RULES_MAX {
            return Err(AccessFileError::TooMany(given.len()));
        }
        let mut principals: HashMap<AccessPrincipal, PermissionSet> = HashMap::new();
        let mut limited: HashMap<AccessPrincipal, [Vec<String>; 3]> = HashMap::new();
        for (number, rule) in (1..).zip(given) {
            if rule.keys.is_some() {
                return Err(AccessFileError::Keys(number));
            }
            let principal = AccessPrincipal::of(rule.who.clone()).ok_or(AccessFileError::Who(number))?;
            if let Some(name) = &rule.who.service_account
                && !is_service_account(name)
            {
                return Err(AccessFileError::ServiceAccount(number, name.clone()));
            }
            let Some(prefixes) = &rule.prefixes else {
                principals.entry(principal).or_default().0 |= PermissionSet::of(&rule.may).0;
                continue;
            };
            if prefixes.is_empty() || prefixes.iter().any(String::is_empty) {
                return Err(AccessFileError::EmptyPrefix(number));
            }
            if let Some(permission) = rule.may.iter().find(|it| !LIMITABLE.contains(it)) {
                return Err(AccessFileError::NotLimitable(number, *permission));
            }
            for (permission, list) in LIMITABLE.iter().zip(limited.entry(principal).or_default()) {
                if rule.may.contains(permission) {
                    list.extend_from_slice(prefixes);
                }
            }
        }
        let limited = limited
            .into_iter()
            .map(|(name, lists)| (name, Arc::new(lists.map(FromIterator::from_iter))));
        let cluster = self.tokens.as_ref().and_then(TokenSettings::cluster);
        let own_namespace = cluster.map(|(namespace, _)| namespace);
        let has_rule = |it: &&str| principals.contains_key(&AccessPrincipal::Namespace((*it).to_owned()));
        let admitted_namespace = own_namespace.filter(has_rule).map(Arc::from);
        Ok(Some(AccessRules {
            anonymous: PermissionSet::of(self.anonymous.as_deref().unwrap_or_default()),
            principals,
            limited: limited.collect(),
            revoked,
            are_for_certificates: false,
            console: self.tokens.as_ref().and_then(TokenSettings::console_account),
            admitted_namespace,
        }))
    }

    fn revoked_clients(&self) -> Result<HashSet<AccessPrincipal>, AccessFileError> {
        let client = |(number, fields): (usize, &PrincipalFields)| {
            let is_valid = fields.service_account.as_deref().is_none_or(is_service_account);
            let client = AccessPrincipal::of(fields.clone()).filter(|name| is_valid && !name.is_group());
            client.ok_or(AccessFileError::Revoked(number))
        };
        (1..).zip(self.revoked.iter().flatten()).map(client).collect()
    }

    /// Warnings about rules that allow more or less than they seem to. There is at most one line of each kind for a rule.
    pub(crate) fn warnings(&self, rules: &AccessRules) -> Vec<String> {
        let mut warnings = Vec::new();
        for (number, rule) in (1..).zip(self.rules.iter().flatten()) {
            let who = AccessPrincipal::of(rule.who.clone());
            if let Some(AccessPrincipal::ServiceAccount(name) | AccessPrincipal::Namespace(name)) = &who
                && name.contains('*')
            {
                warnings.push(format!(
                    "Access rule {number} matches no ServiceAccount, because * is a wildcard only as NAMESPACE/*: name a namespace or an \
                     account"
                ));
            }
            let Some(prefixes) = &rule.prefixes else { continue };
            if let Some(open) = prefixes.iter().find(|it| it.ends_with(char::is_alphanumeric)) {
                warnings.push(format!(
                    "Access rule {number} has the prefix {}, which also matches {}: end it with a separator, as in {}",
                    YamlScalar(open),
                    YamlScalar(&format!("{open}0")),
                    YamlScalar(&format!("{open}/"))
                ));
            }
            if let Some(wild) = prefixes.iter().find(|it| it.contains('*') || it.ends_with('>')) {
                warnings.push(format!(
                    "Access rule {number} has the prefix {}, but * and > are not wildcards: give only the text before them",
                    YamlScalar(wild)
                ));
            }
            let names = match who {
                Some(AccessPrincipal::ServiceAccount(name)) => {
                    rules.principals_of(&CallerIdentity::ServiceAccount(name))
                }
                other => Vec::from_iter(other),
            };
            let unlimited = rules.of_names(&names);
            if let Some(permission) = rule.may.iter().find(|it| unlimited.include(**it)) {
                warnings.push(format!(
                    "Access rule {number} does not limit the permission {permission}, because anonymous or another rule gives it for all \
                     subjects: remove it there"
                ));
            }
        }
        warnings
    }
}

/// All names of a client's certificate, each in the form of a submitter.
pub(crate) fn certificate_names(identity: &CallerIdentity) -> Vec<String> {
    AccessPrincipal::names(identity)
        .iter()
        .filter_map(AccessPrincipal::as_certificate_name)
        .collect()
}

fn is_service_account(name: &str) -> bool {
    let parts: Vec<&str> = name.split('/').collect();
    parts.len() == 2 && parts.iter().all(|part| !part.is_empty())
}

impl AccessRules {
    /// The rules in the text of an access file, if it has any.
    ///
    /// # Errors
    /// If a server would refuse the file.
    pub fn parse(text: &str) -> Result<Option<Self>, AccessFileError> {
        AccessFile::parse(text)?.rules()
    }

    /// Whether the client is revoked.
    pub fn is_revoked(&self, identity: &CallerIdentity) -> bool {
        self.revoked_name(identity).is_some()
    }

    /// Whether a rule names the client, or one of its groups.
    pub fn have_rule_for(&self, identity: &CallerIdentity) -> bool {
        let has_rule =
            |name: &AccessPrincipal| self.principals.contains_key(name) || self.limited.contains_key(name);
        self.principals_of(identity).iter().any(has_rule)
    }

    /// The rules of a server that has certificates, and was given no rules. Tokens do not count, because every pod can get one.
    pub(crate) fn for_certificates() -> Self {
        Self {
            are_for_certificates: true,
            ..Self::default()
        }
    }

    pub(crate) fn are_for_certificates(&self) -> bool {
        self.are_for_certificates
    }

    /// Whether every client has the permission.
    pub fn allow_anonymous(&self, permission: Permission) -> bool {
        self.anonymous.include(permission)
    }

    /// Whether any rule has prefixes.
    pub(crate) fn have_prefixes(&self) -> bool {
        !self.limited.is_empty()
    }

    /// The client's own names, followed by its groups.
    fn principals_of(&self, identity: &CallerIdentity) -> Vec<AccessPrincipal> {
        let mut names = AccessPrincipal::names(identity);
        names.extend(AccessPrincipal::groups(identity, self.console.as_deref()));
        names
    }

    /// The name by which the client is revoked, if it is.
    fn revoked_name(&self, identity: &CallerIdentity) -> Option<&AccessPrincipal> {
        if self.revoked.is_empty() {
            return None;
        }
        let names = AccessPrincipal::names(identity);
        names.iter().find_map(|name| self.revoked.get(name))
    }

    /// All permissions of an identity.
    pub(crate) fn granted(&self, identity: &CallerIdentity) -> GrantedPermissions {
        let names = self.principals_of(identity);
        let limited = names.iter().filter_map(|name| self.limited.get(name));
        let is_revoked = self.is_revoked(identity);
        GrantedPermissions {
            unlimited: self.of(identity),
            limited: limited.filter(|_| !is_revoked).cloned().collect(),
            who: self.name_to_propose(&names).cloned(),
            admitted_namespace: self.admitted_namespace.clone(),
        }
    }

    /// Other clients may have the same common name. So a proposed rule prefers another name that the rules know the client by.
    fn name_to_propose<'a>(&self, names: &'a [AccessPrincipal]) -> Option<&'a AccessPrincipal> {
        let mut others = names
            .iter()
            .filter(|name| !name.is_group() && !matches!(name, AccessPrincipal::CommonName(_)));
        let known = others.find(|name| self.principals.contains_key(name) || self.limited.contains_key(name));
        known.or(names.first())
    }

    /// The names of a certificate to which a rule gives a permission that a worker needs. A rule for its group counts for its URIs, since
    /// they may be all that tells it from other members of the group.
    pub(crate) fn names_to_consume(&self, identity: &CallerIdentity) -> Vec<String> {
        let gives = |name: &AccessPrincipal, permission: Permission| {
            let mut limited = LIMITABLE
                .iter()
                .zip(self.limited.get(name).into_iter().flat_map(|sets| sets.iter()));
            self.principals
                .get(name)
                .is_some_and(|given| given.include(permission))
                || limited.any(|(given, prefixes)| *given == permission && prefixes.iter().next().is_some())
        };
        let has_rule = |name: &AccessPrincipal| TO_CONSUME.iter().any(|needed| gives(name, *needed));
        let names = self.principals_of(identity);
        let by_group = names.iter().any(|name| name.is_group() && has_rule(name));
        let names = names
            .iter()
            .filter(|name| has_rule(name) || by_group && matches!(name, AccessPrincipal::Uri(_)));
        names.filter_map(AccessPrincipal::as_certificate_name).collect()
    }

    /// The permissions that an identity has for all subjects.
    pub(crate) fn of(&self, identity: &CallerIdentity) -> PermissionSet {
        let has_certificate = matches!(identity, CallerIdentity::Certificate { .. });
        if *identity == CallerIdentity::Member || self.are_for_certificates && has_certificate {
            PermissionSet::ALL
        } else if self.is_revoked(identity) {
            PermissionSet::default()
        } else {
            self.of_names(&self.principals_of(identity))
        }
    }

    fn of_names(&self, names: &[AccessPrincipal]) -> PermissionSet {
        let granted = names.iter().filter_map(|name| self.principals.get(name));
        granted.fold(self.anonymous, |all, more| PermissionSet(all.0 | more.0))
    }

    /// Checks that the identity has the permission that a method needs. Returns its permissions if it has that one only for some prefixes.
    /// `gets` says what the method gives such a client.
    pub(crate) fn check(
        &self,
        identity: &CallerIdentity,
        needed: Permission,
        method: &str,
        gets: impl FnOnce() -> LimitedClientAccess,
    ) -> Result<Option<GrantedPermissions>, AccessRejection> {
        if let Some(name) = self.revoked_name(identity) {
            return Err(AccessRejection::Forbidden(format!(
                "{identity} is revoked: use credentials with another name, or remove {name} from revoked in the access rules"
            )));
        }
        let all: &[Permission] = if needed == Permission::Consume {
            &TO_CONSUME
        } else {
            &[needed]
        };
        if all.iter().all(|it| self.allow_anonymous(*it)) {
            return Ok(None);
        }
        let unlimited = self.of(identity);
        let Some(&lacking) = all.iter().find(|it| !unlimited.include(**it)) else {
            return Ok(None);
        };
        let granted = self.granted(identity);
        let why = match gets() {
            LimitedClientAccess::OwnSubjects if granted.has_prefixes(all) => return Ok(Some(granted)),
            // The leader applies its rules anew to each of these calls.
            LimitedClientAccess::OwnConsumers if granted.has_prefixes(&TO_CONSUME) => return Ok(None),
            LimitedClientAccess::OwnConsumers
                if let Some(own) = TO_CONSUME.iter().find_map(|it| granted.prefixes(&[*it]).pop()) =>
            {
                format!(
                    "{method} needs the permissions consume and read for the same subjects, which {identity} does not have: {}",
                    granted.advice(&TO_CONSUME, &own)
                )
            }
            _ if granted.has_prefixes(&[lacking]) => granted.needs_all(identity, lacking, method),
            _ if granted.who.is_some() => format!(
                "{method} needs the permission {lacking}, which {identity} does not have: {}",
                granted.advice(&[lacking], "")
            ),
            _ => return Err(AccessRejection::Unauthenticated(lacking)),
        };
        Err(AccessRejection::Forbidden(why))
    }
}
