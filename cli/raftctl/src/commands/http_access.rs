//! The web pages and host names that the nodes of `demo` and `dev` accept. A node's rejections name these flags.

use std::ffi::OsString;

use clap::Args;
use raftlog_server::WebOrigin;

/// The names by which containers reach their host. No public DNS server responds for `.internal`, so no web site can have them.
const CONTAINER_HOSTS: [&str; 4] = [
    "host.docker.internal",
    "host.containers.internal",
    "host.minikube.internal",
    "host.testcontainers.internal",
];

#[derive(Clone, Debug, Args)]
pub(super) struct LocalHttpAccessFlags {
    /// Origin of web pages that may use the HTTP API, such as `http://localhost:3000`; may be repeated
    #[arg(long = "cors-origin", value_name = "ORIGIN", value_delimiter = ',')]
    cors_origins: Vec<WebOrigin>,
    /// Also accept this host name in HTTP requests, besides local names such as `host.docker.internal`; may be repeated
    #[arg(long = "http-api-host", value_name = "NAME", value_delimiter = ',', value_parser = host_name)]
    hosts: Vec<String>,
}

fn host_name(text: &str) -> Result<String, &'static str> {
    text.parse::<raftlog_http_api::HostName>()
        .map(|_| text.to_owned())
}

impl LocalHttpAccessFlags {
    pub(super) fn node_flags(&self) -> Vec<OsString> {
        let origins = self
            .cors_origins
            .iter()
            .map(|origin| format!("--cors-origin={origin}"));
        let hosts = self.hosts.iter().map(String::as_str).chain(CONTAINER_HOSTS);
        let hosts = hosts.map(|host| format!("--http-api-host={host}"));
        origins.chain(hosts).map(OsString::from).collect()
    }
}
