//! Hierarchies of CAs, renewals, and files as people save them.

use std::fs;
use std::path::PathBuf;
use std::sync::Arc;

use prometheus_client::registry::Registry;
use raftlog_tls::{
    ClientCertIdentity, PortAudience, TlsClient, TlsFiles, TlsMode, TlsModes, TlsReloader, ca_certificates,
    key_pair, web,
};
use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use rustls::pki_types::UnixTime;
use tempfile::TempDir;
use time::{Duration, OffsetDateTime};
use tokio::io::AsyncReadExt as _;
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::{TlsAcceptor, TlsConnector};

const HOST: &str = "127.0.0.1";

/// A certificate with its key.
struct TestCertificate {
    /// With its intermediate CAs.
    chain: String,
    certificate: String,
    is_root: bool,
    issuer: Issuer<'static, KeyPair>,
}

type CertParamsEdit = fn(&mut CertificateParams);

fn make(
    name: &str,
    by: Option<&TestCertificate>,
    change: impl FnOnce(&mut CertificateParams),
) -> TestCertificate {
    let mut params = CertificateParams::new([HOST.to_owned()]).expect("an address");
    params.distinguished_name.push(DnType::CommonName, name);
    params.not_after = in_days(365);
    change(&mut params);
    let key = KeyPair::generate().expect("a key");
    let signed = by.map_or_else(
        || params.self_signed(&key),
        |by| params.signed_by(&key, &by.issuer),
    );
    let certificate = signed.expect("a certificate").pem();
    TestCertificate {
        chain: certificate.clone() + by.filter(|by| !by.is_root).map_or("", |by| &by.chain),
        certificate,
        is_root: by.is_none(),
        issuer: Issuer::new(params, key),
    }
}

fn as_authority(params: &mut CertificateParams) {
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
}

fn authority(name: &str, by: Option<&TestCertificate>) -> TestCertificate {
    make(name, by, as_authority)
}

fn leaf(name: &str, by: &TestCertificate) -> TestCertificate {
    make(name, Some(by), |_| {})
}

fn in_days(days: i64) -> OffsetDateTime {
    OffsetDateTime::now_utc() + Duration::days(days)
}

fn elsewhere(params: &mut CertificateParams) {
    let other = CertificateParams::new(["elsewhere.test".to_owned()]);
    params.subject_alt_names = other.expect("a name").subject_alt_names;
}

struct TestCertDirectory(TempDir);

impl TestCertDirectory {
    fn new() -> Self {
        Self(tempfile::tempdir().expect("a directory"))
    }

    fn write(&self, name: &str, contents: impl AsRef<[u8]>) -> PathBuf {
        let path = self.0.path().join(name);
        fs::write(&path, contents).expect("a file");
        path
    }

    fn pair(&self, name: &str, made: &TestCertificate) -> (PathBuf, PathBuf) {
        let key = self.write(&format!("{name}.key"), made.issuer.key().serialize_pem());
        (self.write(&format!("{name}.crt"), &made.chain), key)
    }

    /// The files of a node.
    fn member(
        &self,
        own: &TestCertificate,
        peers: &TestCertificate,
        clients: Option<&TestCertificate>,
    ) -> TlsFiles {
        let (certificate, key) = self.pair("member", own);
        TlsFiles {
            peer_cert: Some(certificate),
            peer_key: Some(key),
            peer_ca: Some(self.write("peers.crt", &peers.certificate)),
            client_ca: clients.map(|clients| self.write("clients.crt", &clients.certificate)),
            for_dialing: true,
            peer_host: Some(HOST.to_owned()),
            ..TlsFiles::default()
        }
    }

    /// The files of a server that only has clients.
    fn server(&self, own: &TestCertificate) -> TlsFiles {
        let (certificate, key) = self.pair("serving", own);
        TlsFiles {
            serving_cert: vec![certificate],
            serving_key: vec![key],
            client_hosts: vec![HOST.to_owned()],
            ..TlsFiles::default()
        }
    }
}

fn start(files: TlsFiles) -> TlsReloader {
    let peers = files.peer_ca.as_ref().map_or(TlsMode::Off, |_| TlsMode::Require);
    let clients = TlsMode::Require;
    let security = TlsReloader::new(files, TlsModes { peers, clients });
    security.load(None, None).expect("usable files");
    security
}

fn identify(security: &TlsReloader, made: &TestCertificate) -> ClientCertIdentity {
    let chain = web::ca_certificates_in(made.chain.as_bytes()).expect("a chain");
    security.current().identify(&chain, UnixTime::now())
}

/// A connection to a server with this certificate.
async fn connection(own: &TestCertificate) -> TcpStream {
    let security = start(TestCertDirectory::new().server(own));
    let config = security.current().server(PortAudience::Clients).cloned();
    let acceptor = TlsAcceptor::from(config.expect("TLS is on"));
    let listener = TcpListener::bind((HOST, 0)).await.expect("a port");
    let stream = TcpStream::connect(listener.local_addr().expect("its address")).await;
    let (accepted, _) = listener.accept().await.expect("a client");
    tokio::spawn(acceptor.accept(accepted));
    stream.expect("a connection")
}

#[tokio::test]
async fn chain_through_the_client_ca_is_never_a_member() {
    let root = authority("root", None);
    let members = authority("members", Some(&root));
    let policy = authority("policy", Some(&root));
    let clients = authority("clients", Some(&policy));
    let below = authority("team", Some(&clients));
    let member = leaf("node", &members);
    let directory = TestCertDirectory::new();
    let security = start(directory.member(&member, &root, Some(&clients)));
    assert_eq!(
        (identify(&security, &member), security.problem()),
        (ClientCertIdentity::Member, None)
    );
    let dialer = security.current().client().unwrap().clone();
    dialer.connect(HOST, connection(&member).await).await.unwrap();
    for reader in [leaf("reader", &clients), leaf("reader", &below)] {
        assert!(matches!(
            identify(&security, &reader),
            ClientCertIdentity::Client(_)
        ));
        let as_server = dialer.connect(HOST, connection(&reader).await).await;
        assert!(as_server.unwrap_err().to_string().contains("not trusted"));
    }

    // A new client CA revokes the clients of the old one.
    for name in ["second", "third"] {
        directory.write("clients.crt", authority(name, Some(&policy)).certificate);
        security.load(None, None).unwrap();
        assert!(matches!(
            identify(&security, &leaf("reader", &clients)),
            ClientCertIdentity::Rejected(_)
        ));
    }

    // The peer CA may be below the client CA: the nearest CA decides.
    let security = start(directory.member(&member, &members, Some(&root)));
    assert_eq!(identify(&security, &member), ClientCertIdentity::Member);
    assert!(matches!(
        identify(&security, &leaf("reader", &clients)),
        ClientCertIdentity::Client(_)
    ));
}

#[test]
fn renewal_that_others_would_refuse_leaves_the_previous_certificate_in_force() {
    let peers = authority("peers", None);
    let other = authority("other", None);
    let ended = make("ended", Some(&peers), |params| {
        as_authority(params);
        params.not_after = in_days(-1);
    });
    let directory = TestCertDirectory::new();
    let good = leaf("node", &peers);
    // The last column: whether a certificate that only serves clients is rejected as well.
    let cases: [(&TestCertificate, CertParamsEdit, &str, bool); 7] = [
        (
            &peers,
            |params| params.not_after = in_days(-1),
            "has expired",
            true,
        ),
        (
            &peers,
            |params| params.not_before = in_days(1),
            "not valid yet",
            true,
        ),
        (&peers, elsewhere, "is not for 127.0.0.1", true),
        (
            &peers,
            |params| params.extended_key_usages = vec![ClientAuth],
            "serverAuth",
            true,
        ),
        (
            &peers,
            |params| params.extended_key_usages = vec![ServerAuth],
            "clientAuth",
            false,
        ),
        (&other, |_| {}, "issuer", false),
        (&ended, |_| {}, "intermediate CA that has expired", true),
    ];
    for (by, change, words, also_for_clients) in cases {
        let wrong = make("node", Some(by), change);
        let member = start(directory.member(&good, &peers, None));
        let server = start(directory.server(&good));
        let before = member.current();
        let files = directory.member(&wrong, &peers, None);
        let error = member.load(None, None).unwrap_err().to_string();
        assert!(
            error.contains(words) && error.contains("member.crt"),
            "{words}: {error}"
        );
        assert!(Arc::ptr_eq(&before, &member.current()), "{words}");
        directory.server(&wrong);
        assert_eq!(server.load(None, None).is_err(), also_for_clients, "{words}");

        // A process that starts with it says so, and accepts both a correction and a renewal that is no worse.
        let restarted = start(files);
        assert!(restarted.problem().unwrap().contains(words), "{words}");
        directory.pair("member", &make("node", Some(by), change));
        restarted.load(None, None).unwrap();
        directory.pair("member", &good);
        restarted.load(None, None).unwrap();
        assert_eq!(restarted.problem(), None, "{words}");
    }

    let member = start(directory.member(&good, &peers, None));
    directory.write("peers.crt", &other.certificate);
    assert!(
        member
            .load(None, None)
            .unwrap_err()
            .to_string()
            .contains("--tls-ca")
    );
    directory.pair("member", &leaf("node", &other));
    member
        .load(None, None)
        .expect("CA and certificate are replaced together");
}

#[test]
fn replicator_keeps_a_name_as_it_does_not_know_which_its_node_uses() {
    let peers = authority("peers", None);
    let directory = TestCertDirectory::new();
    let security = start(TlsFiles {
        for_dialing: false,
        peer_host: None,
        ..directory.member(&leaf("replicator", &peers), &peers, None)
    });
    let for_servers: CertParamsEdit = |params| params.extended_key_usages = vec![ServerAuth];
    directory.pair("member", &make("replicator", Some(&peers), for_servers));
    security.load(None, None).unwrap();
    directory.pair("member", &make("replicator", Some(&peers), elsewhere));
    assert!(
        security
            .load(None, None)
            .unwrap_err()
            .to_string()
            .contains("no name of its previous version")
    );
}

#[test]
fn certificate_that_expires_in_use_is_reported() {
    let peers = authority("peers", None);
    let directory = TestCertDirectory::new();
    let brief = make("node", Some(&peers), |params| {
        params.not_after = in_days(0) + Duration::SECOND;
    });
    let security = start(directory.member(&brief, &peers, None));
    let until = in_days(0) + Duration::seconds(20);
    while security.problem().is_none() && in_days(0) < until {
        std::thread::sleep(std::time::Duration::from_millis(50));
        security.recheck_validity();
    }
    assert!(security.problem().unwrap().contains("has expired"));
    let reported = security.current();
    security.recheck_validity();
    assert!(Arc::ptr_eq(&reported, &security.current()), "nothing has changed");
}

#[test]
fn client_keeps_its_certificate_if_the_renewed_one_is_worse() {
    let clients = authority("clients", None);
    let directory = TestCertDirectory::new();
    let client = |change: CertParamsEdit| {
        let (certificate, key) = directory.pair("client", &make("shop", Some(&clients), change));
        TlsClient::new(&[], Some(Arc::new(key_pair(&certificate, &key).unwrap()))).unwrap()
    };
    let good = client(|_| {});
    let expired = client(|params| params.not_after = in_days(-1));
    assert!(good.may_replace(&expired) && client(elsewhere).may_replace(&good));
    assert!(!expired.may_replace(&good));
    assert!(!client(|params| params.extended_key_usages = vec![ServerAuth]).may_replace(&good));
}

#[test]
fn expiry_metric_covers_intermediates_and_authorities() {
    let soon = in_days(3);
    for brief in ["root", "members", "clients"] {
        let ca = |name, by| {
            make(name, by, |params| {
                as_authority(params);
                params.not_after = if name == brief { soon } else { in_days(900) };
            })
        };
        let root = ca("root", None);
        let clients = ca("clients", None);
        let member = leaf("node", &ca("members", Some(&root)));
        let security = start(TestCertDirectory::new().member(&member, &root, Some(&clients)));
        let mut registry = Registry::default();
        let mut text = String::new();
        security.register(&mut registry);
        prometheus_client::encoding::text::encode(&mut text, &registry).unwrap();
        let line = format!("raftlog_certificate_expiry_seconds {}\n", soon.unix_timestamp());
        assert!(text.contains(&line), "{brief}: {text}");
        let own = security.current().expires().unwrap();
        assert!(
            own > in_days(364).unix_timestamp(),
            "the operator needs that of the certificate"
        );
    }
}

#[test]
fn bundles_and_pairs_are_read_however_they_were_saved() {
    let root = authority("root", None);
    let directory = TestCertDirectory::new();
    let member = leaf("node", &authority("members", Some(&root)));
    let (certificate, key) = directory.pair("plain", &member);
    let expected = ca_certificates(&certificate).unwrap();
    let (first, second) = member.chain.split_at(member.certificate.len());
    let saved: [fn(&str) -> Vec<u8>; 5] = [
        |text| format!("\u{feff}{text}").into(),
        |text| {
            format!("\u{feff}{text}")
                .encode_utf16()
                .flat_map(u16::to_le_bytes)
                .collect()
        },
        |text| text.replace('\n', " \r\n").into(),
        |text| format!("\n  {}", text.replace('\n', "\n  ")).into(),
        |text| text.trim_end().into(),
    ];
    for (number, save) in saved.into_iter().enumerate() {
        let key = directory.write("saved.key", save(&member.issuer.key().serialize_pem()));
        for joined in [[save(first), save(second)], [first.into(), save(second)]] {
            let pair = key_pair(&directory.write("saved.crt", joined.concat()), &key);
            assert_eq!(pair.unwrap().cert, expected, "{number}");
        }
    }
    let reversed = directory.write("reversed.crt", [&root.certificate, second, first].concat());
    assert_eq!(key_pair(&reversed, &key).unwrap().cert[..2], expected);
    let error = ca_certificates(&directory.write("der.crt", &expected[0])).unwrap_err();
    assert!(error.to_string().contains("DER"), "{error}");
}

#[tokio::test]
async fn self_signed_server_is_trusted_by_its_own_certificate() {
    let cases: [(CertParamsEdit, &str, Option<&str>); 6] = [
        (|_| {}, HOST, None),
        (|_| {}, "localhost", Some("is not for localhost")),
        (|params| params.subject_alt_names.clear(), "localhost", None),
        (
            |params| params.subject_alt_names.clear(),
            HOST,
            Some("is not for 127.0.0.1"),
        ),
        (|params| params.not_after = in_days(-1), HOST, Some("has expired")),
        (
            |params| params.extended_key_usages = vec![ClientAuth],
            HOST,
            Some("invalid"),
        ),
    ];
    for (change, host, words) in cases {
        let own = make("localhost", None, |params| {
            as_authority(params);
            change(params);
        });
        let trusted = web::ca_certificates_in(own.certificate.as_bytes()).unwrap();
        let client = TlsClient::new(&trusted, None).unwrap();
        match (client.connect(host, connection(&own).await).await, words) {
            (Ok(_), None) => {}
            (Err(error), Some(words)) if error.to_string().contains(words) => {}
            (other, _) => panic!("{host}, {words:?}: {other:?}"),
        }
        let connector = TlsConnector::from(Arc::new(web::config(trusted, None).unwrap()));
        let connected = connector
            .connect(host.try_into().unwrap(), connection(&own).await)
            .await;
        assert_eq!(connected.is_ok(), words.is_none(), "{host}, {words:?}");

        let twin = connection(&authority("localhost", None)).await;
        let error = client.connect(HOST, twin).await.unwrap_err();
        assert!(error.to_string().contains("give its CA"), "{error}");
    }
}

#[tokio::test]
async fn large_bundle_is_not_listed_in_the_client_hello() {
    let all: Vec<TestCertificate> = (0..150)
        .map(|number| authority(&format!("Public CA {number}"), None))
        .collect();
    let bundle: String = all.iter().map(|made| made.certificate.as_str()).collect();
    let trusted = web::ca_certificates_in(bundle.as_bytes()).unwrap();
    let listener = TcpListener::bind((HOST, 0)).await.unwrap();
    let stream = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    let client = TlsClient::new(&trusted, None).unwrap();
    tokio::spawn(async move { client.connect(HOST, stream).await });
    let mut header = [0; 5];
    listener
        .accept()
        .await
        .unwrap()
        .0
        .read_exact(&mut header)
        .await
        .unwrap();
    let length = u16::from_be_bytes([header[3], header[4]]);
    assert!(length < 512, "{length} bytes");

    // A member still asks for the certificate of members, on a port that has another for clients.
    let directory = TestCertDirectory::new();
    let files = directory.member(&leaf("node", &all[7]), &all[7], None);
    directory.write("peers.crt", bundle);
    let serving = directory.server(&leaf("serving", &authority("other", None)));
    let settings = start(TlsFiles {
        serving_cert: serving.serving_cert,
        serving_key: serving.serving_key,
        ..files
    })
    .current();
    let stream = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    let acceptor = TlsAcceptor::from(Arc::clone(settings.server(PortAudience::Both).unwrap()));
    tokio::spawn(acceptor.accept(listener.accept().await.unwrap().0));
    settings.client().unwrap().connect(HOST, stream).await.unwrap();
}
