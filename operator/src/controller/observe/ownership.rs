//! Finds out which RaftCluster or RaftConsumer an object belongs to.

use kube::Resource;
use serde_json::Value;

use crate::resources::meta::MANAGER;

/// Whether the resource with UID `owner` controls the object, or the object is the operator's and has no controller: deleting an
/// owner with `--cascade=orphan` leaves such objects behind.
pub fn is_ours(object: &Value, owner: &str) -> bool {
    match controller(object) {
        Some(controller) => controller["uid"] == owner,
        None => object["metadata"]["labels"]["app.kubernetes.io/managed-by"] == MANAGER,
    }
}

/// Whether an earlier `K` of the same name controls the object. Kubernetes deletes the object with it.
pub fn is_of_predecessor<K: Resource<DynamicType = ()>>(object: &Value, name: &str, owner: &str) -> bool {
    controller(object).is_some_and(|controller| {
        controller["kind"] == *K::kind(&()) && controller["name"] == name && controller["uid"] != owner
    })
}

fn controller(object: &Value) -> Option<&Value> {
    let owners = object.pointer("/metadata/ownerReferences")?.as_array()?;
    owners.iter().find(|owner| owner["controller"] == true)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::crd::RaftCluster;
    use crate::resources::services;
    use crate::resources::tests::cluster;

    #[test]
    fn objects_of_an_earlier_cluster_of_the_same_name_are_recognised() {
        let [_, service, _] = services::all(&cluster("replicas: 3"), false);
        let service = service.body.unwrap();
        let mut of_another_kind = service.clone();
        of_another_kind["metadata"]["ownerReferences"][0]["kind"] = json!("Deployment");
        let mut orphan = service.clone();
        orphan["metadata"]["ownerReferences"] = json!([]);
        for (object, name, owner, expected) in [
            (&service, "demo", "u-1", false),
            (&service, "demo", "u-2", true),
            (&service, "other", "u-2", false),
            (&of_another_kind, "demo", "u-2", false),
            (&orphan, "demo", "u-2", false),
        ] {
            assert_eq!(
                is_of_predecessor::<RaftCluster>(object, name, owner),
                expected,
                "{object}"
            );
        }
    }
}
