//! A mock HTTP endpoint that executes operations, and can fail in many ways.

use std::collections::BTreeMap;
use std::io;
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::os::fd::OwnedFd;
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::time::Duration;

use tokio::io::{
    AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader,
};
use tokio::net::TcpListener;
use tokio::runtime::Runtime;
use tokio_rustls::TlsAcceptor;

use crate::program::WAIT_TIMEOUT;

/// How the endpoint handles a call.
#[derive(Clone)]
pub(crate) enum MockEndpointAction {
    /// Responds with this status, these headers and this body.
    Respond(u16, &'static str, Vec<u8>),
    /// Responds with success after this time.
    Slow(Duration),
    /// Does not respond.
    Hang,
    /// Closes the connection.
    Close,
    /// Responds with success, and closes the connection in the middle of the body.
    HalfBody,
    /// Responds with success, and with a body that does not end.
    Endless,
}

impl MockEndpointAction {
    pub(crate) fn status(status: u16) -> Self {
        Self::Respond(status, "", Vec::new())
    }

    /// Whether the caller learns that the operation is executed.
    fn executes(&self) -> bool {
        match self {
            Self::Respond(status, ..) => (200..300).contains(status),
            Self::Slow(_) | Self::HalfBody | Self::Endless => true,
            Self::Hang | Self::Close => false,
        }
    }
}

/// A call that was received completely.
#[derive(Clone, Debug)]
pub(crate) struct RecordedEndpointCall {
    /// The part of the URL after the path, by which a test identifies the caller.
    pub(crate) run: String,
    pub(crate) index: u64,
    /// The headers, by lower-case name.
    pub(crate) headers: BTreeMap<String, String>,
    pub(crate) body: Vec<u8>,
}

/// Decides how to handle an operation, given its index and the number of calls for it so far.
type MockEndpointScript = Box<dyn FnMut(u64, usize) -> MockEndpointAction + Send>;

pub(crate) struct MockEndpointState {
    /// In order of arrival.
    pub(crate) calls: Vec<RecordedEndpointCall>,
    /// Indexes of operations that got a successful response.
    pub(crate) done: Vec<u64>,
    pub(crate) connections: usize,
    script: MockEndpointScript,
}

/// The endpoint. Clones share its state, even with different servers.
#[derive(Clone)]
pub(crate) struct MockExecutorEndpoint {
    state: Arc<(Mutex<MockEndpointState>, Condvar)>,
}

/// A server for the endpoint. When it is dropped, its connections break, as if its process had been killed.
pub(crate) struct MockEndpointServer {
    runtime: Option<Runtime>,
    /// The listening socket, as the only type of the standard library that has `shutdown`.
    listener: TcpStream,
    scheme: &'static str,
    pub(crate) address: SocketAddr,
}

impl Drop for MockEndpointServer {
    fn drop(&mut self) {
        // In another thread, because threads of the test's runtime must not block. The shutdown is complete when this
        // returns.
        if let Some(runtime) = self.runtime.take() {
            let _ = std::thread::spawn(|| runtime.shutdown_timeout(WAIT_TIMEOUT)).join();
        }
        // Closing is not enough: the child of another test has a copy of the descriptor between `fork` and `exec`.
        self.listener.shutdown(Shutdown::Both).unwrap();
    }
}

impl MockEndpointServer {
    pub(crate) fn url(&self) -> String {
        format!("{}://{}/operations", self.scheme, self.address)
    }
}

impl MockExecutorEndpoint {
    pub(crate) fn new(script: impl FnMut(u64, usize) -> MockEndpointAction + Send + 'static) -> Self {
        let state = MockEndpointState {
            calls: Vec::new(),
            done: Vec::new(),
            connections: 0,
            script: Box::new(script),
        };
        Self {
            state: Arc::new((Mutex::new(state), Condvar::new())),
        }
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, MockEndpointState> {
        self.state.0.lock().unwrap()
    }

    pub(crate) fn set_script(&self, script: impl FnMut(u64, usize) -> MockEndpointAction + Send + 'static) {
        self.state().script = Box::new(script);
    }

    /// The indexes of all calls in order of arrival.
    pub(crate) fn indexes(&self) -> Vec<u64> {
        self.state().calls.iter().map(|call| call.index).collect()
    }

    /// Waits until `enough` accepts the state.
    pub(crate) fn wait(&self, what: &str, enough: impl Fn(&MockEndpointState) -> bool) {
        let state = self.state();
        let waited = self
            .state
            .1
            .wait_timeout_while(state, WAIT_TIMEOUT, |state| !enough(state));
        assert!(!waited.unwrap().1.timed_out(), "waited for {what}");
    }

    /// Serves at an address, or at any free port.
    pub(crate) fn serve(&self, at: Option<SocketAddr>) -> MockEndpointServer {
        self.serve_with(at, None)
    }

    /// Serves `https://` at any free port.
    pub(crate) fn serve_tls(&self, tls: TlsAcceptor) -> MockEndpointServer {
        self.serve_with(None, Some(tls))
    }

    fn serve_with(&self, at: Option<SocketAddr>, tls: Option<TlsAcceptor>) -> MockEndpointServer {
        let runtime = Runtime::new().unwrap();
        let at = at.unwrap_or_else(|| ([127, 0, 0, 1], test_support::port::reserve()).into());
        let listener = std::net::TcpListener::bind(at).unwrap();
        listener.set_nonblocking(true).unwrap();
        let copy = OwnedFd::from(listener.try_clone().unwrap());
        let listener = {
            let _guard = runtime.enter();
            TcpListener::from_std(listener).unwrap()
        };
        let address = listener.local_addr().unwrap();
        let endpoint = self.clone();
        let scheme = if tls.is_some() { "https" } else { "http" };
        runtime.spawn(async move {
            loop {
                let (stream, _) = listener.accept().await.unwrap();
                endpoint.state().connections += 1;
                let endpoint = endpoint.clone();
                let tls = tls.clone();
                // The task ends when the connection breaks.
                tokio::spawn(async move {
                    match tls {
                        Some(tls) => endpoint.connection(tls.accept(stream).await?).await,
                        None => endpoint.connection(stream).await,
                    }
                });
            }
        });
        MockEndpointServer {
            runtime: Some(runtime),
            listener: copy.into(),
            scheme,
            address,
        }
    }

    async fn connection(self, stream: impl AsyncRead + AsyncWrite + Unpin) -> io::Result<()> {
        let mut stream = BufReader::new(stream);
        while let Some(call) = read_call(&mut stream).await? {
            let act = self.record_call(call);
            let out = stream.get_mut();
            match act {
                MockEndpointAction::Respond(status, headers, body) => {
                    respond(out, status, headers, &body).await?;
                }
                MockEndpointAction::Slow(time) => {
                    tokio::time::sleep(time).await;
                    respond(out, 200, "", b"").await?;
                }
                MockEndpointAction::Hang => {
                    // Until the caller closes the connection.
                    while out.read(&mut [0; 64]).await? > 0 {}
                    return Ok(());
                }
                MockEndpointAction::Close => return Ok(()),
                MockEndpointAction::HalfBody => {
                    out.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 10\r\n\r\nhalf")
                        .await?;
                    return Ok(());
                }
                MockEndpointAction::Endless => {
                    out.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await?;
                    loop {
                        out.write_all(&[b'x'; 4096]).await?;
                    }
                }
            }
        }
        Ok(())
    }

    fn record_call(&self, call: RecordedEndpointCall) -> MockEndpointAction {
        let mut state = self.state();
        let index = call.index;
        state.calls.push(call);
        let times = state.calls.iter().filter(|call| call.index == index).count();
        let act = (state.script)(index, times);
        if act.executes() {
            state.done.push(index);
        }
        self.state.1.notify_all();
        act
    }
}

/// Returns the next call on a connection; `None` at its end.
async fn read_call(
    stream: &mut BufReader<impl AsyncRead + Unpin>,
) -> io::Result<Option<RecordedEndpointCall>> {
    let mut headers = BTreeMap::new();
    let mut line = String::new();
    if stream.read_line(&mut line).await? == 0 {
        return Ok(None);
    }
    // As a proxy, the endpoint gets scheme and host before the path.
    let target = line
        .strip_prefix("POST ")
        .and_then(|rest| rest.split_once("/operations")?.1.strip_suffix(" HTTP/1.1\r\n"));
    let run = target.unwrap_or_else(|| panic!("{line}")).to_owned();
    loop {
        line.clear();
        stream.read_line(&mut line).await?;
        let Some((name, value)) = line.trim_end().split_once(": ") else {
            break;
        };
        headers.insert(name.to_lowercase(), value.to_owned());
    }
    let number = |name: &str| headers[name].parse::<u64>().unwrap();
    let index = number("raftlog-index");
    let mut body = vec![0; usize::try_from(number("content-length")).unwrap()];
    stream.read_exact(&mut body).await?;
    Ok(Some(RecordedEndpointCall {
        run,
        index,
        headers,
        body,
    }))
}

async fn respond(
    out: &mut (impl AsyncWrite + Unpin),
    status: u16,
    headers: &str,
    body: &[u8],
) -> io::Result<()> {
    let head = format!(
        "HTTP/1.1 {status} Whatever\r\n{headers}Content-Length: {}\r\n\r\n",
        body.len()
    );
    out.write_all(&[head.as_bytes(), body].concat()).await?;
    out.flush().await
}
