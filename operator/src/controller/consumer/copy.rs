//! Keeps a copy of a RaftConsumer away from the original's consumer and cluster. A copy is a RaftConsumer that a tool, such as a backup
//! tool, has brought into another namespace together with its objects. Pure.

use raftlog_net::home::NamespacedRaftClusterName;
use serde_json::{Value, json};

use super::observe::ObservedRaftConsumer;
use crate::crd::RaftConsumer;
use crate::resources::consumer::cluster_of;
use crate::resources::home::{self, NAMESPACE};
use crate::resources::meta::HOME;
use crate::resources::{DesiredKubeObject, KubeObjectKind};

/// The JSON pointer to the argument of a Deployment that has the name of the consumer in its cluster.
const NAME: &str = "/spec/template/spec/containers/0/args/1";

/// The original, if this RaftConsumer is a copy that names a cluster in another namespace. That may be the original's cluster.
pub(super) fn original(
    consumer: &RaftConsumer,
    observed: &ObservedRaftConsumer,
) -> Option<NamespacedRaftClusterName> {
    let (namespace, _) = cluster_of(consumer);
    if namespace == home::of(consumer).namespace || observed.has_leftover(consumer) {
        return None;
    }
    let objects = observed.deployment.iter().chain(&observed.config_map);
    objects
        .filter_map(made_for)
        .find(|home| *home != home::of(consumer))
}

fn made_for(object: &Value) -> Option<NamespacedRaftClusterName> {
    if let Some(annotation) = object["metadata"]["annotations"][HOME].as_str() {
        return NamespacedRaftClusterName::parse(annotation);
    }
    // A backup may have an object without the annotation. The name of the consumer has the namespace and the name of its RaftConsumer.
    let (namespace, name) = object.pointer(NAME)?.as_str()?.split_once('.')?;
    Some(NamespacedRaftClusterName::new(namespace, name))
}

/// Makes an object of the RaftConsumer safe to copy, and stops its workers if it is a copy.
pub(super) fn protect(
    mut resource: DesiredKubeObject,
    consumer: &RaftConsumer,
    observed: &ObservedRaftConsumer,
) -> DesiredKubeObject {
    let here = home::of(consumer);
    let original = original(consumer, observed);
    if original.is_some() {
        home::stop(&mut resource);
    }
    if let Some(body) = &mut resource.body {
        body["metadata"]["annotations"][HOME] = json!(original.as_ref().unwrap_or(&here).to_string());
        if resource.kind == KubeObjectKind::Deployment {
            home::follow_pods(body);
        }
        // Copied workers must not use the name of the original's consumer, because they would take its operations away.
        if let Some(name) = body.pointer_mut(NAME) {
            *name = json!(format!("$({NAMESPACE}).{}", here.name));
        }
    }
    resource
}
