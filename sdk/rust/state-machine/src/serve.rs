//! Starts the server, and stops it in order.

use std::future::Future;
use std::io;
use std::process::ExitCode;
use std::time::Duration;

use raftlog_proto::only_grpc::OnlyGrpcLayer;
use raftlog_proto::v1::state_machine_server::{SERVICE_NAME, StateMachineServer};
use raftlog_proto::{DESCRIPTORS, MESSAGE_BYTES_MAX};
use thiserror::Error;
use tokio::signal::unix::{SignalKind, signal};
use tokio_stream::wrappers::UnixListenerStream;
use tonic::codec::CompressionEncoding::Gzip;
use tonic::transport::server::TcpIncoming;

use crate::listen::{Listen, StateMachineListener};
use crate::service::StateMachineGrpcService;
use crate::worker::StateMachineHandle;
use crate::{Failed, StateMachine};

const LISTEN_VARIABLE: &str = "STATE_MACHINE_LISTEN";
const DEFAULT_LISTEN: &str = "127.0.0.1:7001";
/// The time that open calls get to end after a signal.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(2);

/// Why a state machine could not be served.
#[derive(Debug, Error)]
pub enum ServeError {
    /// [`StateMachine::position`] failed.
    #[error("the state machine cannot be started: {0}")]
    Machine(Failed),
    /// The address cannot be used.
    #[error("cannot listen at {at}: {error}")]
    Listen {
        /// The address.
        at: Listen,
        /// The reason.
        error: io::Error,
    },
    /// The runtime or its signal handlers could not be started.
    #[error("cannot start: {0}")]
    System(#[from] io::Error),
    /// The gRPC server failed.
    #[error("cannot serve: {0}")]
    Server(#[from] tonic::transport::Error),
}

/// The whole `main` of a state machine: serves it at `STATE_MACHINE_LISTEN` until SIGTERM or SIGINT, and prints an
/// error if that fails. `raftctl` and the operator set that variable; without it, the address is `127.0.0.1:7001`.
pub fn run(machine: impl StateMachine) -> ExitCode {
    let address = std::env::var_os(LISTEN_VARIABLE).filter(|address| !address.is_empty());
    let address = address
        .as_ref()
        .map_or(DEFAULT_LISTEN.into(), |address| address.to_string_lossy());
    let served = match address.parse() {
        Ok(listen) => serve(&listen, machine).map_err(|error| error.to_string()),
        Err(why) => Err(format!("{LISTEN_VARIABLE}: {why}")),
    };
    match served {
        Ok(()) => ExitCode::SUCCESS,
        Err(why) => {
            eprintln!("state machine: {why}");
            ExitCode::FAILURE
        }
    }
}

/// Serves a state machine until SIGTERM or SIGINT. Call it from `main`, without an async runtime.
pub fn serve(listen: &Listen, machine: impl StateMachine) -> Result<(), ServeError> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()?;
    let served = runtime.block_on(async {
        let mut terminate = signal(SignalKind::terminate())?;
        let mut interrupt = signal(SignalKind::interrupt())?;
        let signals = async move {
            tokio::select! {
                _ = terminate.recv() => {}
                _ = interrupt.recv() => {}
            }
        };
        serve_until(listen, machine, signals).await
    });
    runtime.shutdown_timeout(SHUTDOWN_GRACE);
    served
}

/// Serves a state machine until `end` resolves, on the current tokio runtime.
pub async fn serve_until(
    listen: &Listen,
    machine: impl StateMachine,
    end: impl Future<Output = ()> + Send,
) -> Result<(), ServeError> {
    let worker = StateMachineHandle::start(machine).map_err(ServeError::Machine)?;
    let listen_error = |error| ServeError::Listen {
        at: listen.clone(),
        error,
    };
    let listener = listen.bind().await.map_err(listen_error)?;
    let (health, health_service) = tonic_health::server::health_reporter();
    health
        .set_service_status(SERVICE_NAME, tonic_health::ServingStatus::Serving)
        .await;
    let reflection = tonic_reflection::server::Builder::configure()
        .register_encoded_file_descriptor_set(DESCRIPTORS)
        .with_service_name(SERVICE_NAME)
        .build_v1()
        .expect("the embedded descriptors are valid");
    let service =
        StateMachineServer::new(StateMachineGrpcService(worker)).max_decoding_message_size(MESSAGE_BYTES_MAX);
    let server = raftlog_proto::http2::server()
        .max_frame_size(raftlog_proto::FRAME_BYTES_MAX)
        .initial_stream_window_size(4 << 20)
        .initial_connection_window_size(8 << 20)
        .layer(OnlyGrpcLayer)
        .add_service(service.accept_compressed(Gzip))
        .add_service(health_service.accept_compressed(Gzip))
        .add_service(reflection.accept_compressed(Gzip));
    // A graceful shutdown would wait for ever, as the replicator keeps its Apply stream open.
    let serving = async {
        match listener {
            StateMachineListener::Tcp(listener) => {
                // Otherwise a result may wait for the acknowledgement of the previous message.
                let incoming = TcpIncoming::from(listener).with_nodelay(Some(true));
                server.serve_with_incoming(incoming).await
            }
            StateMachineListener::Unix(listener) => {
                server
                    .serve_with_incoming(UnixListenerStream::new(listener))
                    .await
            }
        }
    };
    tokio::select! {
        result = serving => Ok(result?),
        () = end => Ok(()),
    }
}
