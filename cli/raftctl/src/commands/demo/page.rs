//! Serves the page that shows the demo's cluster.

use raftlog_client::{Credentials, Endpoint};

use super::{certificates::Certificates, plan};
use crate::{
    common::{Common, Endpoints, Origin},
    console::{self, Page},
    failure::Failure,
    output::Format,
};

/// Serves the page until the process ends. Returns lines with its addresses, or the reason why there is none: the demo runs without it.
pub(super) fn serve(options: &plan::Options<'_>) -> String {
    match open(options) {
        Ok(page) => {
            let lines = format!("{} shows the cluster\n{}", page.url(), page.events_line());
            tokio::spawn(page.serve());
            lines
        }
        Err(Failure::Exit { message, .. }) => format!("no page shows the cluster: {message}"),
        Err(Failure::OutputClosed) => "no page shows the cluster".to_owned(),
    }
}

/// The addresses and credentials of the demo's cluster.
pub(super) fn cluster(options: &plan::Options<'_>) -> Result<Common, Failure> {
    let nodes = Endpoint::parse_list(&plan::all_nodes(options)).map_err(Failure::failed)?;
    let certificates = options.certificates;
    Ok(Common {
        endpoints: Endpoints(nodes),
        credentials: certificates.map_or_else(Credentials::default, Certificates::of_client),
        origin: Origin::Chosen,
        name: Some("demo".to_owned()),
        ..Common::on_localhost(Format::Table)?
    })
}

/// Listens on the port of the page, or on a free port if that is in use.
fn open(options: &plan::Options<'_>) -> Result<Page, Failure> {
    let common = cluster(options)?;
    let open = |port| Page::open(&common, "--port", console::on_localhost(port), Vec::new());
    open(plan::page_port(options)).or_else(|_| open(0))
}
