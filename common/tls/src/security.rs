//! The TLS settings of a running process, which are reloaded when their files change.

use std::fmt;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use rustls::pki_types::UnixTime;

use crate::certificate::seconds;
use crate::error::TlsError;
use crate::files::MissingFilePolicy;
use crate::mode::{TlsMode, TlsModes};
use crate::settings::{ActiveTlsSettings, TlsFiles, TlsKeyMaterial};

/// The TLS settings that are in force, and their files. Clones share them.
#[derive(Clone)]
pub struct TlsReloader {
    shared: Arc<TlsReloaderInner>,
}

struct TlsReloaderInner {
    files: TlsFiles,
    /// The modes of the flags.
    flag_modes: TlsModes,
    state: Mutex<TlsReloaderState>,
    metrics: TlsMetrics,
}

raftlog_metrics::declare! {
    struct TlsMetrics {
        /// Earliest end of the validity of this process's certificates, their intermediate CAs and the CAs that it trusts, in seconds since 1970; 0 without certificates
        expires: Gauge = "raftlog_certificate_expiry_seconds",
        /// Attempts to put changed certificates, keys or access rules in force that failed; the previous versions stay in force
        failures: Counter = "raftlog_certificate_reload_failures",
    }
}

struct TlsReloaderState {
    settings: Arc<ActiveTlsSettings>,
    /// The latest problem with the files, until they are in force.
    problem: Option<String>,
}

impl Default for TlsReloader {
    /// Without TLS.
    fn default() -> Self {
        Self::new(TlsFiles::default(), TlsModes::default())
    }
}

impl TlsReloader {
    /// Nothing is in force until [`TlsReloader::load`] has read the files.
    pub fn new(files: TlsFiles, flag_modes: TlsModes) -> Self {
        let settings = ActiveTlsSettings {
            modes: TlsModes::default(),
            material: Arc::default(),
            problem: None,
            end: tokio_util::sync::CancellationToken::new(),
        };
        Self {
            shared: Arc::new(TlsReloaderInner {
                files,
                flag_modes,
                state: Mutex::new(TlsReloaderState {
                    settings: Arc::new(settings),
                    problem: None,
                }),
                metrics: TlsMetrics::default(),
            }),
        }
    }

    /// Adds the expiry of the certificates, and the number of failed attempts to read them, to the registry.
    pub fn register(&self, registry: &mut Registry) {
        self.shared.metrics.register(registry);
    }

    /// The paths of all files.
    pub fn paths(&self) -> Vec<PathBuf> {
        self.shared.files.paths()
    }

    /// Whether the flags ask for TLS.
    pub fn may_use_tls(&self) -> bool {
        self.shared.flag_modes != TlsModes::default()
    }

    /// The settings in force.
    pub fn current(&self) -> Arc<ActiveTlsSettings> {
        Arc::clone(&self.lock().settings)
    }

    /// The latest problem with changed files, whose previous version stays in force, or with a certificate in use.
    pub fn problem(&self) -> Option<String> {
        let state = self.lock();
        let partly = || state.settings.problem.clone();
        state.problem.clone().or_else(partly)
    }

    /// Takes the problem of an attempt to read changed files, if it had any. Counts and logs it, unless it is the same as before.
    pub fn report(&self, problem: Option<String>) {
        self.shared.metrics.failures.inc_by(problem.is_some().into());
        let mut state = self.lock();
        if let Some(problem) = &problem
            && state.problem.as_ref() != Some(problem)
        {
            tracing::warn!(
                "Changed security files are not in force: {problem}; the previous version stays in force"
            );
        }
        state.problem = problem;
    }

    /// Reads the files. `peers` and `clients` replace the modes of the flags. If the files cannot be read, or their certificates are
    /// worse than those in force, the latter stay in force, if possible in the new modes.
    pub fn load(&self, peers: Option<TlsMode>, clients: Option<TlsMode>) -> Result<(), TlsError> {
        let TlsReloaderInner {
            files, flag_modes, ..
        } = &*self.shared;
        let modes = TlsModes {
            peers: peers.unwrap_or(flag_modes.peers),
            clients: clients.unwrap_or(flag_modes.clients),
        };
        let now = UnixTime::now();
        let install = |material| {
            let settings = ActiveTlsSettings::new(modes, material, files, now)?;
            self.install(settings);
            Ok(())
        };
        let latest = self.current();
        match TlsKeyMaterial::read(files, missing_files(modes), &latest.material, now) {
            Ok(material) => install(Arc::new(material)),
            Err(why) => {
                if latest.modes != modes {
                    // Without certificates, this fails as well, and the first error tells why.
                    let _ = install(Arc::clone(&latest.material));
                }
                Err(why)
            }
        }
    }

    /// Reads unchanged files again if their validity may have changed over time: a certificate expires, or becomes valid.
    pub fn recheck_validity(&self) {
        let files = &self.shared.files;
        let latest = self.current();
        let now = UnixTime::now();
        let has_expired = latest.material.any_expires.is_some_and(|end| end < seconds(now));
        if latest.problem.is_none() && !has_expired {
            return;
        }
        let material = TlsKeyMaterial::read(files, missing_files(latest.modes), &latest.material, now);
        let settings = material
            .and_then(|material| ActiveTlsSettings::new(latest.modes, Arc::new(material), files, now));
        if let Ok(settings) = settings
            && settings.problem != latest.problem
        {
            self.install(settings);
        }
    }

    fn install(&self, settings: ActiveTlsSettings) {
        self.shared
            .metrics
            .expires
            .set(settings.material.any_expires.unwrap_or_default());
        let now = Arc::new(settings);
        let before = std::mem::replace(&mut self.lock().settings, Arc::clone(&now));
        if let Some(problem) = &now.problem
            && before.problem != now.problem
        {
            self.shared.metrics.failures.inc();
            tracing::warn!("{problem}");
        }
        before.end.cancel();
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, TlsReloaderState> {
        self.shared.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Files may be missing while TLS is off for members and clients: Kubernetes adds them later.
fn missing_files(modes: TlsModes) -> MissingFilePolicy {
    if modes == TlsModes::default() {
        MissingFilePolicy::Ignore
    } else {
        MissingFilePolicy::Fail
    }
}

impl fmt::Debug for TlsReloader {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("Security")
            .field("files", &self.shared.files)
            .finish_non_exhaustive()
    }
}
