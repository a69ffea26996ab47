//! Which generation of defaults the pods of a cluster have.

use serde::{Deserialize, Serialize};
use serde_json::Value;

/// Annotation of a StatefulSet. It is not part of the pod template, where it would change the revision and restart all pods.
pub const ANNOTATION: &str = "raftlog.io/pod-defaults";

/// A generation of defaults. It is a number, so that the value of a later operator survives a downgrade.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PodDefaultsVersion(u32);

impl PodDefaultsVersion {
    /// No requests for resources, and IPv4 only.
    pub const FIRST: Self = Self(1);
    /// Requests for resources, and both IP versions.
    pub const SECOND: Self = Self(2);
    /// For new clusters.
    pub const LATEST: Self = Self::SECOND;

    /// The generation of a StatefulSet's pods.
    pub fn of_stateful_set(body: &Value) -> Self {
        let annotated = || {
            body.pointer("/metadata/annotations")?
                .get(ANNOTATION)?
                .as_str()?
                .parse()
                .ok()
        };
        let template = body.pointer("/spec/template").unwrap_or(&Value::Null);
        annotated().map_or_else(|| Self::of_released_template(template), Self)
    }

    /// The fallback for stored objects that lack the annotation. Only pods with the second defaults listen on `[::]`.
    pub fn of_released_template(template: &Value) -> Self {
        let containers = template.pointer("/spec/containers").and_then(Value::as_array);
        let variables = containers
            .into_iter()
            .flatten()
            .filter_map(|container| container.get("env")?.as_array());
        let listens_on_ipv6 = variables.flatten().any(|variable| {
            let text = |key| variable.get(key).and_then(Value::as_str);
            text("name") == Some("RAFT_LISTEN") && text("value").is_some_and(|value| value.starts_with('['))
        });
        if listens_on_ipv6 {
            Self::SECOND
        } else {
            Self::FIRST
        }
    }

    /// The value of [`ANNOTATION`].
    pub fn annotation(self) -> String {
        self.0.to_string()
    }
}

/// The defaults of a version of the replicator. A replicator of 0.5.0 acts alike with the settings for both.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReplicatorDefaults {
    /// Those of 0.5.0, with the settings that its operator writes: `log` unless the spec names an executor, and no default `--execute-on`.
    /// Its nodes get the rules of expiry in a variable.
    Released,
    /// Those of this version.
    Current,
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::pod::{first_template, template};
    use super::super::tests::{cluster, images};
    use super::*;

    #[test]
    fn the_annotation_decides_and_without_it_the_template() {
        for spec in [
            "replicas: 3",
            "resources: {node: {limits: {cpu: 1, memory: 1Gi}}, replicator: {requests: {cpu: 1, memory: 1Gi}}}",
        ] {
            let cluster = cluster(spec);
            let images = images();
            let first = first_template(&cluster, &images);
            let second = template(&cluster, &images);
            for (template, annotations, expected) in [
                (&first, json!(null), PodDefaultsVersion::FIRST),
                (&second, json!({}), PodDefaultsVersion::SECOND),
                (&second, json!({ANNOTATION: "x"}), PodDefaultsVersion::SECOND),
                (&second, json!({ANNOTATION: "1"}), PodDefaultsVersion::FIRST),
                (&first, json!({ANNOTATION: "3"}), PodDefaultsVersion(3)),
            ] {
                let body = json!({"metadata": {"annotations": annotations}, "spec": {"template": template}});
                assert_eq!(
                    PodDefaultsVersion::of_stateful_set(&body),
                    expected,
                    "{spec}: {annotations}"
                );
            }
        }
    }
}
