//! `ui`: serves a web UI that shows the cluster and its events.

use std::net::SocketAddr;

use clap::Args;

use crate::{
    settings::common::CommandContext,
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
}

/// Serves the web UI until the process is stopped.
pub(crate) async fn run(common: &CommandContext, arguments: &UiArgs) -> Result<(), CliError> {
    let (flag, address) = match arguments.listen {
        Some(address) => ("--listen", address),
        None => ("--port", on_localhost(arguments.port)),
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
    page.serve().await;
    Ok(())
}
