//! `dev`: runs a node and its replicator in this process, for the development and the tests of an application.
//!
//! The parts start from the inside out: state machine, replicator, node. They stop in the reverse order.

use std::{
    ffi::OsString,
    fs::{File, TryLockError},
    future::pending,
    io::{self, Write as _},
    net::SocketAddr,
    path::{Path, PathBuf},
    pin::pin,
    time::Duration,
};

use clap::Args;
use raftlog_client::{Client, Endpoint, Options};
use raftlog_net::address;
use raftlog_process::signals::ShutdownSignals;
use raftlog_telemetry::{
    http,
    logging::{self, LoggingHandle},
};
use raftlog_web_ui::consumer::UiActionPolicy;
use tokio::{
    net::{TcpListener, UnixStream},
    process::Child,
    sync::oneshot,
    time::{sleep, timeout},
};

use super::{data::LocalDataDirectory, http_access::LocalHttpAccessFlags, local_features::LocalFeatureFlags};
use crate::{
    cluster::cluster_status,
    process::user_process::{self, ProcessGroupGuard, StateMachineProcessSpec},
    settings::common::{CommandContext, EndpointList, EndpointOrigin},
    terminal::{
        failure::CliError,
        output::{BufferedStdout, OutputFormat},
    },
    web_ui::WebUiServer,
};

/// The interval between checks of whether the member is ready. It is short, because each test of an application starts a member.
const CHECK_INTERVAL: Duration = Duration::from_millis(10);
/// Time limit for each response of the node.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// Time after which the user is warned that the state machine does not listen yet.
const START_WARNING: Duration = Duration::from_secs(5);
/// Time for the state machine to end before it is killed.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);
/// The node's directory within `--data-dir`.
const NODE_DIRECTORY: &str = "node";

#[derive(Clone, Debug, Args)]
pub(crate) struct DevArgs {
    /// Address to serve gRPC and the HTTP API on; port 0 picks a free port
    #[arg(long, value_name = "ADDR", default_value = "127.0.0.1:5001")]
    listen: SocketAddr,
    /// Directory that keeps the data [default: a temporary directory, removed at the end]
    #[arg(long, value_name = "DIRECTORY")]
    data_dir: Option<PathBuf>,
    #[command(flatten)]
    http_access: LocalHttpAccessFlags,
    #[command(flatten)]
    features: LocalFeatureFlags,
    /// Stop when standard input is closed, so that the member ends with the test that started it. It then has no web UI
    #[arg(long)]
    stop_on_stdin_close: bool,
    /// Run COMMAND as the state machine, with `STATE_MACHINE_LISTEN` and `STATE_MACHINE_DATA_DIR`
    #[arg(long, requires = "command")]
    state_machine: bool,
    /// The state machine and its arguments
    #[arg(last = true, value_name = "COMMAND", requires = "state_machine")]
    command: Vec<OsString>,
}

pub(crate) async fn run(arguments: &DevArgs) -> Result<(), CliError> {
    let user_flags = [
        arguments.http_access.node_flags(),
        arguments.features.node_flags()?,
    ]
    .concat();
    let mut signals = ShutdownSignals::listen()
        .map_err(|error| CliError::failed(format!("cannot listen for signals: {error}")))?;
    let logging = logging::init_quiet().map_err(CliError::failed)?;
    let service = raftlog_trace::Service {
        name: "raftctl-dev",
        node: None,
        warn: |line| tracing::warn!("{line}"),
    };
    let _tracing = raftlog_trace::start(service, None);
    // The node gets this very listener, so no other process can take a port that was picked.
    let listener = http::bind("--listen", arguments.listen).map_err(CliError::failed)?;
    let mut own = listener
        .local_addr()
        .map_err(|error| CliError::failed(format!("cannot determine the port of --listen: {error}")))?;
    if own.ip().is_unspecified() {
        own.set_ip(address::loopback());
    }
    let data = LocalDataDirectory::prepare(arguments.data_dir.as_deref(), "raftctl-dev-")?;
    data.check_layout(NODE_DIRECTORY)?;
    let _lock = lock(data.path())?;
    let sockets = user_process::private_directory()?;
    let member = DevClusterMember {
        node: data.node_in(NODE_DIRECTORY).unwrap_or(1),
        address: own,
        data: data.path(),
        socket: sockets.path().join("replicator.sock"),
        user_flags,
        state_machine: arguments.state_machine.then(|| StateMachineProcessSpec {
            command: arguments.command.clone(),
            socket: sockets.path().join("state-machine.sock"),
            data: data.path().join("state-machine"),
        }),
    };
    let mut machine = member.state_machine.as_ref().map(start).transpose()?;

    let (stop, stopped) = oneshot::channel();
    let result = {
        let mut serving = pin!(member.serve(listener, &logging, stopped));
        let announcing = async {
            member.announce().await?;
            // Nobody looks at the member of a test.
            if arguments.stop_on_stdin_close {
                return Ok(());
            }
            Box::pin(member.serve_web_ui()).await
        };
        let end = tokio::select! {
            result = &mut serving => return result,
            Err(failure) = announcing => Err(failure),
            failure = exit_of(machine.as_mut().map(|(child, _)| child)) => Err(failure),
            () = end_of_stdin(), if arguments.stop_on_stdin_close => Ok(()),
            _ = signals.next() => Ok(()),
        };
        drop(stop);
        tokio::select! {
            result = serving => end.and(result),
            () = signals.forced() => end,
        }
    };
    if let Some((mut child, group)) = machine {
        group.signal(rustix::process::Signal::TERM);
        let _ = timeout(STOP_TIMEOUT, child.wait()).await;
    }
    data.remove()?;
    result
}

struct DevClusterMember<'a> {
    /// A restored directory may belong to another node than the first.
    node: u32,
    /// The address at which clients on this host reach the node.
    address: SocketAddr,
    data: &'a Path,
    /// The socket on which the replicator serves the node.
    socket: PathBuf,
    /// The flags of the node that the user has asked for.
    user_flags: Vec<OsString>,
    state_machine: Option<StateMachineProcessSpec>,
}

impl DevClusterMember<'_> {
    /// Runs the node and the replicator until `stop` is dropped, or one of them fails.
    async fn serve(
        &self,
        listener: TcpListener,
        logging: &LoggingHandle,
        mut stop: oneshot::Receiver<()>,
    ) -> Result<(), CliError> {
        // Each part starts only once the part that it uses is there. Otherwise it would print a warning, and try again only after a while.
        if let Some(launch) = &self.state_machine {
            tokio::select! {
                () = wait_for_state_machine(launch) => {}
                _ = &mut stop => return Ok(()),
            }
        }
        let (stop_replicator, stopped) = oneshot::channel();
        let replicator = raftlog_replicator::embedded(self.replicator_flags(), logging, stopped);
        let node = async move {
            wait_for(&self.socket).await;
            let result = raftlog_server::embedded(self.node_flags(), listener, logging, stop).await;
            drop(stop_replicator);
            // Without its sources: the text of each error already has its cause.
            result.map_err(|error| CliError::failed(error.to_string()))
        };
        tokio::try_join!(async { replicator.await.map_err(CliError::failed) }, node).map(|((), ())| ())
    }

    /// Prints the address once an append would succeed.
    async fn announce(&self) -> Result<(), CliError> {
        let node = Endpoint::parse_list(&format!("http://{}", self.address)).map_err(CliError::failed)?;
        let client = Client::new(node, Options::default())?;
        while !cluster_status::offer_all_features(&client, RESPONSE_TIMEOUT).await {
            sleep(CHECK_INTERVAL).await;
        }
        let mut output = BufferedStdout::stdout();
        output.line(&format!(r#"{{"address": "{}"}}"#, self.address))?;
        output.flush()
    }

    /// Serves the web UI on loopback, wherever the node listens. A fixed port might be that of the user's application.
    async fn serve_web_ui(&self) -> Result<(), CliError> {
        let node = Endpoint::parse_list(&self.address.to_string()).map_err(CliError::failed)?;
        let common = CommandContext {
            endpoints: EndpointList(node),
            origin: EndpointOrigin::Chosen,
            name: Some("dev".to_owned()),
            ..CommandContext::on_localhost(OutputFormat::Table)?
        };
        let page = WebUiServer::open(&common, "--listen", any_port(), Vec::new())?;
        // Programs read stdout. A closed stderr is not an error.
        let _ = writeln!(io::stderr(), "{} shows the cluster", page.url());
        page.serve(UiActionPolicy::Allowed).await;
        Ok(())
    }

    fn node_flags(&self) -> Vec<OsString> {
        let mut flags = self.flags_of(NODE_DIRECTORY);
        // `--listen` of this command is the explicit word for an address beyond loopback.
        flags.push("--insecure".into());
        flags.push(format!("--listen={}", self.address).into());
        flags.push(format!("--peer={}={}", self.node, self.address).into());
        flags.push(format!("--replicator=unix://{}", self.socket.display()).into());
        flags.extend_from_slice(&self.user_flags);
        flags
    }

    fn replicator_flags(&self) -> Vec<OsString> {
        let mut flags = self.flags_of("replicator");
        flags.push(format!("--listen={}", any_port()).into());
        flags.push(format!("--replicate-listen=unix://{}", self.socket.display()).into());
        if let Some(launch) = &self.state_machine {
            flags.push("--executor=state-machine".into());
            flags.push(format!("--state-machine={}", launch.url()).into());
        } else {
            // Stdout has the address, and nothing else.
            flags.push("--executor=none".into());
        }
        flags
    }

    /// The flags that both parts have.
    fn flags_of(&self, part: &str) -> Vec<OsString> {
        let mut directory = OsString::from("--data-dir=");
        directory.push(self.data.join(part));
        let http = format!("--http-listen={}", any_port());
        let id = format!("--id={}", self.node);
        vec![id.into(), http.into(), directory]
    }
}

/// Keeps a second `dev` out of the directory. Node and replicator lock theirs too, but the state machine starts before them.
fn lock(directory: &Path) -> Result<File, CliError> {
    let shown = directory.display();
    let file = File::open(directory).map_err(|error| {
        CliError::failed(format!(
            "cannot open the directory {shown}: {error}; choose another --data-dir"
        ))
    })?;
    match file.try_lock() {
        Err(TryLockError::WouldBlock) => Err(CliError::failed(format!(
            "data directory {shown} is in use by another raftctl dev: stop it, or choose another --data-dir"
        ))),
        // Some file systems cannot lock a directory. The locks of node and replicator still protect the log.
        Ok(()) | Err(TryLockError::Error(_)) => Ok(file),
    }
}

/// An address with a free port, for the listeners that nobody needs because the node serves reads too.
fn any_port() -> SocketAddr {
    SocketAddr::new(address::loopback(), 0)
}

async fn wait_for(socket: &Path) {
    while UnixStream::connect(socket).await.is_err() {
        sleep(CHECK_INTERVAL).await;
    }
}

/// Has no time limit, because the command may have to compile the state machine first.
async fn wait_for_state_machine(launch: &StateMachineProcessSpec) {
    if timeout(START_WARNING, wait_for(&launch.socket)).await.is_err() {
        tracing::warn!(
            "still waiting for the state machine {}; check that it serves the address in STATE_MACHINE_LISTEN",
            launch.binary()
        );
        wait_for(&launch.socket).await;
    }
}

/// Starts the state machine. All its output goes to stderr, because stdout has the address.
fn start(launch: &StateMachineProcessSpec) -> Result<(Child, ProcessGroupGuard), CliError> {
    launch
        .spawn(io::stderr().into(), io::stderr().into())
        .map_err(|error| {
            CliError::failed(format!(
                "cannot start the state machine {}: {error}; check the command after --",
                launch.binary()
            ))
        })
}

/// Waits until the state machine ends, if there is one.
async fn exit_of(machine: Option<&mut Child>) -> CliError {
    let Some(child) = machine else {
        return pending().await;
    };
    let status = child.wait().await;
    let status = status.map_or_else(|error| error.to_string(), |status| status.to_string());
    CliError::failed(format!(
        "the state machine has ended ({status}); see its output above"
    ))
}

async fn end_of_stdin() {
    // An input that cannot be read counts as closed.
    let _ = tokio::task::spawn_blocking(|| io::copy(&mut io::stdin().lock(), &mut io::sink())).await;
}
