//! The property: whatever a limited client requests, no response has another tenant's subject, data, header, submitter or hash.
//!
//! Everything that belongs to others contains a marker. The client makes random calls of every row of the table, and all responses are
//! searched in the end. The same calls by an administrator show that the search can find the markers.

use std::fmt::Debug;
use std::time::SystemTime;

use memchr::memmem::Finder;
use processes::address::ServiceAddress;
use processes::certificates::TestCertificates;
use processes::cluster::TestCluster;
use processes::events::{self, request, submission};
use raftlog_access::{GrpcMethodAccessSpec, LimitedClientAccess, TABLE};
use raftlog_proto::v1::consumers_client::ConsumersClient;
use raftlog_proto::v1::operation_log_client::OperationLogClient;
use raftlog_proto::v1::operations_client::OperationsClient;
use raftlog_proto::{STATUS_OF_MEMBER, v1};
use rand::RngExt as _;
use rand::seq::IndexedRandom as _;
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};
use tonic::transport::Channel;
use tonic::{Code, Request};
use tonic_prost::ProstCodec;

use super::{append, channel};
use crate::consumers::ConsumerHttpClient;
use crate::http_api::client::TestHttpClient;

const MARKERS: [&str; 4] = ["/hush-", "hush-data", "hush-header", "cn:globex"];
const OWN: [&str; 3] = ["acme/1", "acme/2/a", "shared/acme/1"];
const FOREIGN: [&str; 3] = ["globex/hush-1", "acmex/hush-2", "shared/globex/hush-3"];
/// Prefixes that the client may read, and others.
const PREFIXES: [&str; 8] = [
    "acme/",
    "acme/2/",
    "shared/acme/",
    "prices/",
    "acme",
    "a",
    "shared/",
    "globex/",
];
const READABLE: [&str; 3] = ["acme/", "shared/acme/", "prices/"];
const ROUNDS: usize = 8;
/// The log has at least this many operations.
const FILLED: u64 = 24;

/// A client at the ports of one member.
struct TenantIsolationTestClient {
    is_limited: bool,
    node: Channel,
    replicator: Channel,
    http: TestHttpClient,
    members: Vec<u64>,
    /// A session of the other tenant.
    session: String,
    random: ChaCha8Rng,
    responses: Vec<String>,
}

pub(super) async fn reveal_nothing_of_others(cluster: &TestCluster, certificates: &TestCertificates) {
    let (_, mut random) = processes::seed::announce("security::prefixes::tenants_share_a_log");
    let [acme, globex, ops] =
        ["acme", "globex", "ops"].map(|name| certificates.client(name, SystemTime::now()));
    let at = cluster.address(1);
    let mut operations = OperationsClient::new(channel(at, &globex).await);
    let session = operations
        .open_session(v1::OpenSessionRequest {})
        .await
        .unwrap()
        .into_inner()
        .client_id;
    for (sequence, at_subject) in (1..=FILLED / 2).zip((0..3).cycle()) {
        let mut foreign = request([submission(&[(FOREIGN[at_subject], "hush-data")], &[])]);
        foreign.client_id = session.clone();
        foreign.submissions[0].sequence = sequence;
        foreign.submissions[0].operations[0].headers = [("note".into(), "hush-header".into())].into();
        append(at, &globex, foreign).await.unwrap();
        append(at, &acme, request([submission(&[(OWN[at_subject], "own")], &[])]))
            .await
            .unwrap();
    }
    append(at, &ops, request([submission(&[("", "hush-data")], &[])]))
        .await
        .unwrap();
    let settings = json!({"start": "first", "subjects": FOREIGN});
    let theirs = ConsumerHttpClient::new(&TestHttpClient::at(at).with_tls(&globex), "theirs")
        .create(settings)
        .await;
    assert!(
        theirs
            .end(
                &theirs.lease("").await,
                json!({"action": "park", "error": "hush-data"})
            )
            .await
    );

    let status = cluster.status(1).await.unwrap();
    let members: Vec<u64> = status
        .configuration
        .unwrap()
        .members
        .iter()
        .map(|it| it.member_id)
        .collect();
    let mut responses = [Vec::new(), Vec::new()];
    for (responses, (client, rounds)) in responses.iter_mut().zip([(&acme, ROUNDS), (&ops, 1)]) {
        for node in cluster.numbers() {
            let mut caller = TenantIsolationTestClient {
                is_limited: rounds == ROUNDS,
                node: channel(cluster.address(node), client).await,
                replicator: channel(cluster.replicator_address(node), client).await,
                http: TestHttpClient::at(cluster.address(node))
                    .with_tls(client)
                    .with_http2()
                    .await,
                members: members.clone(),
                session: session.clone(),
                random: rand::SeedableRng::seed_from_u64(random.random()),
                responses: Vec::new(),
            };
            caller.run(rounds).await;
            responses.extend(caller.responses);
        }
    }

    let mut whole = OperationLogClient::new(channel(at, &ops).await);
    let (log, _) = events::read(&mut whole, v1::ReadRequest::default())
        .await
        .unwrap();
    let hashes = log.iter().flat_map(|it| [it.running_hash, it.attributes_hash]);
    let hashes: Vec<String> = hashes
        .flat_map(|hash| [hash.to_string(), format!("{hash:016x}")])
        .collect();
    let [limited, unlimited] = responses;
    let kinds = MARKERS
        .map(|marker| vec![marker.to_owned()])
        .into_iter()
        .chain([hashes]);
    for secrets in kinds {
        // In a debug build, `str::contains` would take seconds for all these responses.
        let finders: Vec<Finder<'_>> = secrets.iter().map(Finder::new).collect();
        let reveals = |response: &&String| finders.iter().any(|it| it.find(response.as_bytes()).is_some());
        assert_eq!(limited.iter().find(reveals), None, "{}", secrets[0]);
        assert!(
            unlimited.iter().any(|it| reveals(&it)),
            "the search finds no {}",
            secrets[0]
        );
    }
    one_operation_is_given_or_rejected_alike(at, &acme, &log).await;
    items_are_permitted_one_by_one(at, &acme, &session).await;
}

/// `session` belongs to another tenant.
async fn items_are_permitted_one_by_one(at: ServiceAddress, client: &raftlog_tls::TlsClient, session: &str) {
    let http = TestHttpClient::at(at).with_tls(client);
    let subjects = [FOREIGN[0], OWN[0]];
    let reads = subjects.map(|subject| json!({"subjects": [subject]}));
    let submissions = subjects.map(|subject| json!({"operations": [{"subject": subject, "data": "own"}]}));
    for (line, body, field) in [
        ("POST /v1/reads", json!({"reads": reads}), "searched_through"),
        (
            "POST /v1/appends",
            json!({"submissions": submissions}),
            "first_index",
        ),
    ] {
        let outcomes = &http.request(line, &[], body.to_string()).await.json(200)["outcomes"];
        assert_eq!(outcomes[0]["problem"]["reason"], "FORBIDDEN", "{outcomes}");
        assert!(outcomes[1][field].is_u64(), "{outcomes}");
    }
    let submission = json!({"operations": [{"subject": OWN[0], "data": "own"}], "sequence": 1});
    let intrusion = json!({"client_id": session, "submissions": [submission]});
    let response = http.request("POST /v1/appends", &[], intrusion.to_string()).await;
    assert_eq!(response.problem(403, "FORBIDDEN")["appended"], "no");
}

/// The rejection is the same for every operation of others.
async fn one_operation_is_given_or_rejected_alike(
    at: ServiceAddress,
    client: &raftlog_tls::TlsClient,
    log: &[v1::LoggedOperation],
) {
    let http = TestHttpClient::at(at).with_tls(client).with_http2().await;
    let mut rejection = None;
    for operation in log {
        let response = http.get(&format!("/v1/operations/{}", operation.index)).await;
        if is_readable(&operation.subject) {
            assert_eq!((response.status, &response.body), (200, &operation.data));
        } else {
            let problem = response.problem(403, "FORBIDDEN");
            assert_eq!(*rejection.get_or_insert(problem.clone()), problem);
        }
    }
}

fn is_readable(text: &str) -> bool {
    READABLE.iter().any(|prefix| text.starts_with(prefix))
}

impl TenantIsolationTestClient {
    async fn run(&mut self, rounds: usize) {
        let is_limited = self.is_limited;
        for row in TABLE
            .iter()
            .filter(|row| row.limited_access == LimitedClientAccess::Nothing && is_limited)
        {
            self.is_rejected(row).await;
        }
        for _ in 0..rounds {
            // Other calls may have deleted or emptied it.
            let own = ConsumerHttpClient::new(&self.http, if is_limited { "own" } else { "admin" });
            own.request("PUT", json!({"start": "first", "prefixes": ["acme/"]}))
                .await;
            own.request("POST /reset", json!({"start": "first"}))
                .await
                .json(200);
            let pull = v1::PullRequest {
                name: if is_limited { "own" } else { "admin" }.to_owned(),
                ..Default::default()
            };
            let pulled = ConsumersClient::new(self.node.clone())
                .pull(pull)
                .await
                .unwrap()
                .into_inner();
            assert!(!pulled.leases.is_empty());
            self.record_response("Pull", &pulled);
            let all = self.http.get("/v1/operations").await;
            self.record_response("everything", &all);
            for row in TABLE
                .iter()
                .filter(|row| row.limited_access != LimitedClientAccess::Nothing)
            {
                self.call(row).await;
                for route in row
                    .routes
                    .iter()
                    .filter(|route| is_limited || route.starts_with("GET"))
                {
                    self.request_route(route).await;
                }
            }
        }
    }

    fn record_response(&mut self, call: &str, response: &impl Debug) {
        self.responses.push(format!("{call}: {response:?}"));
    }

    async fn is_rejected(&mut self, row: &GrpcMethodAccessSpec) {
        for port in [self.node.clone(), self.replicator.clone()] {
            let mut grpc = tonic::client::Grpc::new(port);
            grpc.ready().await.unwrap();
            let path = format!("/raftlog.v1.{}", row.rpc).parse().unwrap();
            let rejection = grpc
                .unary(Request::new(()), path, ProstCodec::<(), ()>::default())
                .await
                .expect_err(row.rpc);
            let shows_rule = rejection.code() == Code::PermissionDenied
                && rejection.message().contains("{who: {commonName: acme}");
            assert!(
                shows_rule || rejection.message().contains("for members"),
                "{}: {rejection}",
                row.rpc
            );
            self.record_response(row.rpc, &rejection);
        }
        for route in row.routes {
            self.http
                .request(route, &[], "last")
                .await
                .problem(403, "FORBIDDEN");
        }
    }

    fn pick(&mut self, texts: &[&str]) -> String {
        (*texts.choose(&mut self.random).unwrap()).to_owned()
    }

    fn subject(&mut self) -> String {
        self.pick(&[&OWN[..], &OWN, &FOREIGN].concat())
    }

    /// Subjects and prefixes; sometimes none.
    fn filter(&mut self) -> (Vec<String>, Vec<String>) {
        let subjects = (0..self.random.random_range(0..2))
            .map(|_| self.subject())
            .collect();
        (
            subjects,
            (0..self.random.random_range(0..2))
                .map(|_| self.pick(&PREFIXES))
                .collect(),
        )
    }

    /// A filter is rejected as a whole, or not at all.
    fn may_read(&self, subjects: &[String], prefixes: &[String]) -> bool {
        let texts = [subjects, prefixes].concat();
        !self.is_limited || !texts.is_empty() && texts.iter().all(|text| is_readable(text))
    }

    /// Makes a random gRPC call of this row.
    async fn call(&mut self, row: &GrpcMethodAccessSpec) {
        let mut operations = OperationsClient::new(self.node.clone());
        match row.rpc {
            "Operations/Append" => {
                let subject = self.subject();
                let condition = self.subject();
                let conditions = [(&*condition, 0)];
                let mut append = request(
                    [0, 1].map(|count| submission(&[(subject.as_str(), "own")], &conditions[..count])),
                );
                if self.random.random_ratio(1, 4) {
                    append.client_id = self.session.clone();
                    append.submissions[0].sequence = 1;
                }
                self.record_response(row.rpc, &operations.append(append).await);
            }
            "Operations/OpenSession" => {
                self.record_response(
                    row.rpc,
                    &operations.open_session(v1::OpenSessionRequest {}).await.unwrap(),
                );
            }
            "Operations/GetStatus" => {
                let mut request = Request::new(v1::GetStatusRequest {});
                let member = format!("{:x}", self.members.choose(&mut self.random).unwrap());
                request
                    .metadata_mut()
                    .insert(STATUS_OF_MEMBER, member.parse().unwrap());
                let status = operations
                    .get_status(request)
                    .await
                    .unwrap()
                    .into_inner()
                    .status
                    .unwrap();
                assert_eq!(status.running_hash == 0, self.is_limited);
                self.record_response(row.rpc, &status);
            }
            // The routes make the same calls, and have all their responses but the hashes of a pull.
            _ if row.limited_access == LimitedClientAccess::OwnConsumers => assert!(!row.routes.is_empty()),
            _ => {
                for port in [self.node.clone(), self.replicator.clone()] {
                    self.read(row.rpc, OperationLogClient::new(port)).await;
                }
            }
        }
    }

    async fn read(&mut self, rpc: &str, mut log: OperationLogClient<Channel>) {
        let (subjects, subject_prefixes) = self.filter();
        let is_allowed = self.may_read(&subjects, &subject_prefixes);
        let from_index = self.random.random_range(1..FILLED);
        match rpc {
            "OperationLog/Read" => {
                let one = v1::ReadRequest {
                    from_index,
                    to_index: from_index,
                    ..Default::default()
                };
                self.record_response(rpc, &events::read(&mut log, one).await);
                let request = v1::ReadRequest {
                    subjects,
                    subject_prefixes,
                    last: self.random.random_range(0..3),
                    since_micros: self.random.random_range(0..2),
                    ..Default::default()
                };
                let response = events::read(&mut log, request).await;
                assert_eq!(response.is_ok(), is_allowed, "{response:?}");
                self.record_response(rpc, &response);
            }
            "OperationLog/ReadMany" => self.read_many(rpc, log).await,
            "OperationLog/Watch" => {
                let request = v1::WatchRequest {
                    from_index,
                    subjects,
                    subject_prefixes,
                    keep_alive: true,
                    ..Default::default()
                };
                let response = log.watch(request).await;
                assert_eq!(response.is_ok(), is_allowed, "{response:?}");
                match response {
                    Ok(watch) => self.follow(watch.into_inner()).await,
                    Err(rejection) => self.record_response(rpc, &rejection),
                }
            }
            "OperationLog/ListSubjects" => {
                let request = v1::ListSubjectsRequest {
                    prefix: subject_prefixes.concat(),
                    after: self.pick(&["", "", "acme/1", "b"]),
                    limit: self.random.random_range(0..3),
                    with_operations: true,
                    ..Default::default()
                };
                let response = log.list_subjects(request).await;
                assert_eq!(
                    response.is_ok(),
                    self.may_read(&[], &subject_prefixes),
                    "{response:?}"
                );
                self.record_response(rpc, &response);
            }
            "OperationLog/GetLogStatus" => {
                self.record_response(
                    rpc,
                    &log.get_log_status(v1::GetLogStatusRequest::default())
                        .await
                        .unwrap(),
                );
            }
            _ => panic!("{rpc} answers limited clients: let this test call it"),
        }
    }

    /// Each read is allowed or rejected by itself.
    async fn read_many(&mut self, rpc: &str, mut log: OperationLogClient<Channel>) {
        let reads = [1, 2, 1, 1, 2, 1].map(|count| v1::ReadRequest {
            subjects: (0..count).map(|_| self.subject()).collect(),
            ..Default::default()
        });
        let request = v1::ReadManyRequest {
            reads: reads.to_vec(),
        };
        let outcomes = log.read_many(request).await.unwrap().into_inner().outcomes;
        assert_eq!(outcomes.len(), reads.len());
        for (read, outcome) in reads.iter().zip(&outcomes) {
            let expected = if self.may_read(&read.subjects, &[]) {
                Code::Ok
            } else {
                Code::PermissionDenied
            };
            assert_eq!(Code::from(outcome.code), expected, "{read:?}: {outcome:?}");
            for operation in outcome.response.iter().flat_map(|it| &it.operations) {
                assert!(
                    read.subjects.contains(&operation.subject),
                    "{read:?}: {outcome:?}"
                );
                assert_eq!(operation.running_hash == 0, self.is_limited);
            }
        }
        self.record_response(rpc, &outcomes);
    }

    /// Reads the history, and then an operation from the end of the log if the filter has it.
    async fn follow(&mut self, mut watch: tonic::Streaming<v1::WatchResponse>) {
        let first = watch.message().await.unwrap().unwrap();
        self.record_response("Watch", &first);
        let Some(own) = first.operations.iter().find(|it| OWN.contains(&&*it.subject)) else {
            return;
        };
        let index = self.http.append(&own.subject, "own").await;
        loop {
            let message = watch.message().await.unwrap().unwrap();
            self.record_response("Watch", &message);
            if message.searched_through >= Some(index) {
                return;
            }
        }
    }

    /// Makes a random request of this route.
    async fn request_route(&mut self, route: &str) {
        let subject = self.subject();
        let other = self.subject();
        let (subjects, prefixes) = self.filter();
        let index = self.random.random_range(1..FILLED);
        let mut headers = Vec::new();
        let (parameters, body) = match route {
            "POST /v1/operations" => (format!("subject={subject}&unchanged_since=0"), json!("own")),
            "POST /v1/submissions" => {
                let conditions = [json!({"subject": other, "unchanged_since": index})];
                (
                    String::new(),
                    json!({"operations": [{"subject": subject, "data": "own"}], "conditions": conditions}),
                )
            }
            "POST /v1/appends" => {
                let conditions = [json!({"subject": other, "unchanged_since": index})];
                let submissions = [subject, other].map(|subject| {
                    json!({"operations": [{"subject": subject, "data": "own"}], "conditions": conditions})
                });
                (String::new(), json!({"submissions": submissions}))
            }
            "POST /v1/sessions" => (String::new(), Value::Null),
            "POST /v1/reads" => {
                let reads = [vec![subject], vec![other], subjects].map(|it| json!({"subjects": it}));
                (String::new(), json!({"reads": reads}))
            }
            "POST /v1/cloudevents" => {
                headers.push(("content-type", "application/cloudevents+json"));
                (
                    String::new(),
                    json!({"specversion": "1.0", "id": "1", "source": "s", "type": "t", "subject": subject}),
                )
            }
            "GET /v1/operations" => {
                let filter = subjects.iter().map(|it| ["&subject=", it]);
                let filter: String = filter
                    .chain(prefixes.iter().map(|it| ["&prefix=", it]))
                    .flatten()
                    .collect();
                let mode = self.pick(&[
                    "stale=false",
                    "page=true",
                    "follow=true",
                    "last=2",
                    "since=2020-01-01T00:00:00Z",
                ]);
                if mode != "page=true" && self.random.random() {
                    headers.push(crate::http_api::client::EVENTS);
                }
                let from = if self.random.random() { 1 } else { index };
                (format!("{mode}&from={from}&to={index}{filter}"), Value::Null)
            }
            "GET /v1/subjects" => (
                format!("data=true&limit=2&prefix={}", prefixes.concat()),
                Value::Null,
            ),
            "PUT /v1/schedules" => (format!("subject={subject}&name=n&after=1d"), json!("own")),
            "DELETE /v1/schedules" => (format!("subject={subject}&name=n&unchanged_since=0"), Value::Null),
            "GET /v1/schedules" => (format!("prefix={}", prefixes.concat()), Value::Null),
            "PUT /v1/consumers/{name}" => (
                "update=true".into(),
                json!({"start": "first", "subjects": subjects, "prefixes": prefixes}),
            ),
            "POST /v1/consumers/{name}/pull" => ("leases=9&max=9&wait=0s".into(), Value::Null),
            "POST /v1/consumers/{name}/ack" => (String::new(), json!({"acks": []})),
            "POST /v1/consumers/{name}/retry" => (String::new(), json!({"all": true})),
            "POST /v1/consumers/{name}/drop" => (String::new(), json!({"indexes": [index]})),
            "POST /v1/consumers/{name}/reset" => (String::new(), json!({"start": "first"})),
            "POST /v1/consumers/{name}/pause" | "POST /v1/consumers/{name}/resume" => {
                (String::new(), json!({}))
            }
            "POST /v1/consumers/{name}/redeliver" => {
                (String::new(), json!({"subject": subject, "from": index}))
            }
            "GET /v1/consumers" if index % 2 == 1 => (format!("subject={subject}"), Value::Null),
            _ if route.starts_with("GET") || route.starts_with("DELETE") => (String::new(), Value::Null),
            _ => panic!("{route} answers limited clients: let this test ask for it"),
        };
        let name = self.pick(&["other", "theirs"]);
        let path = route
            .replace("{name}", &name)
            .replace("{index}", &index.to_string());
        let body = if body.is_null() {
            String::new()
        } else {
            body.to_string()
        };
        let response = self
            .http
            .request(
                format!("{path}?{parameters}").trim_end_matches('?'),
                &headers,
                body,
            )
            .await;
        let is_of_others = self.is_limited && path.contains("/theirs");
        let expected: &[u16] = if is_of_others {
            &[403]
        } else if route == "PUT /v1/schedules" {
            // The cap excludes schedules.
            &[403, 409]
        } else if route == "DELETE /v1/schedules" {
            // It takes cancellations only once its log has used the feature gate.
            &[200, 403, 409, 412]
        } else if route.ends_with("/redeliver") {
            // The subject may be outside the filter, or the index beyond the position.
            &[200, 400, 403, 404]
        } else {
            &[200, 201, 204, 403, 404, 412, 422]
        };
        assert!(
            expected.contains(&response.status),
            "{path}?{parameters}: {response:?}"
        );
        if is_of_others {
            // Every rule that would allow this also opens the operations of other tenants.
            assert!(
                !String::from_utf8_lossy(&response.body).contains("{who:"),
                "{path}: {response:?}"
            );
        }
        self.record_response(&path, &response);
    }
}
