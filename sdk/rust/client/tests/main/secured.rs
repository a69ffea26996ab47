//! Connections with TLS, certificates and tokens, which are replaced while calls are made.

use std::{
    fs,
    path::{Path, PathBuf},
    pin::Pin,
    sync::{Arc, Mutex},
    time::{Duration, SystemTime},
};

use raftlog_client::{Client, Credentials, Endpoint, Error, Options, Submission};
use raftlog_net::listener::{CallerConnection, ConnectionLimiter, ConnectionSecurity};
use raftlog_proto::{
    error::status,
    v1::{
        GetStatusRequest, GetStatusResponse, IndexRun, NodeStatus, OpenSessionRequest, OpenSessionResponse,
        QueryRequest, QueryResponse, Role, SubmitClientRequestRequest, SubmitClientRequestResponse,
        SubmitStreamRequest, SubmitStreamResponse,
        operations_server::{Operations, OperationsServer},
    },
};
use raftlog_tls::ca::{CertificateAuthority, CertificatePurpose};
use raftlog_tls::{ClientCertIdentity, PortAudience, TlsFiles, TlsMode, TlsModes, TlsReloader};
use tempfile::TempDir;
use tokio::{net::TcpListener, sync::mpsc};
use tokio_stream::{Stream, StreamExt as _, wrappers::ReceiverStream};
use tonic::{Code, Request, Response, Status, Streaming, transport::Server};

/// A node that knows its clients by a token and by their certificates.
#[derive(Clone, Default)]
struct MockTlsNode {
    state: Arc<Mutex<MockTlsNodeState>>,
}

#[derive(Default)]
struct MockTlsNodeState {
    /// The only token that is accepted now.
    token: String,
    /// The common name in the certificate of each call, in their order.
    callers: Vec<String>,
    /// HOST:PORT of the node that leads.
    leader: String,
    is_leader: bool,
}

impl MockTlsNode {
    fn accept<T>(&self, request: &Request<T>) -> Result<(), Status> {
        let mut state = self.state.lock().unwrap();
        let ConnectionSecurity::Tls(presented) =
            CallerConnection::of(request.extensions()).unwrap().channel()
        else {
            state.callers.push("plaintext".to_owned());
            return Err(Status::unauthenticated("this port requires TLS"));
        };
        state.callers.push(match &*presented {
            ClientCertIdentity::Client(names) => names.common_name.clone().unwrap(),
            other => format!("{other:?}"),
        });
        let token = request.metadata().get("authorization");
        let token = token.map_or("", |token| token.to_str().unwrap());
        match token.strip_prefix("Bearer ").unwrap_or_default() {
            "guest" => Err(status(
                Code::PermissionDenied,
                "FORBIDDEN",
                "a rule for guest has to allow submit",
            )),
            token if token == state.token => Ok(()),
            _ => Err(Status::unauthenticated("the token has expired")),
        }
    }

    fn expect(&self, token: &str) {
        token.clone_into(&mut self.state.lock().unwrap().token);
    }

    fn take_callers(&self) -> Vec<String> {
        std::mem::take(&mut self.state.lock().unwrap().callers)
    }
}

#[tonic::async_trait]
impl Operations for MockTlsNode {
    type SubmitStreamStream = Pin<Box<dyn Stream<Item = Result<SubmitStreamResponse, Status>> + Send>>;

    async fn submit_client_request(
        &self,
        request: Request<SubmitClientRequestRequest>,
    ) -> Result<Response<SubmitClientRequestResponse>, Status> {
        self.accept(&request)?;
        Ok(Response::new(SubmitClientRequestResponse {
            index: 1,
            leader_address: self.state.lock().unwrap().leader.clone(),
            ..Default::default()
        }))
    }

    /// Checks the token with every message, as it may expire.
    async fn submit_stream(
        &self,
        request: Request<Streaming<SubmitStreamRequest>>,
    ) -> Result<Response<Self::SubmitStreamStream>, Status> {
        self.accept(&request)?;
        let token = self.state.lock().unwrap().token.clone();
        let (responses, stream) = mpsc::channel(1);
        let node = self.clone();
        let mut messages = request.into_inner();
        tokio::spawn(async move {
            while let Some(Ok(message)) = messages.next().await {
                let is_valid = node.state.lock().unwrap().token == token;
                let run = IndexRun {
                    first_index: 1,
                    count: message.operations.len().try_into().unwrap(),
                };
                let response = SubmitStreamResponse {
                    runs: vec![run],
                    ..SubmitStreamResponse::default()
                };
                let expired = Status::unauthenticated("the token has expired");
                if responses
                    .send(if is_valid { Ok(response) } else { Err(expired) })
                    .await
                    .is_err()
                {
                    return;
                }
            }
        });
        Ok(Response::new(Box::pin(ReceiverStream::new(stream))))
    }

    async fn open_session(
        &self,
        _: Request<OpenSessionRequest>,
    ) -> Result<Response<OpenSessionResponse>, Status> {
        Err(Status::unimplemented("not used in these tests"))
    }

    async fn query(&self, _: Request<QueryRequest>) -> Result<Response<QueryResponse>, Status> {
        Err(Status::unimplemented("not used in these tests"))
    }

    async fn get_status(
        &self,
        request: Request<GetStatusRequest>,
    ) -> Result<Response<GetStatusResponse>, Status> {
        assert!(
            !request.metadata().contains_key("authorization"),
            "a host that is not confirmed got the token"
        );
        let is_leader = self.state.lock().unwrap().is_leader;
        let status = NodeStatus {
            cluster_id: 7,
            role: if is_leader { Role::Leader } else { Role::Follower }.into(),
            ..NodeStatus::default()
        };
        Ok(Response::new(GetStatusResponse { status: Some(status) }))
    }
}

/// A directory with the files of servers and clients.
struct ClientPkiFixture {
    directory: TempDir,
    servers: CertificateAuthority,
    clients: CertificateAuthority,
}

impl ClientPkiFixture {
    fn new() -> Self {
        let now = SystemTime::now();
        let pki = Self {
            directory: tempfile::tempdir().unwrap(),
            servers: CertificateAuthority::create("servers", now).unwrap(),
            clients: CertificateAuthority::create("clients", now).unwrap(),
        };
        pki.write("servers.crt", &pki.servers.pair().certificate);
        pki.write("clients.crt", &pki.clients.pair().certificate);
        let names = ["localhost".to_owned()];
        let server = pki
            .servers
            .issue("node1", &names, CertificatePurpose::Server, now)
            .unwrap();
        pki.write("server.crt", &server.certificate);
        pki.write("server.key", &server.key);
        pki.issue("first");
        pki.write("token", "first\n");
        pki
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Replaces a file at once, as the kubelet does.
    fn write(&self, name: &str, text: &str) {
        let new = self.path("new");
        fs::write(&new, text).unwrap();
        fs::rename(new, self.path(name)).unwrap();
    }

    /// Replaces the certificate of the client.
    fn issue(&self, name: &str) {
        let pair = self
            .clients
            .issue(name, &[], CertificatePurpose::Client, SystemTime::now())
            .unwrap();
        self.write("client.crt", &pair.certificate);
        self.write("client.key", &pair.key);
    }

    fn credentials(&self) -> Credentials {
        Credentials::default()
            .with_authorities(self.path("servers.crt"))
            .with_certificate(self.path("client.crt"), self.path("client.key"))
            .with_token_file(self.path("token"))
    }

    /// Starts a node that requires TLS, and returns its port.
    async fn serve(&self, node: MockTlsNode) -> u16 {
        node.expect("first");
        let files = TlsFiles {
            serving_cert: vec![self.path("server.crt")],
            serving_key: vec![self.path("server.key")],
            client_ca: Some(self.path("clients.crt")),
            ..TlsFiles::default()
        };
        let modes = TlsModes {
            peers: TlsMode::Off,
            clients: TlsMode::Require,
        };
        let security = TlsReloader::new(files, modes);
        security.load(None, None).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let listener = ConnectionLimiter::new(16).bound("tests", listener);
        let listener = listener.secured(security, PortAudience::Clients);
        let server = Server::builder().add_service(OperationsServer::new(node));
        tokio::spawn(server.serve_with_incoming(listener));
        port
    }
}

fn client(host: &str, port: u16, credentials: Credentials) -> Result<Client, Error> {
    let endpoint = Endpoint::parse(&format!("{host}:{port}")).unwrap();
    Client::with_credentials(vec![endpoint], Options::default(), credentials)
}

async fn submit(client: &Client) -> Result<(), Error> {
    client.submit(Submission::new("x")).await.map(drop)
}

#[tokio::test]
async fn token_is_replaced_without_a_failed_call() {
    let pki = ClientPkiFixture::new();
    let node = MockTlsNode::default();
    let port = pki.serve(node.clone()).await;
    let client = client("localhost", port, pki.credentials()).unwrap();
    submit(&client).await.unwrap();
    assert_eq!(node.take_callers(), ["first"]);
    node.expect("second");
    pki.write("token", "second");
    submit(&client).await.unwrap();
    assert!(node.take_callers().len() <= 2, "a single retry");

    // A denied call is not repeated without another token.
    node.expect("third");
    let error = submit(&client).await.unwrap_err();
    let Error::Refused { reason, message } = error else {
        panic!("{error:?}");
    };
    assert_eq!(reason, "UNAUTHENTICATED");
    assert!(
        message.ends_with("the token has expired; nothing was appended"),
        "{message}"
    );
    assert_eq!(node.take_callers().len(), 1);
    pki.write("token", "guest");
    let error = submit(&client).await.unwrap_err().to_string();
    assert!(
        error.contains("a rule for guest has to allow submit [FORBIDDEN]; nothing was appended"),
        "{error}"
    );
}

#[tokio::test]
async fn stream_continues_with_a_new_token() {
    let pki = ClientPkiFixture::new();
    let node = MockTlsNode::default();
    let port = pki.serve(node.clone()).await;
    let client = client("localhost", port, pki.credentials()).unwrap();
    let (operations, mut responses) = client.session("a", 1).unwrap().into_stream();
    for token in ["first", "second"] {
        node.expect(token);
        pki.write("token", token);
        assert!(operations.send("x").await.unwrap());
        assert_eq!(responses.next().await.unwrap().unwrap().count, 1, "{token}");
    }
    node.expect("third");
    operations.send("x").await.unwrap();
    let error = responses.next().await.unwrap().unwrap_err();
    assert!(
        matches!(error, Error::Refused { .. } | Error::Unknown { .. }),
        "{error:?}"
    );
}

#[tokio::test]
async fn certificate_is_replaced_without_a_failed_call() {
    let pki = ClientPkiFixture::new();
    let node = MockTlsNode::default();
    let port = pki.serve(node.clone()).await;
    let client = client("localhost", port, pki.credentials()).unwrap();
    submit(&client).await.unwrap();
    pki.issue("second");
    let replaced = async {
        while !node.take_callers().contains(&"second".to_owned()) {
            submit(&client).await.unwrap();
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(20), replaced)
        .await
        .unwrap();
}

#[tokio::test]
async fn leader_is_followed_with_tls() {
    let pki = ClientPkiFixture::new();
    let follower = MockTlsNode::default();
    let leader = MockTlsNode::default();
    let port = pki.serve(follower.clone()).await;
    let address = format!("localhost:{}", pki.serve(leader.clone()).await);
    address.clone_into(&mut follower.state.lock().unwrap().leader);
    leader.state.lock().unwrap().is_leader = true;
    let client = client("localhost", port, pki.credentials()).unwrap();
    let followed = async {
        while client.target().as_str() != address {
            submit(&client).await.unwrap();
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(Duration::from_mins(1), followed)
        .await
        .unwrap();
    submit(&client).await.unwrap();
    assert_eq!(leader.take_callers(), ["first"]);
}

#[tokio::test]
async fn errors_say_which_credentials_are_missing() {
    let pki = ClientPkiFixture::new();
    let node = MockTlsNode::default();
    let port = pki.serve(node.clone()).await;
    let trusting = |authority: &str| Credentials::default().with_authorities(pki.path(authority));
    for (host, credentials, part) in [
        ("localhost", Credentials::default(), "this port requires TLS"),
        ("localhost", trusting("clients.crt"), "--cacert"),
        ("127.0.0.1", trusting("servers.crt"), "--server-name"),
        ("localhost", trusting("servers.crt"), "the token has expired"),
    ] {
        let client = client(host, port, credentials).unwrap();
        // Waiting would not help.
        let response = tokio::time::timeout(Duration::from_secs(10), submit(&client)).await;
        let error = response.unwrap().unwrap_err().to_string();
        assert!(
            error.contains(part) && error.contains("nothing was appended"),
            "{part}: {error}"
        );
        assert!(!error.contains('\n'), "{error}");
    }
    let named = trusting("servers.crt").with_server_name("localhost");
    let client = client("127.0.0.1", port, named.with_token_file(pki.path("token"))).unwrap();
    submit(&client).await.unwrap();
}

#[tokio::test]
async fn token_is_never_sent_without_tls() {
    let pki = ClientPkiFixture::new();
    let node = MockTlsNode::default();
    let port = pki.serve(node.clone()).await;
    let token = || Credentials::default().with_token_file(pki.path("token"));
    let error = client("127.0.0.1", port, token()).unwrap_err().to_string();
    assert!(error.contains("--cacert") && !error.contains('\n'), "{error}");
    assert_eq!(node.take_callers(), [""; 0]);
    for (file, text) in [("empty", " \n"), ("two", "a b"), ("long", &"x".repeat(20_000))] {
        pki.write(file, text);
        let credentials = pki.credentials().with_token_file(pki.path(file));
        let error = client("127.0.0.1", port, credentials).unwrap_err().to_string();
        assert!(error.contains("has no token"), "{error}");
    }
    let missing = pki.credentials().with_token_file(Path::new("/missing"));
    let error = client("127.0.0.1", port, missing).unwrap_err().to_string();
    assert!(error.starts_with("cannot read the token in /missing"), "{error}");
}
