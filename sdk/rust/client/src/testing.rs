//! A cluster for the tests of an application.
//!
//! ```no_run
//! use raftlog_client::{Append, NewOperation, testing::DevServer};
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let server = DevServer::start(&[])?;
//! let client = server.client()?;
//! client.append(Append::new([NewOperation::new("placed")])).await?;
//! # Ok(())
//! # }
//! ```

use std::{
    ffi::OsStr,
    io::{self, BufRead as _, BufReader},
    process::{Child, Command, Stdio},
    sync::mpsc,
    time::{Duration, Instant},
};

use crate::{Client, Endpoint, Error, Options};

/// The command of a state machine may have to compile it first.
const START_TIMEOUT: Duration = Duration::from_mins(2);
/// Time for the member to end before it is killed.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
const STOP_CHECK_INTERVAL: Duration = Duration::from_millis(2);

/// A running `raftctl dev`: one member with an empty log, on a free port. It stops when this is dropped, or when the process ends.
#[derive(Debug)]
pub struct DevServer {
    process: Child,
    address: String,
}

impl DevServer {
    /// Starts `raftctl dev` with these further flags, and blocks until an append would succeed. The binary is the one in the environment
    /// variable `RAFTCTL`, or else `raftctl` on the `PATH`.
    pub fn start(flags: &[&str]) -> io::Result<Self> {
        let binary = std::env::var_os("RAFTCTL").filter(|binary| !binary.is_empty());
        Self::start_binary(binary.unwrap_or_else(|| "raftctl".into()), flags)
    }

    /// Like [`start`](Self::start), with the path of `raftctl`.
    pub fn start_binary(binary: impl AsRef<OsStr>, flags: &[&str]) -> io::Result<Self> {
        let binary = binary.as_ref();
        let mut process = Command::new(binary)
            .args(["dev", "--listen", "127.0.0.1:0", "--stop-on-stdin-close"])
            .args(flags)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .map_err(|error| {
                let message = format!(
                    "cannot start {}: {error}; install raftctl, or set RAFTCTL to its path",
                    binary.display()
                );
                io::Error::new(error.kind(), message)
            })?;
        let output = process.stdout.take().expect("stdout is piped");
        let mut server = Self {
            process,
            address: String::new(),
        };
        let (sender, first_line) = mpsc::channel();
        std::thread::Builder::new().spawn(move || {
            let _ = sender.send(BufReader::new(output).lines().next().and_then(Result::ok));
        })?;
        let line = first_line
            .recv_timeout(START_TIMEOUT)
            .ok()
            .flatten()
            .unwrap_or_default();
        // The line is JSON with one field, and an address needs no escapes.
        let mut strings = line.split('"').skip(1).step_by(2);
        let (Some("address"), Some(address)) = (strings.next(), strings.next()) else {
            let _ = server.process.kill();
            return Err(io::Error::other(
                "`raftctl dev` did not become ready: see its output on stderr",
            ));
        };
        address.clone_into(&mut server.address);
        Ok(server)
    }

    /// `HOST:PORT`, for gRPC and the HTTP API.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// A new client with the default options. It does not use the volume of a pod.
    pub fn client(&self) -> Result<Client, Error> {
        let nodes = Endpoint::parse_list(&format!("http://{}", self.address)).map_err(Error::Invalid)?;
        Client::new(nodes, Options::default())
    }
}

impl Drop for DevServer {
    fn drop(&mut self) {
        // At the end of its standard input, the member stops and removes its data.
        drop(self.process.stdin.take());
        let deadline = Instant::now() + STOP_TIMEOUT;
        while matches!(self.process.try_wait(), Ok(None)) && Instant::now() < deadline {
            std::thread::sleep(STOP_CHECK_INTERVAL);
        }
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
