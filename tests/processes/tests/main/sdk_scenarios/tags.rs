//! Tags come back unchanged from a real cluster, select events, and guard appends and commands. A server without them never drops any.

use futures::future::join_all;
use processes::cluster::{TestCluster, TestClusterConfig};
use processes::drivers::{BuiltSdkTestDriver, SdkTestDriver};
use processes::wait::{WAIT_TIMEOUT, eventually};
use raftlog_client::{Append, Client, NewOperation, Options};
use raftlog_proto::reason;
use serde_json::{Value, json};

use super::assert_has;
use super::reads::indexes;

const RACERS: usize = 16;
const SEATS: usize = 3;

pub(super) async fn run_scenarios(drivers: Vec<BuiltSdkTestDriver>) {
    let cluster = TestCluster::start(TestClusterConfig::quick().of(1)).await;
    let client = cluster.client(Options {
        timeout: WAIT_TIMEOUT,
        ..Options::default()
    });
    for (number, built) in drivers.into_iter().enumerate() {
        println!("{built:?}");
        let driver = built.start(&[cluster.address(1).to_string()]);
        let stage = TagScenarioFixture {
            driver: &driver,
            own: format!("sdk{number}"),
        };
        let first = stage.filters().await;
        stage.conditions(first).await;
        stage.deliveries(first).await;
        stage.schedules().await;
        stage.bad_input().await;
        stage.commands().await;
        stage.until(&client).await;
    }
}

/// For a server that does not know tags.
pub(super) async fn expect_refusals(driver: &SdkTestDriver) {
    let own = "untagged".to_owned();
    let stage = TagScenarioFixture { driver, own };
    let plain = json!({"subject": "@", "data": "x"});
    let command = json!({"subject": "@", "operations": [plain], "limit": 1});
    assert!(stage.call("command", command).await["first_index"].is_u64());
    let tagged = json!({"subject": "@", "data": "x", "tags": ["a"]});
    let condition = json!({"tags": [["a"]], "unchanged_since": 0});
    for (name, fields) in [
        ("append", json!({"operations": [tagged]})),
        (
            "append",
            json!({"operations": [plain], "conditions": [condition]}),
        ),
        ("read", json!({"subjects": ["@"], "tags": [["a"]]})),
        ("watch", json!({"subjects": ["@"], "tags": [["a"]], "count": 1})),
        ("read", json!({"subjects": ["@"], "until_ms": 1_000})),
    ] {
        stage.expect_failure(name, fields).await;
    }
    assert_eq!(stage.read(json!({"subjects": ["@"]})).await.len(), 1);
}

struct TagScenarioFixture<'a> {
    driver: &'a SdkTestDriver,
    /// Takes the place of each `@` in calls and responses, so that drivers can share a cluster.
    own: String,
}

impl TagScenarioFixture<'_> {
    async fn call(&self, name: &str, mut fields: Value) -> Value {
        fields["call"] = json!(name);
        let replace = |value: &Value, from: &str, to: &str| -> Value {
            serde_json::from_str(&value.to_string().replace(from, to)).unwrap()
        };
        let response = self
            .driver
            .call(replace(&fields, "@", &self.own), WAIT_TIMEOUT)
            .await;
        println!("{fields}: {response}");
        replace(&response, &self.own, "@")
    }

    async fn read(&self, filter: Value) -> Vec<u64> {
        indexes(&self.call("read", filter).await)
    }

    async fn expect_failure(&self, name: &str, fields: Value) {
        assert!(self.call(name, fields).await["error"].is_string());
    }

    /// Appends four events, and returns the index of the first.
    async fn filters(&self) -> u64 {
        let odd = "@ ü+&=%/\"";
        let operations = json!([
            {"subject": "@/1", "data": "x", "tags": ["@b", odd, "@a"], "headers": {"type": "t"}},
            {"subject": "@/2", "data": "x", "tags": ["@a"]},
            {"data": "x", "tags": ["@c"]},
            {"subject": "@/1", "data": "x"},
        ]);
        let appended = self.call("append", json!({"operations": operations})).await;
        let first = appended["first_index"].as_u64().unwrap();
        for (mut filter, expected) in [
            (json!({"tags": [["@a"]]}), &[0, 1][..]),
            (json!({"tags": [["@b", "@a"], ["@c"]]}), &[0, 2]),
            (json!({"tags": [["@a"]], "subjects": ["@/2"]}), &[1]),
            (json!({"tags": [["@b"], ["@c"]], "prefixes": ["@/"]}), &[0]),
            (json!({"tags": [[odd]]}), &[0]),
        ] {
            let expected: Vec<u64> = expected.iter().map(|offset| first + offset).collect();
            assert_eq!(self.read(filter.clone()).await, expected);
            filter["count"] = json!(expected.len());
            assert_eq!(indexes(&self.call("watch", filter).await), expected);
        }
        let none = self.call("read", json!({"tags": [["@a", "@c"]]})).await;
        assert_has(&none, &json!({"operations": [], "searched_through": first + 3}));
        let read = self.call("read", json!({"subjects": ["@/1"]})).await;
        let expected = json!({"tags": [odd, "@a", "@b"], "headers": {"type": "t"}});
        assert_has(&read["operations"][0], &expected);
        assert!(read["operations"][1]["tags"][0].is_null());
        first
    }

    async fn conditions(&self, first: u64) {
        for (mut condition, offset, subject) in [
            (json!({"tags": [["@a", "@c"], ["@b"]]}), 0, "@/1"),
            (json!({"tags": [["@a"]], "subjects": ["@/2", "@/3"]}), 1, "@/2"),
            (json!({"tags": [["@c"]]}), 2, ""),
            (json!({"prefixes": ["@/"]}), 3, "@/1"),
        ] {
            let index = first + offset;
            let failed = self.append_if(&mut condition, index - 1).await;
            assert_has(
                &failed,
                &json!({"error": reason::CONDITION_FAILED, "index": index}),
            );
            assert_eq!(failed["subject"].as_str().unwrap_or_default(), subject);
            assert!(self.append_if(&mut condition, index).await["first_index"].is_u64());
        }
        // Each of the conditions above has appended one event.
        let (mut all, last) = (json!({"all": true}), first + 7);
        assert_has(&self.append_if(&mut all, last - 1).await, &json!({"index": last}));
        assert_has(
            &self.append_if(&mut all, last).await,
            &json!({"first_index": last + 1}),
        );
    }

    async fn append_if(&self, condition: &mut Value, unchanged_since: u64) -> Value {
        condition["unchanged_since"] = json!(unchanged_since);
        let operation = json!({"subject": "guarded", "data": "x"});
        self.call(
            "append",
            json!({"operations": [operation], "conditions": [condition]}),
        )
        .await
    }

    async fn deliveries(&self, first: u64) {
        let consume = json!({
            "name": "@", "worker": "w", "prefixes": ["@/"], "tags": [["@b"], ["@d"]], "concurrency": 1, "lease_timeout_ms": 60_000,
        });
        let handle = async {
            let mut delivery = self.call("delivery", json!({})).await;
            assert_has(&delivery, &json!({"index": first}));
            assert_eq!(delivery["tags"][2], "@b");
            let later = json!({"subject": "@/1", "data": "x", "tags": ["@d"]});
            let appended = self.call("append", json!({"operations": [later]})).await;
            self.call(
                "finish",
                json!({"handler": delivery["handler"], "outcome": "ack"}),
            )
            .await;
            delivery = self.call("delivery", json!({})).await;
            assert_has(
                &delivery,
                &json!({"index": appended["first_index"], "tags": ["@d"]}),
            );
            self.call(
                "finish",
                json!({"handler": delivery["handler"], "outcome": "ack"}),
            )
            .await;
            self.call("stop", json!({"worker": "w"})).await;
        };
        let consuming = async { assert_has(&self.call("consume", consume).await, &json!({"error": null})) };
        tokio::join!(Box::pin(consuming), Box::pin(handle));
    }

    async fn schedules(&self) {
        let schedule = json!({"name": "n", "after_ms": 0});
        let setting = json!({"subject": "@/due", "data": "x", "tags": ["@due"], "schedule": schedule});
        self.call("set_schedule", json!({"operations": [setting]})).await;
        let fired = self.call("watch", json!({"tags": [["@due"]], "count": 1})).await;
        assert_has(
            &fired["operations"][0],
            &json!({"subject": "@/due", "tags": ["@due"]}),
        );
    }

    async fn bad_input(&self) {
        let too_many: Vec<String> = (0..33).map(|number| number.to_string()).collect();
        for (field, value) in [
            ("tags", json!([""])),
            ("tags", json!(["a,b"])),
            ("tags", json!(["a".repeat(129)])),
            ("tags", json!(too_many)),
            ("headers", json!({"$tags": "a"})),
        ] {
            let mut operation = json!({"subject": "@/bad", "data": "x", field: value});
            self.expect_failure("append", json!({"operations": [operation]}))
                .await;
            operation["schedule"] = json!({"name": "n", "after_ms": 0});
            self.expect_failure("set_schedule", json!({"operations": [operation]}))
                .await;
        }
        let operations = json!([{"subject": "@/bad", "data": "x"}]);
        for tags in [json!([[]]), json!([["a,b"]]), json!(vec![["a"]; 65])] {
            self.expect_failure("read", json!({"tags": tags})).await;
            let conditions = json!([{"tags": tags, "unchanged_since": 0}]);
            self.expect_failure(
                "append",
                json!({"operations": operations, "conditions": conditions}),
            )
            .await;
        }
        self.expect_failure("command", json!({"operations": operations, "limit": 1_000}))
            .await;
        assert!(self.read(json!({"subjects": ["@/bad"]})).await.is_empty());
    }

    async fn commands(&self) {
        let enrol = |student: usize| {
            let event = json!({"subject": format!("@/student/{student}"), "data": "x", "tags": ["@course"]});
            json!({"tags": [["@course"]], "operations": [event], "limit": SEATS})
        };
        let responses = join_all((0..RACERS).map(|student| self.call("command", enrol(student)))).await;
        assert!(responses.iter().all(|it| it["error"].is_null()));
        let mut winners: Vec<u64> = responses
            .iter()
            .filter_map(|it| it["first_index"].as_u64())
            .collect();
        winners.sort_unstable();
        assert_eq!(winners.len(), SEATS);
        assert_eq!(self.read(json!({"tags": [["@course"]]})).await, winners);

        let mut late = enrol(RACERS);
        late["refuse"] = json!(true);
        let expected = json!({"error": "REFUSED", "seen": [winners]});
        assert_has(&self.call("command", late).await, &expected);

        let create = json!({"subject": "@/new", "operations": [{"data": "x"}], "limit": 1});
        let created = self.call("command", create).await["first_index"].as_u64();
        assert_eq!(
            self.read(json!({"subjects": ["@/new"]})).await,
            [created.unwrap()]
        );
    }

    async fn until(&self, client: &Client) {
        let append = async || {
            let operation = NewOperation::new("x").subject(format!("{}/timed", self.own));
            let appended = client.append(Append::new([operation])).await.unwrap();
            (appended.first_index, appended.time_micros.unwrap() / 1_000)
        };
        let (first, first_ms) = append().await;
        let (later, later_ms) = eventually("an event in a later millisecond", async || {
            Some(append().await)
                .filter(|(_, ms)| *ms > first_ms)
                .ok_or_else(String::new)
        })
        .await;
        let read = self
            .read(json!({"subjects": ["@/timed"], "until_ms": later_ms}))
            .await;
        assert_eq!(read, Vec::from_iter(first..later));
    }
}
