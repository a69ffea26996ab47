//! Keeps the issuer's keys up to date.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

use tokio::sync::{Notify, watch};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep_until, timeout};

use super::fetch;
use super::issuer::{Failure, Issuer, Published};
use crate::identity::Identity;

/// The directory in which a pod finds its `token` and `ca.crt` for the API server.
const CREDENTIALS: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
/// Keys are fetched at most this often.
const PAUSE: Duration = Duration::from_mins(1);
/// Keys are fetched at least this often, because the issuer may have withdrawn a key.
const REFRESH: Duration = Duration::from_hours(1);
/// Maximum time that a call waits for keys that are being fetched.
const WAIT_MAX: Duration = Duration::from_secs(5);

/// The issuer's keys. Clones share them.
#[derive(Clone)]
pub(crate) struct KeySource {
    issuer: watch::Sender<Option<Arc<Issuer>>>,
    wanted: Arc<Notify>,
    /// Whether keys were fetched a moment ago, and will not be fetched within [`WAIT_MAX`].
    is_resting: Arc<AtomicBool>,
    /// The file with the latest keys.
    stored: PathBuf,
}

impl KeySource {
    /// Begins with the stored keys.
    pub(crate) fn new(stored: PathBuf) -> Self {
        let published = fs::read(&stored)
            .ok()
            .and_then(|text| serde_json::from_slice::<Published>(&text).ok());
        let issuer = published.map(|published| Arc::new(Issuer::new(&published)));
        Self {
            issuer: watch::Sender::new(issuer),
            wanted: Arc::default(),
            is_resting: Arc::default(),
            stored,
        }
    }

    /// The ServiceAccount of a token for `audience`. If the signing key is unknown, waits for new keys.
    pub(crate) async fn verify(&self, token: &str, audience: &str) -> Result<Identity, String> {
        let mut issuer = self.issuer.subscribe();
        let now = SystemTime::now()
            .duration_since(SystemTime::UNIX_EPOCH)
            .unwrap_or_default()
            .as_secs();
        let verify = |issuer: Option<&Arc<Issuer>>| match issuer {
            Some(issuer) => issuer.verify(token, audience, now),
            None => Err(Failure::UnknownKey),
        };
        let first = verify(issuer.borrow_and_update().as_ref());
        let verified = match first {
            Err(Failure::UnknownKey) => {
                self.wanted.notify_one();
                // Calls with invented keys must not wait needlessly, because they hold resources.
                if !self.is_resting.load(Ordering::Relaxed) {
                    // Without an answer, the former keys decide again.
                    let _ = timeout(WAIT_MAX, issuer.changed()).await;
                }
                verify(issuer.borrow().as_ref())
            }
            verified => verified,
        };
        verified.map_err(|failure| match failure {
            Failure::Invalid(why) => why,
            Failure::UnknownKey => {
                "the token is refused: its signing key is not known; try again in a minute".to_owned()
            }
        })
    }

    /// Fetches keys when they are wanted, until it is dropped.
    pub(crate) async fn run(self) {
        self.run_with(Path::new(CREDENTIALS)).await;
    }

    /// `credentials`: the directory with the token and the CA for the API server.
    async fn run_with(self, credentials: &Path) {
        let mut problem = String::new();
        loop {
            match fetch::fetch(credentials).await {
                Ok(published) => {
                    problem.clear();
                    let issuer = Issuer::new(&published);
                    // A slow disk must not hold up the thread, which may be that of the node.
                    let path = self.stored.clone();
                    let stored = spawn_blocking(move || store(&path, &published)).await;
                    if let Err(error) = stored.unwrap_or_else(|error| Err(error.into())) {
                        tracing::warn!(
                            "Cannot store the keys for tokens in {}: {error}",
                            self.stored.display()
                        );
                    }
                    self.issuer.send_replace(Some(Arc::new(issuer)));
                }
                Err(why) if why != problem => {
                    tracing::warn!("Cannot fetch the keys for tokens: {why}; the latest keys stay in force");
                    problem = why;
                }
                Err(_) => {}
            }
            let fetched = Instant::now();
            self.is_resting.store(true, Ordering::Relaxed);
            sleep_until(fetched + PAUSE.saturating_sub(WAIT_MAX)).await;
            self.is_resting.store(false, Ordering::Relaxed);
            sleep_until(fetched + PAUSE).await;
            tokio::select! {
                () = self.wanted.notified() => {}
                () = sleep_until(fetched + REFRESH), if problem.is_empty() => {}
                () = std::future::ready(()), if !problem.is_empty() => {}
            }
        }
    }
}

/// Replaces the file whole, also if the host crashes.
fn store(path: &Path, published: &Published) -> std::io::Result<()> {
    let new = path.with_extension("new");
    let mut file = File::create(&new)?;
    file.write_all(&serde_json::to_vec(published)?)?;
    file.sync_all()?;
    fs::rename(new, path)
}

#[cfg(test)]
mod tests {
    use super::super::issuer::tests::{key, token};
    use super::*;

    const AUDIENCE: &str = "raftlog.io/shop/orders";

    fn now() -> u64 {
        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
        now.unwrap().as_secs()
    }

    #[tokio::test]
    async fn stored_keys_are_in_force_from_the_start() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("token-keys.json");
        let (signing, published) = key("a");
        store(&file, &published).unwrap();
        let token = token(&signing, "a", now());
        let verified = KeySource::new(file).verify(&token, AUDIENCE).await;
        assert_eq!(verified, Ok(Identity::ServiceAccount("shop/checkout".to_owned())));
    }

    #[tokio::test(start_paused = true)]
    async fn unknown_keys_are_awaited_only_while_keys_may_arrive() {
        let directory = tempfile::tempdir().unwrap();
        let source = KeySource::new(directory.path().join("token-keys.json"));
        let token = token(&key("a").0, "a", now());
        let verify = async || {
            let started = Instant::now();
            let error = source.verify(&token, AUDIENCE).await.unwrap_err();
            assert!(error.contains("try again in a minute"), "{error}");
            started.elapsed()
        };
        assert_eq!(
            verify().await,
            WAIT_MAX,
            "the first keys may arrive at any moment"
        );
        // Without a token for the API server, no keys arrive.
        let (fetched, credentials) = (source.clone(), directory.path().to_owned());
        let fetching = tokio::spawn(async move { fetched.run_with(&credentials).await });
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert_eq!(verify().await, Duration::ZERO);
        tokio::time::sleep(PAUSE.saturating_sub(WAIT_MAX)).await;
        assert!(verify().await > Duration::ZERO);
        fetching.abort();
    }
}
