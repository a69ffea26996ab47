//! Sessions of the benchmark clients.

use raftlog_client::{Options, Session};
use tokio::task::JoinSet;

use crate::{settings::common::CommandContext, terminal::failure::CliError};

/// Opens a session for each client, over separate connections.
pub(super) async fn open(common: &CommandContext, clients: u16) -> Result<Vec<Session>, CliError> {
    let mut opening = JoinSet::new();
    for _ in 0..clients {
        let client = common.client(Options::default())?;
        opening.spawn(async move { client.open_session().await });
    }
    let mut sessions = Vec::new();
    while let Some(opened) = opening.join_next().await {
        match opened {
            Ok(session) => sessions.push(session?),
            Err(panicked) => std::panic::resume_unwind(panicked.into_panic()),
        }
    }
    Ok(sessions)
}
