//! Google Cloud Storage, Azure Blob Storage, and metadata services. Every server is on loopback, and its address is always given.

use std::fs;
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use axum::http::request::Parts;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use processes::binaries;
use processes::certificates::TestCertificates;
use processes::cluster::{TestCluster, TestClusterConfig};
use processes::process::{self, FinishedProcess, TestProcess};
use processes::wait::eventually;
use ring::hmac;
use test_support::requirements;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::stand_in::{self, GOOGLE, header};
use super::{json, servers, submit};

const ACCOUNT: (&str, &str) = ("AZURE_STORAGE_ACCOUNT_NAME", "shop");
const ACCOUNT_KEY: &[u8] = b"a key of the test";

/// Runs `raftctl archive` in an empty home directory.
async fn archive(arguments: &[String], variables: &[(&str, &str)]) -> FinishedProcess {
    let home = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a directory");
    let variables = [&[("HOME", home.path().to_str().expect("UTF-8"))], variables].concat();
    process::run_with(binaries::path("raftctl"), arguments, &variables, &[]).await
}

async fn list(url: &str, flags: &[&str], variables: &[(&str, &str)]) -> FinishedProcess {
    let arguments = ["archive", "list", url].into_iter().chain(flags.iter().copied());
    archive(&arguments.map(str::to_owned).collect::<Vec<_>>(), variables).await
}

/// Archives three times, deletes old objects, checks the rest and restores its end.
async fn use_archive(cluster: &TestCluster, url: &str, variables: &[(&str, &str)]) {
    let run = async |flags: &[&str]| {
        archive(
            &cluster.with_addresses(&[&["archive", "--to", url], flags].concat()),
            variables,
        )
        .await
    };
    let mut said = String::new();
    for _ in 0..3 {
        submit(cluster, 2).await;
        said += &run(&["--once", "--snapshot-every", "1ms", "--keep", "1ms"])
            .await
            .expect(0, &[])
            .text();
    }
    assert!(
        said.contains("\ndeleted ") && !said.contains("old objects remain"),
        "{said}"
    );
    run(&["verify"]).await.expect(0, &["intact"]);
    let directory = tempfile::tempdir_in(cluster.directory()).expect("a directory");
    let directory = directory.path().to_str().expect("UTF-8");
    let restored = json(
        &run(&[
            "restore",
            "--data-dir",
            directory,
            "--id",
            "1",
            "--yes",
            "-o",
            "json",
        ])
        .await,
    );
    let status = cluster.status(1).await.expect("it runs");
    assert_eq!(restored["running_hash"], format!("{:016x}", status.running_hash));
}

#[test_support::test]
async fn archive_in_google_cloud_storage_is_restored() {
    let generate = ["genpkey", "-algorithm", "RSA", "-pkeyopt", "rsa_keygen_bits:2048"];
    let private_key = process::run(&requirements::binary("openssl"), &generate, &[]).await;
    let key = serde_json::json!({
        "type": "service_account",
        "private_key": private_key.expect(0, &[]).text(),
        "private_key_id": "1",
        "client_email": "archiver@shop.invalid",
    });
    let store = stand_in::start(GOOGLE, |request: &Parts| {
        let has_token = header(request, "authorization").is_some_and(|token| token.starts_with("Bearer eyJ"));
        (!has_token).then_some((401, "AuthenticationRequired", ""))
    })
    .await;
    let cluster = TestCluster::start(TestClusterConfig::quick().of(1)).await;
    let url = "gs://backups/one";
    let text = key.to_string();
    let file = cluster.directory().join("key.json");
    use_archive(
        &cluster,
        url,
        &[("GOOGLE_BASE_URL", &store), ("GOOGLE_SERVICE_ACCOUNT_KEY", &text)],
    )
    .await;
    fs::write(&file, format!("\u{feff}{text}")).expect("it can be written");
    let variables = [("GOOGLE_APPLICATION_CREDENTIALS", file.to_str().expect("UTF-8"))];
    let listed = list(url, &["--endpoint", &store, "-o", "json"], &variables).await;
    assert_eq!(json(&listed)["last"], 6);
}

/// A SAS token for the whole account, with all permissions.
fn sas_token() -> String {
    let signed = format!(
        "{}\nrwdlc\nb\nsco\n\n2200-01-01T00:00:00Z\n\n\n2019-12-12\n",
        ACCOUNT.1
    );
    let signature = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, ACCOUNT_KEY), signed.as_bytes());
    let signature = BASE64_STANDARD.encode(signature).replace('+', "%2B");
    format!("sv=2019-12-12&ss=b&srt=sco&sp=rwdlc&se=2200-01-01T00:00:00Z&sig={signature}")
}

#[test_support::test(ObjectStore)]
async fn archive_in_azurite_is_restored() {
    let program = requirements::binary("azurite-blob");
    let cluster = TestCluster::start(TestClusterConfig::quick().of(1)).await;
    let port = cluster.spare_port(0);
    let key = BASE64_STANDARD.encode(ACCOUNT_KEY);
    let token = sas_token();
    let flags =
        format!("--blobHost 127.0.0.1 --blobPort {port} --inMemoryPersistence --disableTelemetry --silent");
    let flags = flags.split(' ').collect::<Vec<_>>();
    let accounts = format!("{}:{key}", ACCOUNT.1);
    let _azurite = TestProcess::spawn_with(
        "azurite",
        &program,
        &flags,
        &[("AZURITE_ACCOUNTS", &accounts)],
        Stdio::null(),
    );
    let mut stream = eventually("Azurite to listen", async || {
        TcpStream::connect(("127.0.0.1", port))
            .await
            .map_err(|error| error.to_string())
    })
    .await;
    let create = format!(
        "PUT /shop/backups?restype=container&{token} HTTP/1.1\r\nhost: 127.0.0.1\r\nconnection: close\r\n\r\n"
    );
    stream.write_all(create.as_bytes()).await.expect("it is sent");
    let mut created = String::new();
    stream.read_to_string(&mut created).await.expect("an answer");
    assert!(created.starts_with("HTTP/1.1 201"), "{created}");

    let endpoint = format!("http://127.0.0.1:{port}/shop");
    let connection = format!("AccountName=shop;AccountKey={key};BlobEndpoint={endpoint};");
    use_archive(
        &cluster,
        "az://backups/one",
        &[("AZURE_STORAGE_CONNECTION_STRING", &connection)],
    )
    .await;
    for (url, variable, code, words) in [
        (
            "az://backups/one",
            ("AZURE_STORAGE_SAS_TOKEN", &*token),
            0,
            " to 6",
        ),
        (
            "az://backups/one",
            ("AZURE_STORAGE_ACCOUNT_KEY", "d3Jvbmc="),
            1,
            "check the key",
        ),
        (
            "az://other",
            ("AZURE_STORAGE_ACCOUNT_KEY", &key),
            1,
            "create the container",
        ),
    ] {
        list(url, &["--endpoint", &endpoint], &[ACCOUNT, variable])
            .await
            .expect(code, &[words]);
    }
}

/// A store that denies everything, and says whether the request had the issued credentials.
async fn denying_store() -> String {
    servers::http(|head| {
        let is_issued = servers::header(head, "authorization").is_some_and(|value| value.contains("issued"));
        (
            403,
            format!("<Code>AccessDenied</Code><Message>right credentials: {is_issued}</Message>"),
        )
    })
    .await
}

#[test_support::test]
async fn metadata_services_are_asked_only_with_the_flag() {
    const ISSUED: &str = r#"{"access_token": "issued", "expires_in": 3600, "expires_on": "4000000000",
        "AccessKeyId": "issued", "SecretAccessKey": "a", "Token": "b", "Expiration": "2200-01-01T00:00:00Z"}"#;
    let requests = Arc::new(AtomicU32::new(0));
    let counted = Arc::clone(&requests);
    let service = servers::http(move |head| {
        counted.fetch_add(1, Ordering::Relaxed);
        let is_word = head.contains("/api/token ") || head.contains("/security-credentials/ ");
        (200, if is_word { "word" } else { ISSUED }.to_owned())
    })
    .await;
    let store = denying_store().await;
    let addresses = [
        ("AWS_EC2_METADATA_SERVICE_ENDPOINT", &*service),
        ("GCE_METADATA_HOST", service.trim_start_matches("http://")),
        ("AZURE_MSI_ENDPOINT", &service),
        ACCOUNT,
    ];
    let allowed = [&addresses[..], &[("RAFTCTL_METADATA_CREDENTIALS", "true")]].concat();
    for url in ["s3://backups", "gs://backups", "az://backups"] {
        requests.store(0, Ordering::Relaxed);
        let rejected = list(url, &["--endpoint", &store], &addresses).await;
        rejected.expect(1, &["there are no credentials", "--metadata-credentials"]);
        assert_eq!(requests.load(Ordering::Relaxed), 0, "{url}");
        let with_flag = list(url, &["--endpoint", &store, "--metadata-credentials"], &addresses).await;
        with_flag.expect(1, &["right credentials: true"]);
        list(url, &["--endpoint", &store], &allowed)
            .await
            .expect(1, &["right credentials: true"]);
    }
}

#[test_support::test]
async fn workload_identity_of_azure_is_exchanged_or_its_refusal_is_shown() {
    let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a directory");
    let certificates = TestCertificates::create(&directory.path().join("tls"));
    let ca = certificates.path("peer-ca.crt");
    let token = directory.path().join("token");
    fs::write(&token, "a-federated-token").expect("it can be written");
    let store = denying_store().await;
    for (status, body, words) in [
        (
            200,
            r#"{"access_token": "issued", "expires_in": 3600}"#,
            "right credentials: true",
        ),
        (
            401,
            r#"{"error": "invalid_client", "error_description": "no match for a-federated-token"}"#,
            "no match for [hidden]",
        ),
    ] {
        let authority = servers::https(&certificates, move |_| (status, body.to_owned())).await;
        let variables = [
            ACCOUNT,
            ("AZURE_AUTHORITY_HOST", &authority),
            ("AZURE_CLIENT_ID", "client"),
            ("AZURE_TENANT_ID", "tenant"),
            ("AZURE_FEDERATED_TOKEN_FILE", token.to_str().expect("UTF-8")),
            ("SSL_CERT_FILE", ca.to_str().expect("UTF-8")),
        ];
        list("az://backups", &["--endpoint", &store], &variables)
            .await
            .expect(1, &[words]);
    }
}
