//! Keeps the issuer's keys up to date.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use raftlog_time::ExponentialBackoff;
use tokio::sync::{Notify, Semaphore, watch};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, timeout};

use super::fetch::InClusterApiServer;
use super::issuer::{PublishedIssuerKeys, TokenIssuer, TokenVerifyError, VerifiedToken};

/// Calls make this process fetch keys at most this often.
const FETCH_INTERVAL_MIN: Duration = Duration::from_secs(3);
/// Keys are fetched at least this often, because the issuer may have withdrawn a key.
const REFRESH: Duration = Duration::from_hours(1);
/// The waits after failures, unless a call needs keys earlier.
const RETRIES: ExponentialBackoff =
    ExponentialBackoff::new(Duration::from_millis(250), Duration::from_mins(1));
/// Maximum time that a call waits for keys.
const WAIT_MAX: Duration = Duration::from_secs(5);
/// Maximum number of calls that wait for keys. Anyone can invent a token that makes a call wait.
const WAITING_MAX: usize = 256;

/// Why a token is rejected. The text is for the client.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum TokenRejection {
    /// The token is invalid.
    Permanent(String),
    /// The token may be valid, but this process lacks the issuer's latest keys.
    Transient(String),
}

/// The issuer's keys. Clones share them.
#[derive(Clone)]
pub(crate) struct IssuerKeySource {
    known: watch::Sender<CachedIssuerKeys>,
    wanted: Arc<Notify>,
    waiting: Arc<Semaphore>,
    /// The file with the latest keys.
    stored: PathBuf,
}

#[derive(Clone)]
struct CachedIssuerKeys {
    issuer: Option<Arc<TokenIssuer>>,
    fetch: JwksFetchState,
}

/// The latest attempt to fetch keys.
#[derive(Clone, Copy)]
enum JwksFetchState {
    Pending,
    Succeeded {
        begun: Instant,
    },
    Failed,
    /// The process does not run in a pod.
    Impossible,
}

impl CachedIssuerKeys {
    fn verify(&self, token: &str, audience: &str) -> Result<VerifiedToken, TokenVerifyError> {
        let issuer = self.issuer.as_ref().ok_or(TokenVerifyError::UnknownKey)?;
        issuer.verify(token, audience, now())
    }

    /// Whether the keys are at least as new as any token that existed at this time.
    fn is_as_of(&self, time: Instant) -> bool {
        matches!(self.fetch, JwksFetchState::Succeeded { begun } if begun >= time)
    }
}

impl IssuerKeySource {
    /// Begins with the stored keys.
    pub(crate) fn new(stored: PathBuf) -> Self {
        let published = fs::read(&stored)
            .ok()
            .and_then(|text| serde_json::from_slice::<PublishedIssuerKeys>(&text).ok());
        Self {
            known: watch::Sender::new(CachedIssuerKeys {
                issuer: published.map(|published| Arc::new(TokenIssuer::new(&published))),
                fetch: JwksFetchState::Pending,
            }),
            wanted: Arc::default(),
            waiting: Arc::new(Semaphore::new(WAITING_MAX)),
            stored,
        }
    }

    /// Checks a token for `audience`. If its signing key or issuer is unknown, waits for new keys.
    pub(crate) async fn verify(&self, token: &str, audience: &str) -> Result<VerifiedToken, TokenRejection> {
        let arrived = Instant::now();
        let mut known = self.known.borrow().clone();
        let mut verified = known.verify(token, audience);
        if matches!(
            verified,
            Err(TokenVerifyError::UnknownKey | TokenVerifyError::OtherIssuer)
        ) {
            self.wait_for_keys(arrived).await;
            known = self.known.borrow().clone();
            verified = known.verify(token, audience);
        }
        let rejected = |why| TokenRejection::Permanent(format!("the token is refused: {why}"));
        verified.map_err(|failure| match (failure, known.fetch) {
            (TokenVerifyError::Invalid(why), _) => TokenRejection::Permanent(why),
            (TokenVerifyError::UnknownKey, _) if known.is_as_of(arrived) => {
                rejected("its signing key is not among those of this Kubernetes cluster, or is RSA with less than 2,048 bits")
            }
            (TokenVerifyError::OtherIssuer, fetch) if known.is_as_of(arrived) || matches!(fetch, JwksFetchState::Impossible) => {
                rejected("another Kubernetes cluster has issued it")
            }
            _ => TokenRejection::Transient(
                "the token cannot be checked yet, as this server lacks the latest signing keys of the Kubernetes API server: try again, \
                 or see the server's log"
                    .to_owned(),
            ),
        })
    }

    /// Requests keys that are at least as new as `time`, and waits for them if they are likely to come.
    async fn wait_for_keys(&self, time: Instant) {
        self.wanted.notify_one();
        if let Ok(_slot) = self.waiting.try_acquire() {
            let mut known = self.known.subscribe();
            let is_settled = |known: &CachedIssuerKeys| {
                known.is_as_of(time)
                    || matches!(known.fetch, JwksFetchState::Failed | JwksFetchState::Impossible)
            };
            // Without a response, the former keys decide again.
            let _ = timeout(WAIT_MAX, known.wait_for(is_settled)).await;
        }
    }

    /// Fetches keys when they are wanted, until it is dropped. Returns at once outside a pod.
    pub(crate) async fn run(self) {
        match InClusterApiServer::of_pod() {
            Ok(server) => self.follow(server, FETCH_INTERVAL_MIN).await,
            Err(why) => {
                warn_of(&format!("{why:#}"));
                self.known
                    .send_modify(|known| known.fetch = JwksFetchState::Impossible);
            }
        }
    }

    async fn follow(self, server: InClusterApiServer, pause: Duration) {
        let mut problem = None;
        let mut failures = 0;
        loop {
            let begun = Instant::now();
            let wait = match server.fetch().await {
                Ok(published) => {
                    problem = None;
                    failures = 0;
                    self.install(published, begun).await;
                    REFRESH
                }
                Err(why) => {
                    let why = format!("{why:#}");
                    if problem.as_ref() != Some(&why) {
                        warn_of(&why);
                    }
                    problem = Some(why);
                    failures += 1;
                    self.known
                        .send_modify(|known| known.fetch = JwksFetchState::Failed);
                    RETRIES.after(failures)
                }
            };
            let wanted = async {
                sleep(pause).await;
                self.wanted.notified().await;
            };
            // The next attempt follows either way.
            let _ = timeout(wait, wanted).await;
        }
    }

    async fn install(&self, published: PublishedIssuerKeys, begun: Instant) {
        let issuer = TokenIssuer::new(&published);
        self.known.send_modify(|known| {
            known.issuer = Some(Arc::new(match &known.issuer {
                Some(previous) => issuer.after(previous, now()),
                None => issuer,
            }));
            known.fetch = JwksFetchState::Succeeded { begun };
        });
        // A slow disk must not block the thread, which may be that of the node.
        let path = self.stored.clone();
        let stored = spawn_blocking(move || store(&path, &published)).await;
        if let Err(error) = stored.unwrap_or_else(|error| Err(error.into())) {
            tracing::warn!(
                "Cannot store the keys for tokens in {}: {error}",
                self.stored.display()
            );
        }
    }
}

fn warn_of(problem: &str) {
    tracing::warn!("Cannot fetch the keys for tokens: {problem}; the latest keys stay in force");
}

/// Seconds since 1970.
fn now() -> u64 {
    raftlog_process::clock::wall().since_1970().as_secs()
}

/// Replaces the file whole, also if the host crashes.
fn store(path: &Path, published: &PublishedIssuerKeys) -> std::io::Result<()> {
    let new = path.with_extension("new");
    let mut file = File::create(&new)?;
    file.write_all(&serde_json::to_vec(published)?)?;
    file.sync_all()?;
    fs::rename(new, path)
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use std::convert::Infallible;
    use std::sync::Mutex;

    use http::{Request, Response};
    use hyper::server::conn::http2;
    use hyper::service::service_fn;
    use hyper_util::rt::{TokioExecutor, TokioIo};
    use raftlog_net::listener::ConnectionLimiter;
    use raftlog_tls::ca::{CertificateAuthority, CertificatePurpose};
    use raftlog_tls::{PortAudience, TlsFiles, TlsMode, TlsModes, TlsReloader};
    use serde_json::json;
    use tempfile::TempDir;
    use tokio::net::TcpListener;

    use super::super::issuer::tests::{key, token};
    use super::*;

    const AUDIENCE: &str = "raftlog.io/shop/orders";
    /// An issuer with keys; `None` while the API server fails.
    type MockIssuerKeys = Arc<Mutex<Option<PublishedIssuerKeys>>>;

    /// Keys that follow an API server whose certificate has this name. It also publishes a key for ES512.
    async fn following(
        name: &str,
        published: Option<PublishedIssuerKeys>,
    ) -> (IssuerKeySource, MockIssuerKeys, TempDir) {
        let directory = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| {
            fs::write(directory.path().join(name), text).unwrap();
            vec![directory.path().join(name)]
        };
        let authority = CertificateAuthority::create("kubernetes", SystemTime::now()).unwrap();
        let pair = authority.issue(
            "api",
            &[name.to_owned()],
            CertificatePurpose::Server,
            SystemTime::now(),
        );
        let pair = pair.unwrap();
        write("ca.crt", &authority.pair().certificate);
        write("token", "\u{feff}own\n");
        let files = TlsFiles {
            serving_cert: write("api.crt", &pair.certificate),
            serving_key: write("api.key", &pair.key),
            ..TlsFiles::default()
        };
        let security = TlsReloader::new(files, TlsModes::default());
        security.load(None, Some(TlsMode::Require)).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let server = InClusterApiServer {
            host: "127.0.0.1".to_owned(),
            port: listener.local_addr().unwrap().port(),
            credentials: directory.path().to_owned(),
        };
        let listener = ConnectionLimiter::new(16).bound("api", listener);
        let mut listener = listener.secured(security, PortAudience::Clients);
        let responses = Arc::new(Mutex::new(published));
        let shared = Arc::clone(&responses);
        let service = service_fn(move |request| {
            std::future::ready(Ok::<_, Infallible>(respond(
                &request,
                shared.lock().unwrap().as_ref(),
            )))
        });
        tokio::spawn(async move {
            loop {
                let connection = TokioIo::new(listener.accept().await);
                tokio::spawn(
                    http2::Builder::new(TokioExecutor::new()).serve_connection(connection, service.clone()),
                );
            }
        });
        let source = IssuerKeySource::new(directory.path().join("token-keys.json"));
        tokio::spawn(source.clone().follow(server, Duration::from_millis(100)));
        (source, responses, directory)
    }

    fn respond<B>(request: &Request<B>, published: Option<&PublishedIssuerKeys>) -> Response<String> {
        let Some(published) = published.filter(|_| request.headers()["authorization"] == "Bearer own") else {
            return Response::builder().status(503).body(String::new()).unwrap();
        };
        let es512 =
            json!({"kty": "EC", "crv": "P-521", "alg": "ES512", "kid": "large", "x": "AA", "y": "AA"});
        let body = match request.uri().path() {
            "/openid/v1/jwks" => json!({"keys": [es512, published.keys.keys[0]]}),
            _ => json!({"issuer": published.issuer}),
        };
        Response::new(body.to_string())
    }

    /// The first result that is not transient, as a client that retries gets it.
    async fn verdict(source: &IssuerKeySource, token: &str) -> Result<VerifiedToken, TokenRejection> {
        let retrying = async {
            loop {
                match source.verify(token, AUDIENCE).await {
                    Err(TokenRejection::Transient(_)) => sleep(Duration::from_millis(20)).await,
                    verdict => return verdict,
                }
            }
        };
        timeout(Duration::from_secs(20), retrying)
            .await
            .expect("a verdict")
    }

    #[tokio::test]
    async fn stored_keys_are_in_force_from_the_start() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("token-keys.json");
        let (signing, published) = key("a");
        store(&file, &published).unwrap();
        let token = token(&signing, "a", &published.issuer, now());
        let verified = IssuerKeySource::new(file).verify(&token, AUDIENCE).await;
        assert_eq!(
            verified.unwrap().identity,
            crate::CallerIdentity::ServiceAccount("shop/checkout".to_owned())
        );
    }

    #[tokio::test]
    async fn api_server_needs_its_address_or_the_usual_name_in_its_certificate() {
        for (name, is_trusted) in [
            ("127.0.0.1", true),
            ("kubernetes.default.svc", true),
            ("other.example", false),
        ] {
            let (signing, published) = key("a");
            let token = token(&signing, "a", &published.issuer, now());
            let (source, _, _directory) = following(name, Some(published)).await;
            let verified = source.verify(&token, AUDIENCE).await;
            assert_eq!(verified.is_ok(), is_trusted, "{name}: {verified:?}");
        }
    }

    #[tokio::test]
    async fn valid_token_is_never_refused_for_good_while_keys_are_missing() {
        let (signing, published) = key("a");
        let token = token(&signing, "a", &published.issuer, now());
        let (source, responses, _directory) = following("127.0.0.1", None).await;
        let rejection = source.verify(&token, AUDIENCE).await;
        assert!(
            matches!(rejection, Err(TokenRejection::Transient(_))),
            "{rejection:?}"
        );
        *responses.lock().unwrap() = Some(published);
        verdict(&source, &token).await.unwrap();
    }

    #[tokio::test]
    async fn new_issuer_and_new_key_are_fetched_before_a_token_is_refused() {
        let (first, mut published) = key("a");
        let before = token(&first, "a", &published.issuer, now());
        let (source, responses, _directory) = following("127.0.0.1", Some(published.clone())).await;
        verdict(&source, &before).await.unwrap();

        published.issuer = "https://new".to_owned();
        *responses.lock().unwrap() = Some(published);
        let renamed = token(&first, "a", "https://new", now());
        verdict(&source, &renamed).await.unwrap();
        verdict(&source, &before).await.unwrap();

        let (second, published) = key("b");
        let [valid, foreign] =
            [&published.issuer, "https://other"].map(|name| token(&second, "b", name, now()));
        *responses.lock().unwrap() = Some(published);
        verdict(&source, &valid).await.unwrap();
        let rejected = tokio::join!(verdict(&source, &renamed), verdict(&source, &foreign));
        for (rejected, words) in [
            (rejected.0, "signing key"),
            (rejected.1, "another Kubernetes cluster"),
        ] {
            assert!(
                matches!(&rejected, Err(TokenRejection::Permanent(why)) if why.contains(words)),
                "{rejected:?}"
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn waiting_calls_are_limited_in_time_and_number() {
        let directory = tempfile::tempdir().unwrap();
        let source = IssuerKeySource::new(directory.path().join("token-keys.json"));
        let mut calls = tokio::task::JoinSet::new();
        for _ in 0..=WAITING_MAX {
            let source = source.clone();
            let started = Instant::now();
            calls.spawn(async move {
                assert!(matches!(
                    source.verify("x", AUDIENCE).await,
                    Err(TokenRejection::Transient(_))
                ));
                started.elapsed()
            });
        }
        let waits = calls.join_all().await;
        assert_eq!(waits[..2], [Duration::ZERO, WAIT_MAX]);
        assert_eq!(waits.last(), Some(&WAIT_MAX));
    }
}
