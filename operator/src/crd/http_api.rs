//! The HTTP API on the client port of the nodes.

use kube::KubeSchema;
use serde::{Deserialize, Serialize};

/// The HTTP API, which nodes serve next to gRPC on port 5001.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct HttpApiSpec {
    /// Whether the API is served; true by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "bool")]
    pub enabled: Option<bool>,
    /// Host names that requests without TLS may have besides those of the Services, such as that of an Ingress.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16), inner(length(min = 1, max = 253)))]
    #[x_kube(validation = Rule::new(
        "self.all(host, host.matches('^[A-Za-z0-9]([-A-Za-z0-9]*[A-Za-z0-9])?([.][A-Za-z0-9]([-A-Za-z0-9]*[A-Za-z0-9])?)*$'))"
    ).message(
        "httpApi.hosts must be host names without scheme, port and wildcard, such as events.example.org"
    ))]
    pub hosts: Vec<String>,
    /// The origins of web pages that may use the API, such as `https://shop.example.org`. Other pages are refused.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16), inner(length(min = 1, max = 270)))]
    #[x_kube(validation = Rule::new(
        r"self.all(origin, origin.matches('^https?://([a-z0-9]([-a-z0-9.]*[a-z0-9])?|\\[::1\\])(:([1-9][0-9]{0,3}|[1-5][0-9]{4}|6[0-4][0-9]{3}|65[0-4][0-9]{2}|655[0-2][0-9]|6553[0-5]))?$') && !origin.matches('^http:.*:80$|^https:.*:443$'))"
    ).message(
        "httpApi.corsOrigins must be origins as browsers send them, in lower case and without path, wildcard and default port, such as \
         https://shop.example.org"
    ))]
    pub cors_origins: Vec<String>,
}
