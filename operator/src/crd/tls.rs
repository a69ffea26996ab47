//! mTLS between nodes, and TLS for clients.

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Value, json};

/// mTLS between nodes, and TLS for clients.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TlsSpec {
    /// Connections between nodes: Off, Allow, Prefer or Require. The operator moves a running cluster there step by step, without a
    /// restart. Allow accepts plaintext, too.
    #[serde(default, deserialize_with = "off_may_be_false")]
    #[schemars(schema_with = "peer_modes")]
    pub peers: PeerTlsSpec,
    /// Connections of clients: Off, Allow or Require. Allow accepts plaintext, too.
    #[serde(default, deserialize_with = "off_may_be_false")]
    #[schemars(schema_with = "client_modes")]
    pub clients: ClientTlsSpec,
    /// A Secret with your own certificate for clients, with the keys tls.crt and tls.key. Until it exists and its key matches, nodes use
    /// the operator's certificate.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    #[schemars(length(max = 253))]
    pub secret_name: String,
    /// The CA that signs the certificates of clients.
    #[serde(default, rename = "clientCA")]
    pub client_ca: ClientCaSpec,
    /// Additional DNS names and IP addresses in the operator's certificate for clients, such as the name of a load balancer.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(
        length(max = 32),
        inner(length(min = 1, max = 253)),
        extend("x-kubernetes-validations" = [{
            "rule": NAMES,
            "message": "tls.names must be DNS names or IP addresses without a port: write for example raft.example.com",
        }])
    )]
    pub names: Vec<String>,
}

/// A rule for DNS names, also with a wildcard, and IP addresses.
const NAMES: &str = "self.all(name, name.matches('^([*][.])?[A-Za-z0-9]([-A-Za-z0-9]*[A-Za-z0-9])?\
                     ([.][A-Za-z0-9]([-A-Za-z0-9]*[A-Za-z0-9])?)*$') || name.matches('^[0-9A-Fa-f]*:[0-9A-Fa-f:.]+$'))";

/// The CA that signs the certificates of clients.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ClientCaSpec {
    /// A ConfigMap with its certificate under the key ca.crt. Without it, clients authenticate by token only.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    #[schemars(length(max = 253))]
    pub config_map_name: String,
}

/// Mutual TLS (mTLS) between nodes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum PeerTlsSpec {
    /// Plaintext only.
    Off,
    /// Nodes accept both, and connect by plaintext.
    Allow,
    /// Nodes accept both, and connect by TLS.
    Prefer,
    /// TLS only.
    #[default]
    Require,
}

/// TLS for clients.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClientTlsSpec {
    /// Plaintext only.
    Off,
    /// Both.
    #[default]
    Allow,
    /// TLS only.
    Require,
}

/// kubectl reads YAML 1.1, in which the word Off without quotes is the value false.
fn off_may_be_false<'de, D: Deserializer<'de>, T: Deserialize<'de>>(from: D) -> Result<T, D::Error> {
    let value = match Value::deserialize(from)? {
        Value::Bool(false) => json!("Off"),
        other => other,
    };
    T::deserialize(value).map_err(serde::de::Error::custom)
}

fn peer_modes(_: &mut SchemaGenerator) -> Schema {
    modes(&["Off", "Allow", "Prefer", "Require"])
}

fn client_modes(_: &mut SchemaGenerator) -> Schema {
    modes(&["Off", "Allow", "Require"])
}

/// A field with values of two types has no type in the schema. The API server then keeps its value only if it may be unknown.
fn modes(words: &[&str]) -> Schema {
    let mut values: Vec<Value> = words.iter().map(|word| json!(word)).collect();
    values.push(json!(false));
    json_schema!({"enum": values, "x-kubernetes-preserve-unknown-fields": true})
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn off_needs_no_quotes() {
        for (yaml, expected) in [
            ("{}", (PeerTlsSpec::Require, ClientTlsSpec::Allow)),
            (
                "{peers: false, clients: false}",
                (PeerTlsSpec::Off, ClientTlsSpec::Off),
            ),
            (
                "{peers: 'Off', clients: Require}",
                (PeerTlsSpec::Off, ClientTlsSpec::Require),
            ),
        ] {
            let spec: TlsSpec = serde_saphyr::from_str(yaml).unwrap();
            assert_eq!((spec.peers, spec.clients), expected, "{yaml}");
        }
        for wrong in ["{peers: true}", "{peers: None}", "{clients: Prefer}"] {
            assert!(serde_saphyr::from_str::<TlsSpec>(wrong).is_err(), "{wrong}");
        }
    }
}
