//! Serves the web UI that shows the demo's cluster.

use raftlog_client::{Credentials, Endpoint};
use raftlog_web_ui::consumer::UiActionPolicy;

use super::{certificates::DemoCertificates, plan};
use crate::{
    settings::common::{CommandContext, EndpointList, EndpointOrigin},
    terminal::{failure::CliError, output::OutputFormat},
    web_ui::{self, WebUiServer},
};

/// Serves the web UI until the process ends. Returns lines with its addresses, or the reason why there is none: the demo runs without it.
pub(super) fn serve(options: &plan::DemoConfig<'_>) -> String {
    match open(options) {
        Ok(page) => {
            let lines = format!("{} shows the cluster\n{}", page.url(), page.events_line());
            tokio::spawn(page.serve(UiActionPolicy::Allowed));
            lines
        }
        Err(CliError::Exit { message, .. }) => format!("no page shows the cluster: {message}"),
        Err(CliError::OutputClosed) => "no page shows the cluster".to_owned(),
    }
}

/// The addresses and credentials of the demo's cluster.
pub(super) fn cluster(options: &plan::DemoConfig<'_>) -> Result<CommandContext, CliError> {
    let nodes = Endpoint::parse_list(&plan::all_nodes(options)).map_err(CliError::failed)?;
    let certificates = options.certificates;
    Ok(CommandContext {
        endpoints: EndpointList(nodes),
        credentials: certificates
            .map_or_else(Credentials::default, DemoCertificates::client_credentials)
            .without_volume(),
        origin: EndpointOrigin::Chosen,
        name: Some("demo".to_owned()),
        ..CommandContext::on_localhost(OutputFormat::Table)?
    })
}

/// Listens on the port of the web UI, or on a free port if that is in use.
fn open(options: &plan::DemoConfig<'_>) -> Result<WebUiServer, CliError> {
    let common = cluster(options)?;
    let open = |port| WebUiServer::open(&common, "--port", web_ui::on_localhost(port), Vec::new());
    open(plan::web_ui_port(options)).or_else(|_| open(0))
}
