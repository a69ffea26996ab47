//! A state machine and an HTTP endpoint that do nothing, so that a measurement shows the cost of the executor itself.

use std::{ffi::OsString, net::Ipv4Addr, path::Path};

use processes::stateless::Stateless;
use state_machine::{Listen, StateMachine, serve_until};
use tokio::{net::TcpListener, task::JoinSet};

use crate::{failure::Failure, system::flag};

/// Servers in this process, which end when this is dropped.
#[derive(Default)]
pub(super) struct Sinks(JoinSet<()>);

impl Sinks {
    /// Serves a state machine at a unix socket, and returns the flags of its replicator.
    pub(super) fn state_machine(&mut self, socket: &Path) -> Vec<OsString> {
        self.serve(socket, Stateless::default())
    }

    /// Like [`Sinks::state_machine`], for any state machine.
    pub(super) fn serve(&mut self, socket: &Path, machine: impl StateMachine) -> Vec<OsString> {
        let listen = Listen::Unix(socket.to_owned());
        let flags = vec![flag("executor", "state-machine"), flag("state-machine", &listen)];
        self.0.spawn(async move {
            if let Err(error) = serve_until(&listen, machine, std::future::pending()).await {
                eprintln!("benchmark: {error}");
            }
        });
        flags
    }

    /// Serves an HTTP endpoint, and returns the flags of replicators.
    pub(super) async fn endpoint(&mut self) -> Result<Vec<OsString>, Failure> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))
            .await
            .map_err(Failure::new)?;
        let url = format!("http://{}/", listener.local_addr().map_err(Failure::new)?);
        let accept = axum::Router::new().fallback(|_: bytes::Bytes| async {});
        self.0.spawn(async { drop(axum::serve(listener, accept).await) });
        Ok(vec![
            flag("executor", "http"),
            flag("http-url", url),
            flag("execute-on", "leader"),
        ])
    }
}
