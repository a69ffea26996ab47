//! A RaftCluster or RaftConsumer as the API server stores it. Spec and status are parsed separately: a status that cannot be parsed, such as
//! that of another version, does not keep the operator from serving the spec.

use kube::Resource;
use kube::core::{ApiResource, DynamicObject};
use serde::de::DeserializeOwned;
use serde_ignored::Path;
use serde_json::json;

use super::validation::validate;
use crate::crd::RaftCluster;

/// Maximum number of unknown fields in a message.
const FIELDS_LISTED_MAX: usize = 5;

/// Why the operator cannot serve a resource.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CustomResourceRejection {
    /// Reason in conditions and Events.
    pub reason: &'static str,
    /// The cause, and what to do.
    pub message: String,
}

impl CustomResourceRejection {
    /// The spec breaks a rule of the CRD.
    pub fn invalid_spec(message: String) -> Self {
        Self {
            reason: "InvalidSpec",
            message,
        }
    }

    fn unknown_fields(fields: &[String]) -> Self {
        let listed = fields.get(..FIELDS_LISTED_MAX).unwrap_or(fields).join(", ");
        let more = if fields.len() > FIELDS_LISTED_MAX {
            " and more"
        } else {
            ""
        };
        Self {
            reason: "UnknownFields",
            message: format!(
                "raft-operator {} does not know {listed}{more}, and changes nothing: upgrade the operator to the version of the CRD, or remove \
                 these fields",
                raftlog_version::WITH_COMMIT
            ),
        }
    }

    /// The ConfigMap with the cluster's record cannot be parsed.
    pub fn record_corrupt(config_map: &str, error: &anyhow::Error) -> Self {
        Self {
            reason: "RecordDamaged",
            message: format!(
                "ConfigMap {config_map} is corrupt: {error:#}; restore it; if you can lose the record of the default images, the last \
                 working template and the restore, delete it if all nodes are formed"
            ),
        }
    }
}

/// The API resource of RaftClusters. They are read as dynamic objects: an object that cannot be parsed must not end the watch
/// of all.
pub fn raft_clusters() -> ApiResource {
    ApiResource::erase::<RaftCluster>(&())
}

/// The status in the object, or the default status if it cannot be parsed.
pub fn parse_status<S: DeserializeOwned + Default>(object: &DynamicObject) -> S {
    let status = object.data.get("status").cloned().unwrap_or_default();
    serde_json::from_value(status).unwrap_or_default()
}

/// The object without its status, if its spec is valid.
pub fn parse_cluster(object: &DynamicObject) -> Result<RaftCluster, CustomResourceRejection> {
    let cluster = parse(object)?;
    validate(&cluster)
        .map_err(|error| CustomResourceRejection::invalid_spec(format!("{error:#}; correct it")))?;
    Ok(cluster)
}

/// The object without its status, if this operator knows all fields of its spec.
///
/// The CRD may be newer than this operator. To ignore a field such as `tls` would report a cluster as ready that is not what its spec says.
pub fn parse<K: Resource<DynamicType = ()> + DeserializeOwned>(
    object: &DynamicObject,
) -> Result<K, CustomResourceRejection> {
    let mut whole = json!(object);
    if let Some(object) = whole.as_object_mut() {
        object.remove("status");
    }
    let mut unknown = Vec::new();
    let parsed =
        serde_ignored::deserialize(whole, |path| unknown.extend(spec_field(&path))).map_err(|error| {
            CustomResourceRejection::invalid_spec(format!(
                "the {} cannot be parsed: {error}; correct it",
                K::kind(&())
            ))
        })?;
    if unknown.is_empty() {
        Ok(parsed)
    } else {
        Err(CustomResourceRejection::unknown_fields(&unknown))
    }
}

/// A field as `kubectl` calls it; none outside the spec.
fn spec_field(path: &Path<'_>) -> Option<String> {
    match path {
        Path::Root => None,
        Path::Map {
            parent: Path::Root,
            key,
        } => (key == "spec").then(|| key.clone()),
        Path::Map { parent, key } => Some(format!("{}.{key}", spec_field(parent)?)),
        Path::Seq { parent, index } => Some(format!("{}[{index}]", spec_field(parent)?)),
        Path::Some { parent } | Path::NewtypeStruct { parent } | Path::NewtypeVariant { parent } => {
            spec_field(parent)
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;
    use crate::crd::status::RaftClusterStatus;

    fn stored(spec: &Value, status: &Value) -> DynamicObject {
        let data = json!({"spec": spec, "status": status});
        DynamicObject::new("demo", &raft_clusters()).data(data)
    }

    #[test]
    fn an_unreadable_status_is_replaced_by_the_default() {
        for status in [
            json!("x"),
            json!({"members": 5}),
            json!({"term": "first"}),
            json!(null),
        ] {
            let object = stored(&json!({"replicas": 3}), &status);
            assert_eq!(
                parse_status::<RaftClusterStatus>(&object),
                RaftClusterStatus::default()
            );
            assert_eq!(parse_cluster(&object).unwrap().spec.replicas, 3);
        }
        let object = stored(&json!({}), &json!({"leader": "demo-1"}));
        assert_eq!(
            parse_status::<RaftClusterStatus>(&object).leader.as_deref(),
            Some("demo-1")
        );
    }

    #[test]
    fn fields_of_a_later_version_are_refused_by_name() {
        for (spec, field) in [
            (json!({"later": {"enabled": false}}), "spec.later,"),
            (
                json!({"tls": {"clients": "Require", "later": 1}}),
                "spec.tls.later,",
            ),
            (
                json!({"replicator": {"executor": {"http": {"url": "http://a", "later": 8}}}}),
                "spec.replicator.executor.http.later,",
            ),
            (
                json!({"tolerations": [{}, {"later": true}]}),
                "spec.tolerations[1].later,",
            ),
            (
                json!({"a": 1, "b": 1, "c": 1, "d": 1, "e": 1, "f": 1}),
                "spec.e and more,",
            ),
        ] {
            let rejection = parse_cluster(&stored(&spec, &json!({}))).unwrap_err();
            assert_eq!(rejection.reason, "UnknownFields");
            assert!(rejection.message.contains(field), "{}", rejection.message);
        }
    }

    #[test]
    fn an_invalid_spec_is_refused_with_advice() {
        for (spec, part) in [
            (json!({"replicas": "three"}), "cannot be parsed"),
            (json!({"replicas": 4}), "give 1, 3, 5, 7 or 9"),
            (
                json!({"tls": {}, "access": {"prefixRules": [{"who": {"uri": "a"}, "may": ["read"], "prefixes": ["a/"]}]}}),
                "set access.anonymous",
            ),
        ] {
            let rejection = parse_cluster(&stored(&spec, &json!({}))).unwrap_err();
            assert_eq!(rejection.reason, "InvalidSpec");
            assert!(
                rejection.message.contains(part) && rejection.message.contains("correct it"),
                "{}",
                rejection.message
            );
        }
    }
}
