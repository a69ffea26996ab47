//! Buckets with the rules that AWS has and the real server of the other tests lacks.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use axum::http::Method;
use axum::http::request::Parts;
use processes::binaries;
use processes::cluster::{TestCluster, TestClusterConfig};
use processes::process::{self, FinishedProcess};

use super::stand_in::{self, S3, header};
use super::{URL, json, submit};

async fn start() -> TestCluster {
    let cluster = TestCluster::start(TestClusterConfig::quick().of(1)).await;
    submit(&cluster, 3).await;
    cluster
}

async fn archive(
    cluster: &TestCluster,
    endpoint: &str,
    flags: &[&str],
    more: &[(&str, &str)],
) -> FinishedProcess {
    let variables = [
        ("AWS_ENDPOINT_URL", endpoint),
        ("AWS_ACCESS_KEY_ID", "id"),
        ("AWS_SECRET_ACCESS_KEY", "key"),
        ("AWS_REGION", "us-east-1"),
    ];
    let arguments = cluster.with_addresses(&[&["archive", "--to", URL], flags].concat());
    process::run_with(
        binaries::path("raftctl"),
        &arguments,
        &[&variables, more].concat(),
        &[],
    )
    .await
}

#[test_support::test]
async fn checksums_are_sent_only_to_a_bucket_that_needs_them() {
    let cluster = start().await;
    for is_locked in [true, false] {
        let store = stand_in::start(S3, move |request: &Parts| {
            let has_checksum = header(request, "x-amz-checksum-sha256").is_some();
            let rejection = if is_locked {
                (400, "InvalidRequest", "")
            } else {
                (501, "NotImplemented", "")
            };
            (request.method == Method::PUT && has_checksum != is_locked).then_some(rejection)
        })
        .await;
        archive(&cluster, &store, &["--once"], &[])
            .await
            .expect(0, &["archived a snapshot"]);
    }
}

#[test_support::test]
async fn an_erasure_finishes_with_either_form_of_etag_or_the_first_start_warns() {
    let options = TestClusterConfig::quick()
        .of(1)
        .with_node_flags(&["--allow-erasure"]);
    let cluster = TestCluster::start(options).await;
    submit(&cluster, 3).await;
    let mut usable = Vec::new();
    for (accepted, rejection) in [
        (Some("\"1\""), (412, "PreconditionFailed", "")),
        (Some("1"), (412, "PreconditionFailed", "")),
        (Some("1"), (400, "InvalidArgument", "")),
        (None, (412, "PreconditionFailed", "")),
        (None, (403, "AccessDenied", "")),
    ] {
        let store = stand_in::start(S3, move |request: &Parts| {
            let tag = header(request, "if-match")?;
            (Some(tag) != accepted).then_some(rejection)
        })
        .await;
        let said = archive(&cluster, &store, &["--once"], &[])
            .await
            .expect(0, &[])
            .text();
        assert_eq!(said.contains("If-Match"), accepted.is_none(), "{said}");
        if accepted.is_some() {
            usable.push(store);
        }
    }
    cluster
        .raftctl(&["erase", "--index=2", "--yes", "--wait", "--gone=archive"])
        .await
        .expect(0, &[]);
    for store in usable {
        archive(&cluster, &store, &["--once", "--erase-after=0s"], &[])
            .await
            .expect(0, &["removed the data of erasure"]);
    }
}

#[test_support::test]
async fn bucket_may_require_server_side_encryption() {
    let cluster = start().await;
    let variables = [
        ("AWS_SERVER_SIDE_ENCRYPTION", "aws:kms\n"),
        ("AWS_SSE_KMS_KEY_ID", "alias/a"),
    ];
    for (flags, variables, required) in [
        (
            &["--once", "--sse", "AES256"][..],
            &[][..],
            [Some("AES256"), None],
        ),
        (
            &["--once", "--sse-kms-key-id", "alias/a"],
            &[],
            [Some("aws:kms"), Some("alias/a")],
        ),
        (&["--once"], &variables, [Some("aws:kms"), Some("alias/a")]),
    ] {
        let store = stand_in::start(S3, move |request: &Parts| {
            let names = [
                "x-amz-server-side-encryption",
                "x-amz-server-side-encryption-aws-kms-key-id",
            ];
            let is_denied =
                request.method == Method::PUT && names.map(|name| header(request, name)) != required;
            is_denied.then_some((403, "AccessDenied", "an explicit deny"))
        })
        .await;
        let rejected = archive(&cluster, &store, &["--once"], &[]).await;
        rejected.expect(1, &["an explicit deny", "--sse", "kms:GenerateDataKey"]);
        assert!(!rejected.stderr[0].contains("s3:ListBucket"), "{rejected:?}");
        archive(&cluster, &store, flags, variables)
            .await
            .expect(0, &["archived a snapshot"]);
    }
}

/// The mock bucket is the proxy, so that no name is resolved.
#[test_support::test]
async fn bucket_may_require_its_name_in_the_host() {
    let cluster = start().await;
    let store = stand_in::start(S3, |request: &Parts| {
        let is_hosted =
            header(request, "host") == Some("backups.s3.invalid") && !request.uri.path().contains("backups");
        (!is_hosted).then_some((403, "SecondLevelDomainForbidden", ""))
    })
    .await;
    let endpoint = "http://s3.invalid";
    let proxy = [("HTTP_PROXY", &*store)];
    archive(&cluster, endpoint, &["--once"], &proxy)
        .await
        .expect(1, &["--virtual-hosted"]);
    for command in ["--once", "verify"] {
        archive(&cluster, endpoint, &["--virtual-hosted", command], &proxy)
            .await
            .expect(0, &[]);
    }
}

#[test_support::test]
async fn request_timeout_is_retried() {
    let cluster = start().await;
    let writes = Arc::new(AtomicU32::new(0));
    let store = stand_in::start(S3, move |request: &Parts| {
        let is_rejected = request.method == Method::PUT && writes.fetch_add(1, Ordering::Relaxed) < 3;
        is_rejected.then_some((400, "RequestTimeout", ""))
    })
    .await;
    archive(&cluster, &store, &["--once"], &[])
        .await
        .expect(0, &["archived a snapshot"]);
}

#[test_support::test]
async fn old_object_that_cannot_be_read_is_named_and_left_out() {
    const OLDEST: &str = "log/00000000000000000001";
    for (rejection, words) in [
        ((403, "InvalidObjectState", ""), "cold storage"),
        (
            (400, "KMS.DisabledException", "the key is disabled"),
            "the key is disabled",
        ),
    ] {
        let cluster = start().await;
        let is_old = Arc::new(AtomicBool::new(false));
        let has_aged = Arc::clone(&is_old);
        let store = stand_in::start(S3, move |request: &Parts| {
            (has_aged.load(Ordering::Relaxed) && request.uri.path().ends_with(OLDEST)).then_some(rejection)
        })
        .await;
        let run = async |flags: &[&str]| archive(&cluster, &store, flags, &[]).await;
        run(&["--once"]).await.expect(0, &[]);
        submit(&cluster, 3).await;
        run(&["--once"]).await.expect(0, &[]);
        is_old.store(true, Ordering::Relaxed);

        let listed = run(&["list", "-o", "json"]).await;
        assert_eq!(json(listed.expect(0, &[OLDEST, words]))["restorable_to"], 6);
        run(&["verify"])
            .await
            .expect(1, &[OLDEST, "all others are intact"]);
        run(&["read"]).await.expect(1, &[OLDEST, words]);
        let directory = cluster.directory().join("restored").display().to_string();
        let restored = run(&[
            "restore",
            "--data-dir",
            &directory,
            "--id",
            "1",
            "--yes",
            "-o",
            "json",
        ])
        .await;
        assert_eq!(json(&restored)["index"], 6);
    }
}
