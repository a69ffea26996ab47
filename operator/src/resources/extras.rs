//! The spec's additional variables and volumes.

use k8s_openapi::api::core::v1::EnvVar;
use serde_json::{Value, json};

use crate::crd::RaftCluster;

/// The operator's variables of a container, and those of the spec. Kubernetes rejects a name twice, and the operator's come first: a later
/// version may set a variable that the spec has already.
pub(super) fn with_variables(mut environment: Vec<Value>, extra: &[EnvVar]) -> Vec<Value> {
    let is_new = |name: &str| environment.iter().all(|own| own["name"] != name);
    let extra = extra.iter().filter(|extra| is_new(&extra.name));
    let extra: Vec<Value> = extra.map(|extra| json!(extra)).collect();
    environment.extend(extra);
    environment
}

/// The variables of the spec for a container that uses an archive.
///
/// They may be meant for an executor, and Kubernetes gives them precedence over the archive's Secret. So they never replace the key or the
/// CAs, and next to a Secret no setting of a store. And the archiver's pod has none of the containers whose resources they may refer to.
pub(super) fn for_store(cluster: &RaftCluster, secret_name: &str) -> Vec<EnvVar> {
    const NEVER: [&str; 5] = [
        "AWS_ACCESS_KEY_ID",
        "AWS_SECRET_ACCESS_KEY",
        "AWS_SESSION_TOKEN",
        "SSL_CERT_DIR",
        "SSL_CERT_FILE",
    ];
    const OF_STORES: [&str; 3] = ["AWS_", "AZURE_", "GOOGLE_"];
    let fits = |variable: &&EnvVar| {
        let source = variable.value_from.as_ref();
        let container = source.and_then(|source| source.resource_field_ref.as_ref()?.container_name.as_ref());
        let name = variable.name.as_str();
        let is_of_store = OF_STORES.iter().any(|prefix| name.starts_with(prefix));
        container.is_none() && !NEVER.contains(&name) && (secret_name.is_empty() || !is_of_store)
    };
    cluster.spec.env.iter().filter(fits).cloned().collect()
}

/// A name for a volume of the operator that no volume of the spec has.
pub(super) fn free_volume_name(cluster: &RaftCluster, name: &str) -> String {
    let mut name = name.to_owned();
    while cluster.spec.volumes.iter().any(|volume| volume.name == name) {
        name.push('x');
    }
    name
}

/// The additional volumes of a pod.
pub(super) fn volumes(cluster: &RaftCluster) -> impl Iterator<Item = Value> {
    cluster.spec.volumes.iter().map(|volume| {
        let mut volume = json!(volume);
        if let Some(fields) = volume.as_object_mut() {
            fields.remove("mountPath");
        }
        volume
    })
}

/// Their mounts, which all containers of the pod have.
pub(super) fn mounts(cluster: &RaftCluster) -> impl Iterator<Item = Value> {
    let volumes = cluster.spec.volumes.iter();
    volumes.map(|volume| json!({"name": volume.name, "mountPath": volume.mount_path}))
}

#[cfg(test)]
mod tests {
    use super::super::pod::{INSECURE_VARIABLES, RETAIN_ALL_VARIABLES, template};
    use super::super::tests::{cluster, images};
    use super::*;
    use crate::crd::extras::RESERVED_VARIABLES;
    use crate::crd::slips::FORCE_EXPIRE_VARIABLE;

    fn containers(spec: &str) -> Vec<Value> {
        let template = template(&cluster(spec), &images());
        template["spec"]["containers"].as_array().unwrap().clone()
    }

    #[test]
    fn variables_and_volumes_are_those_of_the_spec() {
        let spec = "env: [{name: HTTPS_PROXY, value: 'http://proxy'}, {name: RUST_LOG, value: x}]\n\
                    volumes: [{name: ca, mountPath: /etc/ca, secret: {secretName: company-ca}}]\n\
                    replicator: {executor: {stateMachine: {image: kv}}}";
        for (container, is_server) in containers(spec).iter().zip([true, true, false]) {
            let values = |name: &str| -> Vec<&Value> {
                let environment = container["env"].as_array().unwrap().iter();
                let same_name = environment.filter(|variable| variable["name"] == name);
                same_name.map(|variable| &variable["value"]).collect()
            };
            if is_server {
                assert_eq!(values("HTTPS_PROXY"), ["http://proxy"]);
                assert_eq!(values("RUST_LOG"), ["info"], "{}", container["name"]);
            }
            let mounts = container["volumeMounts"].as_array().unwrap();
            let expected = json!({"name": "ca", "mountPath": "/etc/ca"});
            assert!(mounts.contains(&expected), "{}", container["name"]);
        }
        let volume = volumes(&cluster(spec)).next();
        assert_eq!(
            volume,
            Some(json!({"name": "ca", "secret": {"secretName": "company-ca"}}))
        );
    }

    /// The schema rejects them in `spec.env`, except those that stored specs may have, and the one that forces a prefix of `expire`.
    #[test]
    fn all_variables_of_the_operator_are_reserved() {
        for spec in [
            "raft: {snapshot: {everyBytes: 64Mi}}",
            "replicator: {executor: {http: {url: 'http://a', retry: {maxAttempts: 1}}}, executeOn: leader}",
            "replicator: {executor: {exec: {command: [a]}}, retention: {operations: 1, age: 1h, bytes: 1Gi}}",
            "replicator: {executor: {stateMachine: {image: kv}}}",
        ] {
            for container in containers(spec).iter().take(2) {
                for variable in container["env"].as_array().unwrap() {
                    let name = variable["name"].as_str().unwrap();
                    let is_allowed = RETAIN_ALL_VARIABLES.contains(&name)
                        || INSECURE_VARIABLES.contains(&name)
                        || name == FORCE_EXPIRE_VARIABLE;
                    assert!(RESERVED_VARIABLES.contains(&name) || is_allowed, "{name}");
                }
            }
        }
    }
}
