//! The volume from which the SDKs and raftctl take the CA and a token, and their messages when a server refuses them.

mod raftctl;
mod sdks;

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use processes::certificates::TestCertificates;
use processes::cluster::{TestCluster, TestClusterConfig};
use processes::tokens::MockTokenIssuer;
use raftlog_tls::ca::{CertificateAuthority, CertificatePurpose};
use serde_json::json;
use tempfile::TempDir;

const VARIABLE: &str = "RAFTLOG_SECRETS_DIR";
/// A refusal comes within this time even on a busy host. The calls have twice as much.
const AT_ONCE: Duration = Duration::from_secs(30);
const AUDIENCE: &str = "raftlog.io/shop/orders";
/// The audience after [`VolumeFixture::replace_ca_and_token`].
const LATER_AUDIENCE: &str = "raftlog.io/shop/later";

/// A closed cluster, an open one without TLS, and volumes.
struct VolumeFixture {
    closed: TestCluster,
    open: TestCluster,
    certificates: TestCertificates,
    issuer: MockTokenIssuer,
    /// The CA of the certificate that the closed cluster shows to clients.
    ca: String,
    directory: TempDir,
}

/// A client that is refused.
struct RefusedClient {
    address: String,
    /// Its value of [`VARIABLE`].
    volume: String,
    /// What the error has to contain.
    words: Vec<String>,
}

impl VolumeFixture {
    async fn start() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let certificates = TestCertificates::create(&directory.path().join("certificates"));
        let ca = serve(&certificates, AUDIENCE, &["localhost", "127.0.0.1"]);
        let mut flags = certificates.flags();
        for (flag, file) in [
            ("--access", "access.yaml"),
            ("--serving-cert", "serving.crt"),
            ("--serving-key", "serving.key"),
        ] {
            flags.extend([flag.to_owned(), certificates.path(file).display().to_string()]);
        }
        let mut options = TestClusterConfig::quick().of(3);
        options.node_flags.extend(flags.clone());
        options.replicator_flags.extend(flags);
        let mut closed = TestCluster::prepare(options).await;
        let issuer = MockTokenIssuer::create();
        let publish_keys = |data: &Path| {
            fs::create_dir_all(data).unwrap();
            fs::write(data.join("token-keys.json"), &issuer.published).unwrap();
        };
        for node in closed.numbers() {
            publish_keys(closed.node(node).directory());
            publish_keys(closed.replicator(node).directory());
            closed
                .node(node)
                .change_arguments(|argument| argument.replace("http://", "https://"));
        }
        closed.start_all();
        let open = TestCluster::start(TestClusterConfig::quick().of(1)).await;
        closed.wait_until_ready().await;
        Self {
            closed,
            open,
            certificates,
            issuer,
            ca,
            directory,
        }
    }

    /// The address of a follower, so that clients learn of another one.
    async fn address(&self) -> String {
        let follower = self.closed.others(&[self.closed.leader().await])[0];
        format!("localhost:{}", self.closed.port(follower))
    }

    fn open_address(&self) -> String {
        format!("localhost:{}", self.open.port(1))
    }

    fn token(&self, account: &str, audience: &str) -> String {
        self.issuer
            .token(&json!({"sub": format!("system:serviceaccount:{}", account.replace('/', ":")), "aud": [audience]}))
    }

    /// Creates or changes a volume with the cluster's CA, and returns its path.
    fn mount(&self, name: &str, account: &str, audience: &str) -> String {
        self.project(
            name,
            &[("ca.crt", &self.ca), ("token", &self.token(account, audience))],
        )
    }

    /// Writes files as the kubelet does: each is a link into `..data`, which is a link that is replaced at once.
    fn project(&self, name: &str, files: &[(&str, &str)]) -> String {
        let volume = self.directory.path().join(name);
        fs::create_dir_all(&volume).unwrap();
        let version = tempfile::Builder::new()
            .prefix("..")
            .tempdir_in(&volume)
            .unwrap()
            .keep();
        for (file, text) in files {
            fs::write(version.join(file), text).unwrap();
        }
        let previous = fs::read_link(volume.join("..data")).ok();
        symlink(version, volume.join("..new")).unwrap();
        fs::rename(volume.join("..new"), volume.join("..data")).unwrap();
        match previous {
            Some(previous) => fs::remove_dir_all(previous).unwrap(),
            None => {
                for (file, _) in files {
                    symlink(PathBuf::from("..data").join(file), volume.join(file)).unwrap();
                }
            }
        }
        volume.display().to_string()
    }

    /// Volumes with one file, and their errors.
    fn halves(&self) -> [(String, &'static str); 2] {
        let token = self.token("shop/checkout", AUDIENCE);
        [
            (
                self.project("only-ca", &[("ca.crt", &self.ca)]),
                "has ca.crt but no token",
            ),
            (
                self.project("only-token", &[("token", &token)]),
                "has token but no ca.crt",
            ),
        ]
    }

    /// Restarts the closed cluster so that neither file of the volume `name` works, and replaces both meanwhile. The new
    /// certificate for clients is for these hosts.
    async fn replace_ca_and_token(&mut self, name: &str, hosts: &[&str]) {
        self.closed.kill_all().await;
        self.ca = serve(&self.certificates, LATER_AUDIENCE, hosts);
        self.mount(name, "shop/checkout", LATER_AUDIENCE);
        self.closed.start_all();
        self.closed.wait_until_ready().await;
    }

    /// One client for each kind of refusal, after [`Self::replace_ca_and_token`] with only the host `localhost`.
    async fn refused_clients(&self) -> Vec<RefusedClient> {
        let address = self.address().await;
        let valid = self.mount("valid", "shop/checkout", LATER_AUDIENCE);
        let other_ca = fs::read_to_string(self.certificates.path("client-ca.crt")).unwrap();
        let token = self.token("shop/checkout", LATER_AUDIENCE);
        let untrusting = self.project("untrusting", &[("ca.crt", &other_ca), ("token", &token)]);
        let refused = |address: &str, volume: &str, words: &[&str]| RefusedClient {
            address: address.to_owned(),
            volume: volume.to_owned(),
            words: words.iter().map(ToString::to_string).collect(),
        };
        vec![
            refused(&address, &untrusting, &["not trusted here", &untrusting]),
            refused(
                &address.replace("localhost", "127.0.0.1"),
                &valid,
                &["is not for 127.0.0.1", &valid],
            ),
            refused(&self.open_address(), &valid, &["without TLS", "http://", &valid]),
            refused(
                &format!("http://{address}"),
                &valid,
                &["http://", "/var/run/secrets/raftlog.io"],
            ),
            refused(&address, "", &["http://", "/var/run/secrets/raftlog.io"]),
            refused(
                &address,
                &self.mount("foreign", "other/app", LATER_AUDIENCE),
                &["serviceAccount: other/app"],
            ),
            refused(
                &address,
                &self.mount("misdirected", "shop/checkout", AUDIENCE),
                &[LATER_AUDIENCE],
            ),
        ]
    }
}

impl RefusedClient {
    fn check(&self, what: &str, message: &str) {
        for words in &self.words {
            assert!(
                message.contains(words),
                "{what} at {} lacks {words:?}: {message}",
                self.address
            );
        }
        assert!(!message.contains('\n'), "{what} has several lines: {message}");
        assert!(!message.contains("eyJ"), "{what} quotes the token");
    }
}

/// Writes the rules, and a certificate for clients with these names. Returns its new CA.
fn serve(certificates: &TestCertificates, audience: &str, names: &[&str]) -> String {
    let now = SystemTime::now();
    let ca = CertificateAuthority::create(audience, now).unwrap();
    let names: Vec<String> = names.iter().map(ToString::to_string).collect();
    let pair = ca
        .issue("serving", &names, CertificatePurpose::Member, now)
        .unwrap();
    certificates.write("serving.crt", &pair.certificate);
    certificates.write("serving.key", &pair.key);
    let rules = "[{who: {serviceAccount: shop/checkout}, may: [submit, read, consume, backup]}]";
    let access =
        format!("{{peers: require, clients: allow, tokens: {{audience: {audience}}}, rules: {rules}}}");
    certificates.write("access.yaml", &access);
    ca.pair().certificate.clone()
}
