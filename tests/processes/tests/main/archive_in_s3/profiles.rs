//! Profiles in `~/.aws/config`. Servers on loopback stand for S3 and for every other service of AWS.

use std::fs;
use std::sync::{Arc, Mutex};

use processes::binaries;
use processes::certificates::TestCertificates;
use processes::process::{self, FinishedProcess};
use tempfile::TempDir;

use super::{URL, servers};

const CONFIG: &str = "
[profile keys]
aws_access_key_id = own-key
aws_secret_access_key = hush
[profile role]
region = eu-west-3
role_arn = arn:aws:iam::1:role/archiver
source_profile = keys
[profile container]
role_arn = arn:aws:iam::1:role/archiver
credential_source = EcsContainer
[profile instance]
role_arn = arn:aws:iam::1:role/archiver
credential_source = Ec2InstanceMetadata
[profile web]
role_arn = arn:aws:iam::1:role/archiver
web_identity_token_file = /dev/null
[profile sso]
sso_start_url = https://sso.invalid/start
sso_region = eu-west-1
sso_account_id = 1
sso_role_name = archiver
";
/// Its name is the SHA-1 of the start URL.
const SSO_CACHE: &str = ".aws/sso/cache/24259bbb4f9566835fa614515705228e45bf6f67.json";
const SSO_TOKEN: &str = r#"{"accessToken": "hush", "expiresAt": "2200-01-01T00:00:00Z"}"#;
const FROM_SSO: &str =
    r#"{"roleCredentials": {"accessKeyId": "sso-key", "secretAccessKey": "hush", "sessionToken": "hush"}}"#;
const FROM_CONTAINER: &str = r#"{"AccessKeyId": "container-key", "SecretAccessKey": "hush"}"#;
const FROM_STS: &str = "<AssumeRoleResponse><AssumeRoleResult><Credentials><AccessKeyId>role-key</AccessKeyId>\
    <SecretAccessKey>hush</SecretAccessKey><SessionToken>hush</SessionToken><Expiration>2200-01-01T00:00:00Z</Expiration>\
    </Credentials></AssumeRoleResult></AssumeRoleResponse>";

struct MockAws {
    home: TempDir,
    variables: Vec<(&'static str, String)>,
    /// For each request, the service, and the key that signed it with its region.
    requests: Arc<Mutex<Vec<String>>>,
}

impl MockAws {
    async fn start() -> Self {
        let home = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a directory");
        fs::create_dir_all(home.path().join(".aws/sso/cache")).expect("it can be created");
        for (file, text) in [(".aws/config", CONFIG), (SSO_CACHE, SSO_TOKEN)] {
            fs::write(home.path().join(file), text).expect("it can be written");
        }
        let certificates = TestCertificates::create(&home.path().join("tls"));
        let requests = Arc::<Mutex<Vec<String>>>::default();
        let service = |name: &'static str, status, body: &'static str| {
            let requests = Arc::clone(&requests);
            move |head: &str| {
                let scope = head.split_once("Credential=").map_or("", |(_, scope)| scope);
                let signer = scope.split('/').step_by(2).take(2);
                let words: Vec<_> = [name].into_iter().chain(signer).collect();
                requests
                    .lock()
                    .expect("no panic")
                    .push(words.join(" ").trim().to_owned());
                (status, body.to_owned())
            }
        };
        let variables = vec![
            ("HOME", home.path().display().to_string()),
            (
                "AWS_CA_BUNDLE",
                certificates.path("peer-ca.crt").display().to_string(),
            ),
            (
                "AWS_ENDPOINT_URL",
                servers::http(service("s3", 403, "<Code>AccessDenied</Code>")).await,
            ),
            (
                "AWS_ENDPOINT_URL_STS",
                servers::https(&certificates, service("sts", 200, FROM_STS)).await,
            ),
            (
                "AWS_ENDPOINT_URL_SSO",
                servers::https(&certificates, service("sso", 200, FROM_SSO)).await,
            ),
            (
                "AWS_CONTAINER_CREDENTIALS_FULL_URI",
                servers::http(service("container", 200, FROM_CONTAINER)).await,
            ),
            (
                "AWS_EC2_METADATA_SERVICE_ENDPOINT",
                servers::https(&certificates, service("metadata", 404, "")).await,
            ),
            // A request to any other host would end here.
            ("ALL_PROXY", servers::http(service("proxy", 403, "")).await),
            ("NO_PROXY", "127.0.0.1".to_owned()),
            ("RUST_LOG", "trace".to_owned()),
        ];
        Self {
            home,
            variables,
            requests,
        }
    }

    /// Lists the archive, which fails at the latest at S3. Returns the requests too.
    async fn list(&self, more: &[(&'static str, &str)]) -> (FinishedProcess, Vec<String>) {
        let variables = self.variables.iter().map(|(name, value)| (*name, value.as_str()));
        let variables: Vec<_> = variables.chain(more.iter().copied()).collect();
        let listed = process::run_with(
            binaries::path("raftctl"),
            &["archive", "list", URL],
            &variables,
            &[],
        )
        .await;
        assert!(
            !(listed.stderr.concat() + &listed.text()).contains("hush"),
            "{listed:?}"
        );
        (
            listed,
            std::mem::take(&mut self.requests.lock().expect("no panic")),
        )
    }
}

#[test_support::test]
async fn profiles_give_keys_regions_roles_and_sso() {
    let aws = MockAws::start().await;
    for (profile, expected) in [
        ("", &["container", "s3 container-key us-east-1"][..]),
        ("keys", &["s3 own-key us-east-1"]),
        ("role", &["sts own-key eu-west-3", "s3 role-key eu-west-3"]),
        (
            "container",
            &[
                "container",
                "sts container-key us-east-1",
                "s3 role-key us-east-1",
            ],
        ),
        ("sso", &["sso", "s3 sso-key us-east-1"]),
    ] {
        let (listed, requests) = aws.list(&[("AWS_PROFILE", profile)]).await;
        listed.expect(1, &["access is denied"]);
        assert_eq!(requests, expected, "{profile}");
    }
}

#[test_support::test]
async fn metadata_service_is_never_asked_and_no_other_identity_is_used() {
    let aws = MockAws::start().await;
    fs::remove_file(aws.home.path().join(SSO_CACHE)).expect("it exists");
    for (variable, words) in [
        (
            ("AWS_CONTAINER_CREDENTIALS_FULL_URI", ""),
            "there are no credentials",
        ),
        (("AWS_PROFILE", "instance"), "metadata service is never asked"),
        (("AWS_PROFILE", "missing"), "no such profile"),
        (("AWS_PROFILE", "sso"), "aws sso login"),
    ] {
        let (listed, requests) = aws.list(&[variable]).await;
        listed.expect(1, &[words]);
        assert!(requests.is_empty(), "{variable:?}: {requests:?}");
    }
}

#[test_support::test]
async fn roles_need_tls_and_explain_refusals() {
    let aws = MockAws::start().await;
    let plain = servers::http(|_| (200, FROM_STS.to_owned())).await;
    let certificates = TestCertificates::create(&aws.home.path().join("other"));
    let denial = "<Code>AccessDenied</Code><Message>the reason</Message>";
    let denying = servers::https(&certificates, |_| (403, denial.to_owned())).await;
    let ca = certificates.path("peer-ca.crt").display().to_string();
    for (profile, endpoint, ca, words) in [
        ("web", &plain, None, "without TLS"),
        ("role", &plain, None, "without TLS"),
        ("role", &denying, None, "certificate"),
        (
            "role",
            &denying,
            Some(&*ca),
            "403 Forbidden (AccessDenied): the reason",
        ),
    ] {
        let mut variables = vec![("AWS_PROFILE", profile), ("AWS_ENDPOINT_URL_STS", endpoint)];
        variables.extend(ca.map(|ca| ("AWS_CA_BUNDLE", ca)));
        let (listed, requests) = aws.list(&variables).await;
        listed.expect(1, &[words]);
        assert!(requests.is_empty(), "{profile}: {requests:?}");
    }
}

#[test_support::test]
async fn refusal_of_a_web_identity_has_the_message_of_sts_without_the_token() {
    let aws = MockAws::start().await;
    let certificates = TestCertificates::create(&aws.home.path().join("other"));
    let denial = "<Code>AccessDenied</Code><Message>Not authorized with hush-hush-token</Message>";
    let denying = servers::https(&certificates, |_| (403, denial.to_owned())).await;
    let ca = certificates.path("peer-ca.crt");
    let token = aws.home.path().join("token");
    fs::write(&token, "hush-hush-token").expect("it can be written");
    let variables = [
        ("AWS_CA_BUNDLE", ca.to_str().expect("UTF-8")),
        ("AWS_ENDPOINT_URL_STS", &denying),
        ("AWS_ROLE_ARN", "arn:aws:iam::1:role/archiver"),
        ("AWS_WEB_IDENTITY_TOKEN_FILE", token.to_str().expect("UTF-8")),
    ];
    let (listed, _) = aws.list(&variables).await;
    listed.expect(1, &["Not authorized with [hidden]", "trust policy"]);
    assert!(!listed.stderr[0].contains("s3:ListBucket"), "{listed:?}");
}

#[test_support::test]
async fn broken_config_is_a_warning_unless_a_profile_is_chosen() {
    let aws = MockAws::start().await;
    fs::write(aws.home.path().join(".aws/config"), "[default\nhush").expect("it can be written");
    let keys = [
        ("AWS_ACCESS_KEY_ID", "own-key"),
        ("AWS_SECRET_ACCESS_KEY", "hush"),
    ];
    for (variables, expected) in [
        (&[][..], &["container", "s3 container-key us-east-1"][..]),
        (&keys, &["s3 own-key us-east-1"]),
    ] {
        let (listed, requests) = aws.list(variables).await;
        assert_eq!(requests, expected);
        let warning = &listed.stderr[0];
        assert!(
            warning.contains("warning") && warning.contains(".aws/config"),
            "{listed:?}"
        );
    }
    let (listed, requests) = aws.list(&[("AWS_PROFILE", "default")]).await;
    listed.expect(1, &["correct the file"]);
    assert!(requests.is_empty(), "{requests:?}");
}
