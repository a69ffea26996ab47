//! Decides whether an object has to be written: it is missing, another client changed it, or the wanted manifest changed.

use serde_json::Value;

use crate::controller::observe::ownership::is_ours;
use crate::resources::DesiredKubeObject;
use crate::resources::meta::{APPLIED, digest, may_be_inherited};

/// The action for an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DriftAction {
    /// The object stays as it is.
    Keep,
    /// The object has to be written.
    Apply,
    /// The object has to be deleted.
    Remove,
    /// The object belongs to another owner, and is left alone.
    Foreign,
}

/// Digests of the manifest that was applied last and of the resulting object. While both are unchanged, another apply would change
/// nothing, even if the API server normalises a value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AppliedManifestDigests {
    desired: String,
    result: String,
}

impl AppliedManifestDigests {
    /// `desired` is the manifest, `result` the object that the API server returned.
    pub fn new(desired: &Value, result: &Value) -> Self {
        Self {
            desired: request_digest(desired),
            result: digest(&comparable(result)),
        }
    }

    /// Whether this manifest was applied last.
    pub fn matches_manifest(&self, desired: &Value) -> bool {
        self.desired == request_digest(desired)
    }
}

/// Returns the action for the observed object. `owner` is the UID of the RaftCluster.
pub fn drift_action(
    resource: &DesiredKubeObject,
    observed: Option<&Value>,
    owner: &str,
    applied: Option<&AppliedManifestDigests>,
) -> DriftAction {
    match (&resource.body, observed) {
        (Some(_), None) => DriftAction::Apply,
        (_, Some(observed)) if is_being_deleted(observed) => DriftAction::Keep,
        (None, Some(observed)) if is_ours(observed, owner) => DriftAction::Remove,
        (None, _) => DriftAction::Keep,
        (Some(_), Some(observed)) if !is_ours(observed, owner) => DriftAction::Foreign,
        (Some(body), Some(observed)) => {
            let same_request = was_applied(body, observed);
            let known = applied == Some(&AppliedManifestDigests::new(body, observed));
            if known || (same_request && contains(&comparable(observed), &comparable(body))) {
                DriftAction::Keep
            } else {
                DriftAction::Apply
            }
        }
    }
}

/// Whether this manifest was the last that was applied to the object.
pub fn was_applied(body: &Value, observed: &Value) -> bool {
    annotation(observed, APPLIED) == Some(&request_digest(body))
}

fn is_being_deleted(observed: &Value) -> bool {
    observed
        .pointer("/metadata/deletionTimestamp")
        .is_some_and(|at| !at.is_null())
}

fn annotation<'a>(observed: &'a Value, name: &str) -> Option<&'a str> {
    observed.pointer("/metadata/annotations")?.get(name)?.as_str()
}

/// The digest of a manifest without its inherited labels. Others may change those labels, so they are written only with the next change of
/// the object.
pub fn request_digest(body: &Value) -> String {
    let mut body = body.clone();
    remove_inherited_labels(&mut body);
    digest(&body)
}

fn remove_inherited_labels(object: &mut Value) {
    let labels = object
        .pointer_mut("/metadata/labels")
        .and_then(Value::as_object_mut);
    if let Some(labels) = labels {
        labels.retain(|key, _| !may_be_inherited(key));
    }
}

/// The object without fields of the API server, without its type, which lists omit, and without inherited labels.
fn comparable(observed: &Value) -> Value {
    let mut comparable = observed.clone();
    remove_inherited_labels(&mut comparable);
    if let Some(object) = comparable.as_object_mut() {
        for key in ["status", "apiVersion", "kind"] {
            object.remove(key);
        }
    }
    if let Some(metadata) = comparable.get_mut("metadata").and_then(Value::as_object_mut) {
        metadata.remove("resourceVersion");
        metadata.remove("managedFields");
        metadata.remove("generation");
    }
    comparable
}

/// Whether the object has all wanted values. Other fields are defaults, or belong to other clients.
pub fn contains(observed: &Value, wanted: &Value) -> bool {
    match (observed, wanted) {
        (Value::Object(observed), Value::Object(wanted)) => wanted.iter().all(|(key, wanted)| {
            let found = observed.get(key);
            found.map_or(is_empty(wanted), |found| contains(found, wanted))
        }),
        (Value::Array(observed), Value::Array(wanted)) => {
            observed.len() == wanted.len()
                && observed
                    .iter()
                    .zip(wanted)
                    .all(|(found, wanted)| contains(found, wanted))
        }
        (observed, wanted) => observed == wanted,
    }
}

/// Whether the API server may omit the value.
fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Object(map) => map.is_empty(),
        Value::Array(list) => list.is_empty(),
        Value::String(text) => text.is_empty(),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::resources::tests::cluster;
    use crate::resources::{KubeObjectKind, services};

    fn applied(resource: &DesiredKubeObject) -> Value {
        let mut observed = resource.body.clone().unwrap();
        observed["metadata"]["annotations"] =
            json!({APPLIED: request_digest(resource.body.as_ref().unwrap())});
        observed["metadata"]["resourceVersion"] = json!("5");
        observed["spec"]["clusterIP"] = json!("10.0.0.1");
        observed
    }

    #[test]
    fn an_object_is_written_only_if_it_differs() {
        let [_, service, _] = services::all(&cluster("replicas: 3"), false);
        let good = applied(&service);
        let changed = |change: fn(&mut Value)| {
            let mut changed = good.clone();
            change(&mut changed);
            changed
        };
        for (observed, expected) in [
            (None, DriftAction::Apply),
            (Some(good.clone()), DriftAction::Keep),
            (
                Some(changed(|o| {
                    o.as_object_mut().unwrap().remove("kind");
                })),
                DriftAction::Keep,
            ),
            (
                Some(changed(|o| o["spec"]["ports"][0]["port"] = json!(1))),
                DriftAction::Apply,
            ),
            (
                Some(changed(|o| o["metadata"]["labels"] = json!({}))),
                DriftAction::Apply,
            ),
            (
                Some(changed(|o| o["metadata"]["annotations"] = json!({}))),
                DriftAction::Apply,
            ),
            (
                Some(changed(|o| o["metadata"]["other"] = json!("x"))),
                DriftAction::Keep,
            ),
            (
                Some(changed(|o| {
                    o["metadata"]["ownerReferences"][0]["uid"] = json!("u-2");
                })),
                DriftAction::Foreign,
            ),
            (
                Some(changed(|o| {
                    o["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
                })),
                DriftAction::Keep,
            ),
        ] {
            assert_eq!(
                drift_action(&service, observed.as_ref(), "u-1", None),
                expected,
                "{observed:?}"
            );
        }
    }

    #[test]
    fn inherited_labels_are_no_reason_to_write_an_object() {
        let mut cluster = cluster("replicas: 3");
        let [_, plain, _] = services::all(&cluster, false);
        cluster.metadata.labels = Some([("team".to_owned(), "blue".to_owned())].into());
        let [_, service, _] = services::all(&cluster, false);
        assert_eq!(
            service.body.as_ref().unwrap()["metadata"]["labels"]["team"],
            "blue"
        );
        let mut changed_by_other = applied(&service);
        changed_by_other["metadata"]["labels"]["team"] = json!("red");
        for observed in [applied(&plain), changed_by_other] {
            let found = drift_action(&service, Some(&observed), "u-1", None);
            assert_eq!(found, DriftAction::Keep, "{observed}");
        }
    }

    #[test]
    fn a_value_that_the_server_normalises_is_written_once() {
        let [_, service, _] = services::all(&cluster("replicas: 3"), false);
        let mut observed = applied(&service);
        observed["spec"]["type"] = json!("cluster-ip");
        let known = AppliedManifestDigests::new(service.body.as_ref().unwrap(), &observed);
        observed["metadata"]["resourceVersion"] = json!("6");
        assert_eq!(
            drift_action(&service, Some(&observed), "u-1", Some(&known)),
            DriftAction::Keep
        );
        observed["spec"]["type"] = json!("NodePort");
        assert_eq!(
            drift_action(&service, Some(&observed), "u-1", Some(&known)),
            DriftAction::Apply
        );
    }

    #[test]
    fn objects_of_other_owners_are_neither_removed_nor_written() {
        let resource = DesiredKubeObject {
            kind: KubeObjectKind::Service,
            name: "demo".into(),
            body: None,
        };
        let [_, service, _] = services::all(&cluster("replicas: 3"), false);
        let observed = applied(&service);
        assert_eq!(
            drift_action(&resource, Some(&observed), "u-1", None),
            DriftAction::Remove
        );
        assert_eq!(
            drift_action(&resource, Some(&observed), "u-2", None),
            DriftAction::Keep
        );
        assert_eq!(drift_action(&resource, None, "u-1", None), DriftAction::Keep);
        let foreign = json!({"metadata": {"name": "demo"}});
        assert_eq!(
            drift_action(&resource, Some(&foreign), "u-1", None),
            DriftAction::Keep
        );
        assert_eq!(
            drift_action(&service, Some(&foreign), "u-1", None),
            DriftAction::Foreign
        );
    }
}
