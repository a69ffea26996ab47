//! Credentials from the service of a container platform, which a server on loopback mocks.

use std::fs;

use processes::s3::{KEY, SECRET};
use tokio::sync::watch;

use super::{URL, json, servers, start, submit, wait_for};

#[test_support::test(ObjectStore)]
async fn archiver_continues_once_expired_credentials_are_renewed() {
    let (cluster, s3) = start().await;
    let (state, current) = watch::channel(("first-token", KEY));
    let service = servers::http(move |head| {
        let (token, key) = *current.borrow();
        if servers::header(head, "authorization") != Some(token) {
            return (403, String::new());
        }
        // The credentials have already expired, so they are renewed for every request.
        let issued = serde_json::json!({"AccessKeyId": key, "SecretAccessKey": SECRET, "Expiration": "2020-01-01T00:00:00Z"});
        (200, issued.to_string())
    }).await;
    let home = cluster.directory().display().to_string();
    let token_file = format!("{home}/token");
    fs::write(&token_file, "first-token\n").expect("it can be written");
    let variables = |token| {
        [
            ("HOME", home.as_str()),
            ("AWS_ACCESS_KEY_ID", ""),
            ("AWS_SECRET_ACCESS_KEY", ""),
            ("AWS_CONTAINER_CREDENTIALS_FULL_URI", &service),
            token,
        ]
    };
    let flags = ["--to", URL, "--flush-interval", "20ms"];
    let mut archiver = s3.start_archive_with(
        "archiver",
        &cluster,
        &flags,
        &variables(("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", token_file.as_str())),
    );
    wait_for(&mut archiver, 0, "archiving cluster").await;

    for (last, expired, words) in [
        (3, ("second-token", KEY), "403"),
        (6, ("second-token", "expired"), "access key"),
    ] {
        let mark = archiver.mark();
        state.send_replace(expired);
        submit(&cluster, 3).await;
        let failing = wait_for(&mut archiver, mark, "trying again").await;
        assert!(
            failing.contains(words) && !failing.contains("-token"),
            "{failing}"
        );
        fs::write(&token_file, "second-token").expect("it can be written");
        state.send_replace(("second-token", KEY));
        wait_for(
            &mut archiver,
            mark,
            &format!("archived the operations up to {last}"),
        )
        .await;
    }
    wait_for(&mut archiver, 0, "archived a snapshot").await;
    let variables = variables(("AWS_CONTAINER_AUTHORIZATION_TOKEN", "second-token"));
    let verified = json(
        &s3.archive_with(&cluster, &["verify", URL, "-o", "json"], &variables)
            .await,
    );
    assert_eq!(verified["operations"], 6, "{verified}");
}
