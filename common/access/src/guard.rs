//! Authenticates and authorizes every call on a port.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use std::{fs, io};

use http::HeaderMap;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use raftlog_process::clock;
use raftlog_proto::{error, reason};
use raftlog_tls::secrets::redacted_path;
use raftlog_tls::{ActiveTlsSettings, FileChangeDetector, TlsError, TlsReloader, text_encoding};
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::time::MissedTickBehavior;
use tonic::{Code, Status};

use crate::audit::AuditLog;
use crate::call::{CallAuthContext, bearer_token};
use crate::exposure::{FileModes, Protection, Reach};
use crate::identity::{AuthenticationError, CallerIdentity};
use crate::limits::PrefixAccessLimits;
use crate::method::{RequiredAccess, has_conditions, is_read, required_access};
use crate::reader::ReadAuthorizer;
use crate::rejections::{expired, forbidden, needs_identity, needs_tls, unauthenticated};
use crate::rules::{
    AccessFile, AccessFileError, AccessRejection, AccessRules, GrantedPermissions, Permission, TokenSettings,
};
use crate::server_flags::ServerSecurity;
use crate::session_owners::SessionOwners;
use crate::table::LimitedClientAccess;
use crate::token::{IssuerKeySource, TokenRejection, VerifiedToken};

/// How often files are looked at. A change is in force within 10 s.
const RELOAD_INTERVAL: Duration = Duration::from_secs(2);
/// Maximum size of the access file.
const FILE_BYTES_MAX: u64 = 1 << 20;
/// Maximum number of warnings about one version of the access file.
const WARNINGS_MAX: usize = 20;

/// Why the files cannot be put in force, in one line for the user.
#[derive(Debug, thiserror::Error)]
pub enum AccessLoadError {
    /// The access file cannot be read.
    #[error("cannot read the access rules in {path}: {1}", path = redacted_path(.0))]
    Unreadable(PathBuf, io::Error),
    /// A file of `--tls-dir` cannot be read at the start.
    #[error(
        "{0}; --tls-dir needs this host's directory from 'raftctl cert init HOST...', owned by the user of this process"
    )]
    Directory(Box<Self>),
    /// The access file has a mistake.
    #[error("the access rules in {0} are invalid: {1}")]
    Invalid(PathBuf, AccessFileError),
    /// Certificates or keys cannot be used.
    #[error(transparent)]
    Tls(#[from] TlsError),
}

/// The rules that are in force.
#[derive(Debug, Default)]
struct AccessPolicy {
    rules: Option<AccessRules>,
    tokens: Option<TokenSettings>,
    modes: FileModes,
    /// The hash of the file, by which an operator sees that a change is in force; `None` without a file.
    sha256: Option<String>,
}

impl AccessPolicy {
    /// Whether tokens for this audience are accepted.
    fn accepts_tokens_for(&self, audience: &str) -> bool {
        let tokens = self.tokens.as_ref();
        tokens.is_some_and(|tokens| tokens.audience == audience)
    }
}

/// Authenticates and authorizes every call, using the access file and the TLS settings. Clones share the rules.
#[derive(Clone)]
pub struct AccessGuard {
    shared: Arc<AccessGuardInner>,
}

struct AccessGuardInner {
    security: TlsReloader,
    config: ServerSecurity,
    access: watch::Sender<Arc<AccessPolicy>>,
    changes: Mutex<FileChangeDetector>,
    keys: IssuerKeySource,
    /// See [`AccessGuard::report_replicator`].
    has_open_replicator: AtomicBool,
    session_owners: SessionOwners,
    audit: Arc<AuditLog>,
    metrics: AccessGuardMetrics,
}

raftlog_metrics::declare! {
    struct AccessGuardMetrics {
        /// 1 if access rules are in force; 0 if every client may do everything
        has_rules: Gauge = "raftlog_access_rules",
    }
}

/// The changed files that are not in force yet.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct PendingAccessConfigReloads {
    rules: bool,
    certificates: bool,
}

/// Detects changes of the rules and of the TLS settings.
#[derive(Clone)]
pub(crate) struct AccessChangeWatcher {
    access: watch::Receiver<Arc<AccessPolicy>>,
    settings: Arc<ActiveTlsSettings>,
}

impl AccessGuard {
    /// Reads all files. The latest keys for tokens are kept in the file `token_keys`.
    pub fn open(config: ServerSecurity, token_keys: PathBuf) -> Result<Self, AccessLoadError> {
        let security = TlsReloader::new(config.files.clone(), config.modes);
        // A change during the first read is noticed later.
        let changes = FileChangeDetector::new(security.paths().into_iter().chain(config.access.clone()));
        let guard = Self {
            shared: Arc::new(AccessGuardInner {
                security,
                access: watch::Sender::new(Arc::default()),
                changes: Mutex::new(changes),
                keys: IssuerKeySource::new(token_keys),
                config,
                has_open_replicator: AtomicBool::new(false),
                session_owners: SessionOwners::default(),
                audit: Arc::default(),
                metrics: AccessGuardMetrics::default(),
            }),
        };
        match guard.load_rules().and_then(|()| guard.load_certificates()) {
            Ok(()) => Ok(guard),
            Err(why @ (AccessLoadError::Unreadable(..) | AccessLoadError::Tls(TlsError::Unreadable(..))))
                if guard.shared.config.exposure.has_directory =>
            {
                Err(AccessLoadError::Directory(Box::new(why)))
            }
            Err(why) => Err(why),
        }
    }

    /// The ways in which the server may be more closed or more open than its user expects. Each line continues the name of the server.
    pub fn warnings(&self) -> Vec<String> {
        let modes = self.security().modes;
        let access = self.shared.access.borrow();
        self.shared
            .config
            .exposure
            .warnings(modes, access.modes, access.rules.as_ref())
    }

    /// Adds the metrics of access and certificates to the registry.
    pub fn register(&self, registry: &mut Registry) {
        self.shared.security.register(registry);
        self.shared.audit.register(registry);
        self.shared.metrics.register(registry);
    }

    /// Whether access rules are in force.
    pub fn has_rules(&self) -> bool {
        self.shared.access.borrow().rules.is_some()
    }

    /// The source of the TLS settings, for listeners.
    pub fn shared_security(&self) -> TlsReloader {
        self.shared.security.clone()
    }

    /// The TLS settings in force.
    pub fn security(&self) -> Arc<ActiveTlsSettings> {
        self.shared.security.current()
    }

    /// Whether everybody in the network may do everything for as long as this process runs.
    pub fn stays_open(&self) -> bool {
        let ServerSecurity { exposure, access, .. } = &self.shared.config;
        exposure.protection == Protection::Insecure && exposure.reach > Reach::Loopback && access.is_none()
    }

    /// Tells the guard of a node whether its replicator [stays open](Self::stays_open).
    pub fn report_replicator(&self, stays_open: bool) {
        self.shared
            .has_open_replicator
            .store(stays_open, Ordering::Relaxed);
    }

    /// Why certificates or rules are not in force, if there is such a problem.
    pub fn problem(&self) -> Option<String> {
        let is_bypassed = self.shared.has_open_replicator.load(Ordering::Relaxed)
            && !self.allows_anonymous(Permission::Read);
        let bypass = "the replicator has --insecure and no access rules, so everybody in the network can read all events at its port: \
                      give it --tls-dir, or the node's certificates and --access";
        self.shared
            .security
            .problem()
            .or_else(|| is_bypassed.then(|| bypass.to_owned()))
    }

    /// Describes the access rules and TLS settings in force, for the path `/status`.
    pub fn to_json(&self) -> Value {
        let settings = self.security();
        json!({
            "tls_peers": settings.modes.peers,
            "tls_clients": settings.modes.clients,
            "trusted_authorities": settings.peer_ca_fingerprints(),
            "certificate_expires": settings.expires(),
            "access_rules": self.has_rules(),
            "access_sha256": self.shared.access.borrow().sha256,
            "problem": self.problem(),
        })
    }

    /// Whether a client without an identity has the permission.
    pub fn allows_anonymous(&self, permission: Permission) -> bool {
        let access = self.shared.access.borrow();
        let rules = access.rules.as_ref();
        rules.is_none_or(|rules| rules.allow_anonymous(permission))
    }

    /// The clients that have opened sessions here.
    pub fn session_owners(&self) -> &SessionOwners {
        &self.shared.session_owners
    }

    /// The permissions of a client under the rules in force.
    pub(crate) fn granted(&self, identity: &CallerIdentity) -> GrantedPermissions {
        let access = self.shared.access.borrow();
        let rules = access.rules.as_ref();
        rules.map_or(GrantedPermissions::ALL, |rules| rules.granted(identity))
    }

    /// See [`AccessRules::names_to_consume`].
    pub(crate) fn names_to_consume(&self, identity: &CallerIdentity) -> Vec<String> {
        let access = self.shared.access.borrow();
        let rules = access.rules.as_ref();
        rules.map_or_else(Vec::new, |rules| rules.names_to_consume(identity))
    }

    /// Whether some rules have prefixes, and this client may not read the whole log. `None` stands for an anonymous client.
    pub fn hides_operations_from(&self, identity: Option<&CallerIdentity>) -> bool {
        let access = self.shared.access.borrow();
        let identity = identity.unwrap_or(&CallerIdentity::Anonymous);
        let rules = access.rules.as_ref();
        rules.is_some_and(|rules| rules.have_prefixes() && !rules.of(identity).include(Permission::Read))
    }

    /// Writes the audit line for a client that was denied access to a subject, or to another client's session or consumer.
    pub fn rejected(&self, what: &str, identity: &CallerIdentity, from: Option<SocketAddr>, status: &Status) {
        self.shared.audit.rejected_client(what, identity, from, status);
    }

    /// Whether any call can be rejected, now or later.
    pub(crate) fn is_active(&self) -> bool {
        self.shared.config.access.is_some() || self.has_rules() || self.shared.security.may_use_tls()
    }

    /// Reads the access file.
    fn load_rules(&self) -> Result<(), AccessLoadError> {
        let AccessGuardInner { config, access, .. } = &*self.shared;
        let mut sha256 = None;
        let (file, rules) = match &config.access {
            None => (AccessFile::default(), None),
            Some(path) => {
                let wrong = |why| AccessLoadError::Invalid(path.clone(), why);
                let text = read(path)?;
                sha256 = Some(raftlog_tls::sha256(text.as_bytes()));
                let file = AccessFile::parse(&text).map_err(wrong)?;
                let rules = file.rules().map_err(wrong)?;
                (file, rules)
            }
        };
        for warning in rules
            .iter()
            .flat_map(|rules| file.warnings(rules))
            .take(WARNINGS_MAX)
        {
            tracing::warn!("{warning}");
        }
        let modes = FileModes {
            peers: file.peers.filter(|_| config.is_node),
            clients: file.clients,
        };
        let is_given = rules.is_some();
        let rules = rules.or_else(|| config.exposure.default_rules(modes));
        if !is_given && self.has_rules() && access.borrow().rules != rules {
            let who = match &rules {
                None => "every client may do everything",
                Some(rules) if rules.are_for_certificates() => {
                    "every client with a certificate may do everything"
                }
                Some(_) => "no client is admitted",
            };
            tracing::warn!("Audit: the access file has no rules any more, so {who}");
        }
        self.shared.metrics.has_rules.set(rules.is_some().into());
        access.send_replace(Arc::new(AccessPolicy {
            rules,
            tokens: file.tokens,
            modes,
            sha256,
        }));
        Ok(())
    }

    /// Reads certificates, keys and CAs, for the modes in the access file.
    fn load_certificates(&self) -> Result<(), AccessLoadError> {
        // The lock is not held while files are read.
        let FileModes { peers, clients } = self.shared.access.borrow().modes;
        Ok(self.shared.security.load(peers, clients)?)
    }

    /// Reloads changed files until the future is dropped. It is boxed, so that a binary has the code of its HTTP client once.
    pub fn watch_files(self) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        Box::pin(async move {
            tokio::join!(self.reload(), self.fetch_keys());
        })
    }

    async fn reload(&self) {
        let mut due = PendingAccessConfigReloads::default();
        let mut rhythm = tokio::time::interval(RELOAD_INTERVAL);
        rhythm.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            rhythm.tick().await;
            let mut changes = self.shared.changes.lock().unwrap_or_else(PoisonError::into_inner);
            let has_changed = changes.check();
            drop(changes);
            if has_changed {
                // A certificate and its key do not change at the same moment, and a file is not written at once.
                due = PendingAccessConfigReloads {
                    rules: true,
                    certificates: true,
                };
            } else if due != PendingAccessConfigReloads::default() {
                let loaded = self.load(&mut due);
                if loaded.is_ok() {
                    tracing::info!("Changed certificates and access rules are in force");
                }
                self.shared
                    .security
                    .report(loaded.err().map(|error| error.to_string()));
            } else {
                self.shared.security.recheck_validity();
            }
        }
    }

    /// Reads the files that are due. A mistake in the rules does not keep certificates from being replaced, nor the other way round.
    fn load(&self, due: &mut PendingAccessConfigReloads) -> Result<(), AccessLoadError> {
        let mut loaded = Ok(());
        if due.rules {
            loaded = self.load_rules();
            due.rules = loaded.is_err();
            // The modes are in the same file.
            due.certificates |= loaded.is_ok();
        }
        if due.certificates {
            let certificates = self.load_certificates();
            due.certificates = certificates.is_err();
            loaded = loaded.and(certificates);
        }
        loaded
    }

    /// Fetches the keys for tokens, once tokens are accepted.
    async fn fetch_keys(&self) {
        let mut access = self.shared.access.subscribe();
        if access.wait_for(|access| access.tokens.is_some()).await.is_ok() {
            self.shared.keys.clone().run().await;
        }
    }

    /// Checks a call. Returns the identity of its client, or the status with which the call is rejected.
    pub(crate) async fn authorize(
        &self,
        call: &mut CallAuthContext,
        headers: &HeaderMap,
    ) -> Result<CallerIdentity, Status> {
        let checked = match self.read_token(call, headers).await {
            Ok(token) => {
                call.by_token = token;
                self.check(call).map(|(identity, limits)| {
                    call.reader = is_read(&call.path)
                        .then(|| ReadAuthorizer::new(identity.fairness_key(call.from()), limits.clone()));
                    call.limits = limits;
                    identity
                })
            }
            Err(TokenRejection::Permanent(why)) => Err(unauthenticated(&why)),
            Err(TokenRejection::Transient(why)) => {
                Err(error::status(Code::Unavailable, reason::NOT_APPENDED, why))
            }
        };
        match &checked {
            Ok(identity) if is_administration(required_access(&call.path), identity) => {
                AuditLog::admitted(call.method(), call.from(), identity);
            }
            Ok(_) => {}
            Err(status) => self.shared.audit.rejected(call.method(), call.from(), status),
        }
        checked
    }

    /// The identity that a token shows, if tokens are accepted. Otherwise a token may be for a proxy.
    async fn read_token(
        &self,
        call: &CallAuthContext,
        headers: &HeaderMap,
    ) -> Result<Option<VerifiedToken>, TokenRejection> {
        match required_access(&call.path) {
            // The token can only add to the status, so one that is not accepted counts as none.
            RequiredAccess::Nothing
                if !self.reads_everything(&CallerIdentity::Anonymous)
                    && call.limited_access() == LimitedClientAccess::PublicStatus =>
            {
                Ok(Box::pin(self.verify_token(call, headers))
                    .await
                    .unwrap_or_default())
            }
            RequiredAccess::Nothing | RequiredAccess::Membership => Ok(None),
            RequiredAccess::Permission(_) | RequiredAccess::MembershipOr(_) => {
                self.verify_token(call, headers).await
            }
        }
    }

    async fn verify_token(
        &self,
        call: &CallAuthContext,
        headers: &HeaderMap,
    ) -> Result<Option<VerifiedToken>, TokenRejection> {
        let access = Arc::clone(&self.shared.access.borrow());
        let Some((tokens, token)) = access.tokens.as_ref().zip(bearer_token(headers)) else {
            return Ok(None);
        };
        if call.is_plaintext() {
            return Err(TokenRejection::Permanent(
                "a token is only accepted over TLS: connect with TLS (raftctl: --cacert), and replace the token, as others may have read it"
                    .to_owned(),
            ));
        }
        self.shared.keys.verify(token, &tokens.audience).await.map(Some)
    }

    /// Checks a call that is in progress, after a change of the rules or the expiry of its credentials.
    pub(crate) fn check_again(&self, call: &CallAuthContext) -> Result<(), Status> {
        let (_, Some(now)) = self.check(call)? else {
            return Ok(());
        };
        let filter = call.reader.as_ref().and_then(ReadAuthorizer::filter);
        if let Some(filter) = filter {
            now.check_filter(filter)?;
        }
        // The responses of a call without limits have hashes, and a request that has yet to arrive is checked by the earlier limits.
        if call
            .limits
            .as_ref()
            .is_some_and(|earlier| filter.is_some() || earlier.granted == now.granted)
        {
            return Ok(());
        }
        let message = "the prefixes of the client have changed during the call: call again";
        Err(error::status(Code::Unavailable, reason::NOT_APPENDED, message))
    }

    /// Checks a call by the rules in force. Returns its client, and the limits that its service has to apply.
    fn check(
        &self,
        call: &CallAuthContext,
    ) -> Result<(CallerIdentity, Option<Arc<PrefixAccessLimits>>), Status> {
        if call.expiry().is_some_and(|expiry| expiry <= clock::wall()) {
            return Err(expired(&call.path));
        }
        let modes = self.shared.security.current().modes;
        if let Some(why) = call.by_unknown_member() {
            return Err(error::status(Code::Unavailable, reason::NO_LEADER, why));
        }
        let access = Arc::clone(&self.shared.access.borrow());
        if let Some(VerifiedToken { audience, .. }) = &call.by_token
            && !access.accepts_tokens_for(audience)
        {
            return Err(unauthenticated(&format!(
                "tokens with the audience {audience} are not accepted any more"
            )));
        }
        let as_member = || {
            call.member(modes)
                .map_err(|why| unauthenticated(&why.to_string()))
        };
        let as_client = || {
            call.client(modes).map_err(|why| match why {
                AuthenticationError::ClientWithoutTls => needs_tls(access.tokens.as_ref()),
                why => unauthenticated(&why.to_string()),
            })
        };
        let needed = match required_access(&call.path) {
            RequiredAccess::Membership => return Ok((as_member()?, None)),
            RequiredAccess::MembershipOr(needed) => match as_member() {
                Ok(identity) => return Ok((identity, None)),
                Err(_) => needed,
            },
            // An identity that is not accepted counts as none.
            RequiredAccess::Nothing if !call.is_plaintext() => {
                return Ok((as_client().unwrap_or(CallerIdentity::Anonymous), None));
            }
            RequiredAccess::Nothing => return Ok((as_client()?, None)),
            RequiredAccess::Permission(needed) => needed,
        };
        let identity = as_client()?;
        let Some(rules) = &access.rules else {
            return Ok((identity, None));
        };
        let checked = rules.check(&identity, needed, call.method(), || call.limited_access());
        let granted = checked.map_err(|denied| match denied {
            AccessRejection::Unauthenticated(lacking) => needs_identity(
                call.method(),
                lacking,
                access.tokens.as_ref(),
                call.has_ignored_token(),
            ),
            AccessRejection::Forbidden(why) => forbidden(&why),
        })?;
        // Some conditions of an append are searches.
        let limits_reading = || has_conditions(&call.path) && !rules.of(&identity).include(Permission::Read);
        let granted = granted.or_else(|| limits_reading().then(|| rules.granted(&identity)));
        let limits = granted.map(|granted| {
            Arc::new(PrefixAccessLimits {
                audit: Arc::clone(&self.shared.audit),
                identity: identity.clone(),
                granted,
                method: call.method().to_owned(),
                from: call.from(),
            })
        });
        Ok((identity, limits))
    }

    /// Whether a member may have made the call.
    pub(crate) fn is_by_member(&self, call: &CallAuthContext) -> bool {
        call.member(self.shared.security.current().modes).is_ok()
    }

    /// Watches for changes of the rules and TLS settings from now on.
    pub(crate) fn watch(&self) -> AccessChangeWatcher {
        AccessChangeWatcher {
            access: self.shared.access.subscribe(),
            settings: self.security(),
        }
    }

    /// Returns once the rules or the TLS settings have changed.
    pub(crate) async fn changed(&self, AccessChangeWatcher { access, settings }: &mut AccessChangeWatcher) {
        tokio::select! {
            // The guard keeps the sender.
            _ = access.changed() => {}
            () = settings.replaced() => *settings = self.security(),
        }
    }
}

/// Whether a client administers the cluster by the call. Members do that as well while a cluster forms.
fn is_administration(needs: RequiredAccess, identity: &CallerIdentity) -> bool {
    match needs {
        RequiredAccess::Permission(needed) => needed == Permission::Admin,
        RequiredAccess::MembershipOr(needed) => {
            needed == Permission::Admin && *identity != CallerIdentity::Member
        }
        RequiredAccess::Nothing | RequiredAccess::Membership => false,
    }
}

/// Reads the access file.
fn read(path: &Path) -> Result<String, AccessLoadError> {
    let read = fs::metadata(path).and_then(|data| match data.len() {
        0..=FILE_BYTES_MAX => fs::read(path),
        _ => Err(io::Error::other("it is larger than 1 MiB")),
    });
    let read = read.and_then(|contents| {
        let text = String::from_utf8(text_encoding::decode(&contents).into_owned());
        text.map_err(|_| io::Error::other("it is not UTF-8: save it in that encoding"))
    });
    read.map_err(|error| AccessLoadError::Unreadable(path.into(), error))
}
