//! A reader of a real cluster gets what is kept and learns what has expired, or fails with the SDK's error for that.

use processes::cluster::{TestCluster, TestClusterConfig};
use processes::drivers::{BuiltSdkTestDriver, SdkTestDriver};
use processes::wait::{WAIT_TIMEOUT, eventually};
use raftlog_client::{Append, Client, NewOperation, Options, Selection};
use raftlog_proto::reason;
use serde_json::{Value, json};

use super::reads::indexes;
use super::{assert_has, schedules};

/// The kept operations before the expired one fill more than a page of the HTTP API.
const EARLY_OPERATIONS: usize = 1_010;

pub(super) async fn run_scenarios(drivers: Vec<BuiltSdkTestDriver>) {
    let cluster = TestCluster::start(with_expiry()).await;
    let log = ExpiredOperationFixture::fill(&cluster).await;
    for (number, built) in drivers.into_iter().enumerate() {
        println!("{built:?}");
        let driver = built.start(&[cluster.address(1).to_string()]);
        Box::pin(log.check(&driver, &format!("later/{number}/"))).await;
    }
}

pub(super) fn with_expiry() -> TestClusterConfig {
    let flags = ["--expire=gone/=1s", "--expire-grace=0s"];
    TestClusterConfig::quick().of(1).with_node_flags(&flags)
}

/// The log of a cluster [`with_expiry`], with one expired operation between kept ones.
pub(super) struct ExpiredOperationFixture {
    client: Client,
    kept: Vec<u64>,
    gone: u64,
}

impl ExpiredOperationFixture {
    pub(super) async fn fill(cluster: &TestCluster) -> Self {
        let client = cluster.client(Options {
            timeout: WAIT_TIMEOUT,
            ..Options::default()
        });
        let subjects = std::iter::repeat_n("kept/a", EARLY_OPERATIONS).chain(["gone/a", "kept/a"]);
        let append = Append::new(subjects.map(|subject| NewOperation::new("x").subject(subject)));
        let first = client.append(append).await.unwrap().first_index;
        let gone = first + EARLY_OPERATIONS as u64;
        eventually("the operation to expire", async || {
            match client
                .log()
                .read_selected(Selection::new().prefix("gone/"))
                .collect()
                .await
            {
                Ok(history) if history.operations.is_empty() => Ok(()),
                other => Err(format!("{other:?}")),
            }
        })
        .await;
        let kept = (first..gone).chain([gone + 1]).collect();
        Self { client, kept, gone }
    }

    /// The scenarios of schedules share this cluster. No subject may begin with `schedule_prefix` yet.
    pub(super) async fn check(&self, driver: &SdkTestDriver, schedule_prefix: &str) {
        from_the_beginning(driver, &self.kept, self.gone).await;
        from_an_index(driver, self.gone).await;
        Box::pin(schedules::run_scenarios(driver, &self.client, schedule_prefix)).await;
    }
}

async fn call(driver: &SdkTestDriver, name: &str, mut fields: Value) -> Value {
    println!("{name} {fields}");
    fields["call"] = json!(name);
    driver.call(fields, WAIT_TIMEOUT).await
}

async fn from_the_beginning(driver: &SdkTestDriver, kept: &[u64], gone: u64) {
    let both = json!({"prefixes": ["kept/", "gone/"], "count": kept.len()});
    for (filter, expected, expired_through) in [
        (json!({"prefixes": ["kept/"]}), kept, 0),
        (json!({"subjects": ["gone/a"]}), &[][..], gone),
        (both.clone(), kept, gone),
    ] {
        let response = call(driver, "read", filter).await;
        assert_eq!(indexes(&response), expected);
        assert_has(&response, &json!({"expired_through": expired_through}));
    }
    assert_eq!(indexes(&call(driver, "watch", both).await), kept);
}

async fn from_an_index(driver: &SdkTestDriver, gone: u64) {
    let from = gone - 1;
    for strict in [
        json!({"from": from, "count": 2}),
        json!({"from": from, "count": 2, "subjects": ["kept/a", "gone/a"]}),
    ] {
        assert_has(
            &call(driver, "read", strict.clone()).await,
            &json!({"error": reason::OUT_OF_RANGE}),
        );
        let rejected = call(driver, "watch", strict.clone()).await;
        assert_has(
            &rejected,
            &json!({"error": reason::OUT_OF_RANGE, "expired": gone}),
        );

        for (option, value) in [("skip_expired", json!(true)), ("expired_through", json!(gone))] {
            let mut lenient = strict.clone();
            lenient[option] = value;
            let response = call(driver, "read", lenient.clone()).await;
            assert_eq!(indexes(&response)[..2], [from, gone + 1]);
            assert_has(&response, &json!({"expired_through": gone}));
            assert_eq!(indexes(&call(driver, "watch", lenient).await), [from, gone + 1]);
        }
    }
}
