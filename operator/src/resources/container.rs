//! Fields that several containers share.

use serde_json::{Value, json};

/// The directory for sockets that the containers share.
pub(super) const RUN: &str = "/run/raftlog";

/// The security context of a container that the Pod Security standard `restricted` requires, with a read-only root file system.
pub(super) fn container_security() -> Value {
    json!({
        "allowPrivilegeEscalation": false,
        "capabilities": {"drop": ["ALL"]},
        "readOnlyRootFilesystem": true,
    })
}

/// Converts a quantity of Kubernetes, such as 64Mi, to the format of flags, 64MiB.
pub(super) fn flag_bytes(quantity: &str) -> String {
    if quantity.ends_with('i') {
        format!("{quantity}B")
    } else {
        quantity.to_owned()
    }
}

pub(super) fn variable(name: &str, value: &str) -> Value {
    json!({"name": name, "value": value})
}

/// Escapes `$`: Kubernetes would replace `$(NAME)` by the value of a variable.
pub(super) fn escape_variables(text: &str) -> String {
    text.replace('$', "$$")
}
