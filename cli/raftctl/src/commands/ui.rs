//! `ui`: serves a web UI that shows the cluster, its events and its consumers.

use std::net::SocketAddr;

use clap::Args;
use raftlog_web_ui::consumer::UiActionPolicy;

use crate::{
    settings::common::{CommandContext, EndpointOrigin},
    terminal::{failure::CliError, output::BufferedStdout},
    web_ui::{WebUiServer, on_localhost},
};

#[derive(Clone, Debug, Args)]
pub(crate) struct UiArgs {
    /// Port on this host; 0 chooses a free port
    #[arg(long, value_name = "PORT", default_value_t = 8080)]
    port: u16,
    /// Address to serve the page to other hosts, such as [::]:8080. There is no login: all who can connect can read the page
    #[arg(
        long,
        value_name = "ADDRESS",
        env = "RAFTCTL_UI_LISTEN",
        conflicts_with = "port"
    )]
    listen: Option<SocketAddr>,
    /// Host names by which browsers open the page, in addition to localhost; separated by commas
    #[arg(long, value_name = "NAME", env = "RAFTCTL_UI_HOSTS", value_delimiter = ',')]
    host: Vec<String>,
    /// Name of the cluster on the page [default: that of the context, otherwise the cluster's ID]
    #[arg(long, value_name = "NAME", env = "RAFTCTL_UI_NAME", overrides_with = "name")]
    name: Option<String>,
    /// Let visitors retry, drop and redeliver the queues of consumers, and pause and resume consumers. Only on a loopback address
    #[arg(long)]
    allow_actions: bool,
}

/// The web UI has no login, so only users of this host may act with the credentials of this process.
fn check_actions(address: SocketAddr, origin: EndpointOrigin) -> Result<(), CliError> {
    if origin == EndpointOrigin::Forwarded {
        return Err(CliError::usage(
            "the web UI is read-only on Kubernetes: leave --allow-actions out, and see `kubectl raft --help` for the command consumer",
        ));
    }
    if !address.ip().is_loopback() {
        return Err(CliError::usage(format!(
            "--allow-actions would let everyone who reaches {address} drop operations: use --port instead of --listen, and an SSH tunnel"
        )));
    }
    Ok(())
}

/// Serves the web UI until the process is stopped.
pub(crate) async fn run(common: &CommandContext, arguments: &UiArgs) -> Result<(), CliError> {
    let (flag, address) = match arguments.listen {
        Some(address) => ("--listen", address),
        None => ("--port", on_localhost(arguments.port)),
    };
    let actions = if arguments.allow_actions {
        check_actions(address, common.origin)?;
        UiActionPolicy::Allowed
    } else {
        UiActionPolicy::ReadOnly
    };
    let common = CommandContext {
        name: arguments.name.clone().or_else(|| common.name.clone()),
        ..common.clone()
    };
    let page = WebUiServer::open(&common, flag, address, arguments.host.clone())?;
    let mut output = BufferedStdout::stdout();
    output.line(&format!("{} shows the cluster; Ctrl-C ends it", page.url()))?;
    output.line(&page.events_line())?;
    output.flush()?;
    page.serve(actions).await;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn actions_are_only_for_this_host_and_not_for_kubernetes() {
        for (address, origin, is_allowed) in [
            ("[::1]:8080", EndpointOrigin::Chosen, true),
            ("[::]:8080", EndpointOrigin::Chosen, false),
            ("127.0.0.1:8080", EndpointOrigin::Forwarded, false),
        ] {
            assert_eq!(
                check_actions(address.parse().unwrap(), origin).is_ok(),
                is_allowed,
                "{address}"
            );
        }
    }
}
