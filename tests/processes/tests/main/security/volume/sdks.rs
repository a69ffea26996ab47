//! The scenario for the five SDKs.

use std::time::Duration;

use processes::drivers::{BuiltSdkTestDriver, SdkLanguage, SdkTestDriver};
use processes::python::PythonInterpreter;
use processes::wait::eventually;
use serde_json::{Value, json};
use tokio::time::timeout;

use super::{AT_ONCE, AUDIENCE, VARIABLE, VolumeFixture};

const LONG: Duration = AT_ONCE.saturating_mul(2);
/// For a watch and a worker that outlast several steps.
const LONGER: Duration = Duration::from_mins(5);

type DriverBuilder = fn() -> BuiltSdkTestDriver;

#[test_support::test]
async fn the_rust_sdk_uses_the_volume() {
    run(BuiltSdkTestDriver::rust_process).await;
}

#[test_support::test]
async fn the_go_sdk_uses_the_volume() {
    run(|| SdkLanguage::Go.build()).await;
}

#[test_support::test]
async fn the_python_sdk_uses_the_volume() {
    run(|| SdkLanguage::Python.build()).await;
}

#[test_support::test]
async fn the_blocking_python_client_uses_the_volume() {
    run(|| BuiltSdkTestDriver::python(&PythonInterpreter::find(), &["--blocking"])).await;
}

#[test_support::test]
async fn the_typescript_sdk_uses_the_volume() {
    run(|| BuiltSdkTestDriver::typescript(&[])).await;
}

#[test_support::test(Java)]
#[ignore = "needs Maven"]
async fn the_java_sdk_uses_the_volume() {
    run(BuiltSdkTestDriver::java).await;
}

async fn run(build: DriverBuilder) {
    // Skips the test before any server starts.
    drop(build());
    let mut fixture = Box::pin(VolumeFixture::start()).await;
    Box::pin(only_whole_and_only_by_default(build, &fixture)).await;
    Box::pin(an_open_client_sends_the_newest_token(build, &fixture)).await;
    Box::pin(watches_and_workers_outlast_a_new_ca_and_token(
        build,
        &mut fixture,
    ))
    .await;
    for client in fixture.refused_clients().await {
        let driver = start(build, &client.address, &[(VARIABLE, &client.volume)]);
        for call in [append(), read(), watch(1), consume()] {
            client.check(&call.to_string(), &refusal(&driver, call.clone()).await);
        }
    }
}

async fn only_whole_and_only_by_default(build: DriverBuilder, fixture: &VolumeFixture) {
    let https = format!("https://{}", fixture.address().await);
    let open = fixture.open_address();
    let http = format!("http://{open}");
    let volume = fixture.mount("whole", "shop/checkout", AUDIENCE);
    let missing = format!("{volume}/missing");
    let halves = fixture.halves();
    for (address, volume) in [
        (&https, &*volume),
        (&http, &volume),
        (&http, &halves[0].0),
        (&open, ""),
        (&http, &missing),
    ] {
        succeed(&start(build, address, &[(VARIABLE, volume)]), append()).await;
    }
    let incomplete = halves
        .iter()
        .map(|(half, words)| (half, format!("{half} {words}")));
    for (wrong, words) in incomplete.chain([(&missing, format!("{missing}, which {VARIABLE} names"))]) {
        let error = build()
            .with_variables(&[(VARIABLE, wrong)])
            .fail_to_start(&open)
            .await;
        assert!(error.contains(&words), "{error}");
    }

    let ca = format!("{volume}/ca.crt");
    let anonymous = start(build, &https, &[(VARIABLE, &volume), ("DRIVER_CA_FILE", &ca)]);
    let response = anonymous.call(append(), LONG).await;
    assert_eq!(response["error"], "UNAUTHENTICATED", "{response}");

    let token = format!("{volume}/token");
    // The host may have no CAs of its own.
    let system = fixture.certificates.path("client-ca.crt").display().to_string();
    let variables = [
        (VARIABLE, &*volume),
        ("DRIVER_TOKEN_FILE", &token),
        ("SSL_CERT_FILE", &system),
    ];
    let message = refusal(&start(build, &https, &variables), append()).await;
    assert!(
        message.contains("not trusted here") && !message.contains(&volume),
        "{message}"
    );
}

async fn an_open_client_sends_the_newest_token(build: DriverBuilder, fixture: &VolumeFixture) {
    let volume = fixture.mount("rotating", "shop/checkout", AUDIENCE);
    let driver = start(build, &fixture.address().await, &[(VARIABLE, &volume)]);
    succeed(&driver, append()).await;
    fixture.mount("rotating", "other/app", AUDIENCE);
    eventually("the next token", async || {
        let response = driver.call(read(), LONG).await;
        (response["error"] == "FORBIDDEN")
            .then_some(())
            .ok_or(response.to_string())
    })
    .await;
    fixture.mount("rotating", "shop/checkout", AUDIENCE);
    eventually("the third token", async || {
        let response = driver.call(append(), LONG).await;
        response["error"]
            .is_null()
            .then_some(())
            .ok_or(response.to_string())
    })
    .await;
}

async fn watches_and_workers_outlast_a_new_ca_and_token(build: DriverBuilder, fixture: &mut VolumeFixture) {
    let volume = fixture.mount("lasting", "shop/checkout", AUDIENCE);
    let driver = start(build, &fixture.address().await, &[(VARIABLE, &volume)]);
    let append_and_handle = async |subject: &str| {
        succeed(
            &driver,
            json!({"call": "append", "operations": [{"subject": subject, "data": "x"}]}),
        )
        .await;
        // The restart may lose an acknowledgement.
        loop {
            let delivery = succeed(&driver, json!({"call": "delivery"})).await;
            succeed(
                &driver,
                json!({"call": "finish", "handler": delivery["handler"], "outcome": "ack"}),
            )
            .await;
            if delivery["subject"] == subject {
                break;
            }
        }
    };
    let steps = async {
        append_and_handle("orders/1").await;
        // A client that has followed the leader to 127.0.0.1 has to return to its given address.
        fixture.replace_ca_and_token("lasting", &["localhost"]).await;
        append_and_handle("orders/2").await;
        let history = succeed(&driver, read()).await;
        succeed(&driver, json!({"call": "stop", "worker": "worker"})).await;
        history
    };
    let (watched, worked, history) = tokio::join!(
        driver.call(watch(2), LONGER),
        driver.call(consume(), LONGER),
        steps
    );
    assert!(worked["error"].is_null(), "{worked}");
    assert_eq!(history["operations"][1]["subject"], "orders/2", "{history}");
    assert_eq!(watched["operations"], history["operations"], "{watched}");
}

fn start(build: DriverBuilder, address: &str, variables: &[(&str, &str)]) -> SdkTestDriver {
    println!("{address} with {variables:?}");
    build().with_variables(variables).start(&[address.to_owned()])
}

async fn succeed(driver: &SdkTestDriver, call: Value) -> Value {
    let response = driver.call(call, LONG).await;
    assert!(response["error"].is_null(), "{response}");
    response
}

/// The message of a call that fails long before its timeout.
async fn refusal(driver: &SdkTestDriver, call: Value) -> String {
    let response = timeout(AT_ONCE, driver.call(call.clone(), LONG)).await;
    let response = response.unwrap_or_else(|_| panic!("{call} is not refused at once"));
    assert!(
        call["call"] != "append" || response["appended"] == "no",
        "{response}"
    );
    let message = response["message"].as_str();
    let message = message.unwrap_or_else(|| panic!("{call} is not refused: {response}"));
    println!("  {message}");
    message.to_owned()
}

fn append() -> Value {
    json!({"call": "append", "operations": [{"subject": "other", "data": "x"}]})
}

fn read() -> Value {
    json!({"call": "read", "prefixes": ["orders/"]})
}

fn watch(count: usize) -> Value {
    json!({"call": "watch", "prefixes": ["orders/"], "from": 1, "count": count})
}

fn consume() -> Value {
    json!({
        "call": "consume", "name": "mailer", "worker": "worker", "prefixes": ["orders/"], "concurrency": 1, "lease_timeout_ms": 5000,
    })
}
