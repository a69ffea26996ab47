//! `archive --to --http-listen`: an archiver as a service. It reports its state over HTTP, and continues after every failure.

use std::{sync::Arc, time::Duration};

use raftlog_archive::{ArchiveStore, ArchiverEvent};
use raftlog_net::listener::ConnectionLimiter;
use raftlog_telemetry::http;
use tokio::time::sleep;

use super::{
    ArchiveArgs,
    monitor::ArchiverMonitor,
    run::{announce, archive, signals},
};
use crate::{
    settings::common::CommandContext,
    terminal::failure::{CliError, ErrorDestination},
};

/// Maximum number of open connections for health, status and metrics.
const CONNECTIONS_MAX: usize = 64;
/// The pause after a failure that ends an archiver, such as a wrong key.
const PAUSE: Duration = Duration::from_secs(10);

/// Archives until the process is stopped.
pub(super) async fn run(
    common: &CommandContext,
    open: impl Fn() -> Result<ArchiveStore, CliError>,
    arguments: &ArchiveArgs,
) -> Result<(), CliError> {
    let mut opened = open();
    let Some(address) = arguments.http_listen else {
        return Err(CliError::usage("--http-listen is missing"));
    };
    let listener = http::bind("--http-listen", address).map_err(CliError::failed)?;
    let monitor = Arc::new(ArchiverMonitor::new());
    let probe = Arc::clone(&monitor);
    tokio::spawn(http::serve(
        ConnectionLimiter::new(CONNECTIONS_MAX).bound("http", listener),
        probe,
    ));
    let mut signals = signals()?;
    announce(common, arguments)?;
    loop {
        let ended = match opened {
            Ok(store) => {
                let mut note = |event: &ArchiverEvent| monitor.record(event);
                archive(common, &store, arguments, &mut signals, &mut note).await
            }
            Err(failure) => Err(failure),
        };
        match ended {
            Err(CliError::Exit { code, message }) => {
                monitor.failed(message.clone());
                let _ = CliError::Exit { code, message }.report(ErrorDestination::Stderr);
            }
            ended => return ended,
        }
        tokio::select! {
            _ = signals.next() => return Ok(()),
            () = sleep(PAUSE) => opened = open(),
        }
    }
}
