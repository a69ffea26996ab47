//! The archiver: ServiceAccount, Deployment and Service `demo-archive`.

use kube::ResourceExt as _;
use serde_json::{Value, json};

use super::client_pod::ClientPodWorkload;
use super::container::variable;
use super::meta::{ACCOUNT, KubeAppComponent, digest, metadata, selector};
use super::names::{self, ARCHIVE_PORT};
use super::requests::DefaultResources;
use super::{DesiredKubeObject, KubeObjectKind, access, bootstrap, extras, service_account};
use crate::crd::RaftCluster;
use crate::crd::clients::ArchiveSpec;
use crate::crd::slips::age_for_flag;
use crate::crd::status::ClusterImages;

const RESOURCES: DefaultResources = DefaultResources {
    memory_request: "64Mi",
    memory_limit: "512Mi",
    cpu_limit: "500m",
};

/// All objects of the archiver, which must not exist without `spec.archive`. A restore needs its ServiceAccount, too.
pub fn all(cluster: &RaftCluster, images: &ClusterImages) -> [DesiredKubeObject; 3] {
    let name = names::archive(&cluster.name_any());
    let absent = |kind| DesiredKubeObject::new(kind, name.clone(), None);
    let account = if cluster.spec.archive.is_some() || bootstrap::origin(cluster).is_some() {
        service_account::annotated(cluster, KubeAppComponent::Archive, &name)
    } else {
        absent(KubeObjectKind::ServiceAccount)
    };
    let Some(archive) = &cluster.spec.archive else {
        return [
            account,
            absent(KubeObjectKind::Service),
            absent(KubeObjectKind::Deployment),
        ];
    };
    [
        account,
        service(cluster, &name),
        deployment(cluster, archive, images, name),
    ]
}

/// The Service of the archiver. It publishes the archiver also while that fails, because the operator queries it for the reason.
fn service(cluster: &RaftCluster, name: &str) -> DesiredKubeObject {
    let body = json!({
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": metadata(cluster, KubeAppComponent::Archive, name),
        "spec": {
            "type": "ClusterIP",
            "publishNotReadyAddresses": true,
            "selector": selector(cluster, KubeAppComponent::Archive),
            "ports": [{"name": "http", "port": ARCHIVE_PORT, "targetPort": ARCHIVE_PORT, "protocol": "TCP"}],
        },
    });
    DesiredKubeObject::new(KubeObjectKind::Service, name.to_owned(), Some(body))
}

fn deployment(
    cluster: &RaftCluster,
    archive: &ArchiveSpec,
    images: &ClusterImages,
    name: String,
) -> DesiredKubeObject {
    let mut arguments = vec!["archive".to_owned()];
    let mut flag = |flag: &str, value: &str| arguments.extend([flag.to_owned(), value.to_owned()]);
    flag("--to", &archive.url);
    if !archive.endpoint.is_empty() {
        flag("--endpoint", &archive.endpoint);
    }
    flag("--flush-interval", archive.flush_interval.as_str());
    flag("--snapshot-every", archive.snapshot_every.as_str());
    flag("--keep", &age_for_flag(&archive.keep));
    flag("--http-listen", &format!("[::]:{ARCHIVE_PORT}"));
    let probe = |path: &str, failures: u32| {
        json!({
            "httpGet": {"path": path, "port": ARCHIVE_PORT},
            "timeoutSeconds": 5,
            "failureThreshold": failures,
        })
    };
    let erase_after = (!archive.erase_after.is_empty())
        .then(|| variable("RAFTCTL_ARCHIVE_ERASE_AFTER", &age_for_flag(&archive.erase_after)));
    let client = ClientPodWorkload {
        component: KubeAppComponent::Archive,
        account: name.clone(),
        has_token: access::needs_token(cluster, &access::ARCHIVER),
        // They may have the CA of an S3 store.
        volumes: extras::volumes(cluster).zip(extras::mounts(cluster)).collect(),
        variables: extras::for_store(cluster, &archive.secret_name),
        container: json!({
            "name": "archive",
            "args": arguments,
            "env": erase_after.as_slice(),
            "envFrom": credentials(&archive.secret_name),
            "ports": [{"name": "archive-http", "containerPort": ARCHIVE_PORT, "protocol": "TCP"}],
            "livenessProbe": probe("/livez", 6),
            "readinessProbe": probe("/readyz", 1),
            "resources": RESOURCES.resolve(cluster.spec.resources.archive.as_ref(), cluster),
        }),
        name,
    };
    let mut deployment = client.deployment(cluster, images);
    // Kubernetes gives a pod its cloud identity when it creates the pod.
    if let Some((body, account)) = deployment
        .body
        .as_mut()
        .zip(cluster.spec.service_account.as_ref())
    {
        body["spec"]["template"]["metadata"]["annotations"][ACCOUNT] = json!(digest(&json!(account)));
    }
    deployment
}

/// The variables in a Secret.
fn credentials(secret_name: &str) -> Value {
    if secret_name.is_empty() {
        return json!([]);
    }
    json!([{"secretRef": {"name": secret_name}}])
}

#[cfg(test)]
mod tests {
    use super::super::tests::{arguments, cluster, images};
    use super::*;

    #[test]
    fn the_archiver_has_the_flags_of_the_spec_and_an_account_of_its_own() {
        let cluster = cluster(
            "tls: {clients: Require}\narchive: {url: 's3://backups/raftlog', endpoint: 'https://s3.example', secretName: key, keep: 7d}",
        );
        let [account, _, deployment] = all(&cluster, &images()).map(|resource| resource.body.unwrap());
        assert_eq!(account["metadata"]["name"], "demo-archive");
        let pod = &deployment["spec"]["template"]["spec"];
        assert_eq!(pod["serviceAccountName"], "demo-archive");
        let container = &pod["containers"][0];
        assert_eq!(
            arguments(container),
            "archive --to s3://backups/raftlog --endpoint https://s3.example --flush-interval 60s --snapshot-every 24h --keep 7d \
             --http-listen [::]:8080"
        );
        assert_eq!(container["envFrom"][0]["secretRef"]["name"], "key");
        let file: Value = serde_saphyr::from_str(&access::file(&cluster, None)).unwrap();
        assert_eq!(file["rules"][0]["who"]["serviceAccount"], "shop/demo-archive");
        assert_eq!(file["rules"][0]["may"], json!(["read", "backup"]));
    }

    #[test]
    fn variables_labels_and_annotations_reach_the_archiver() {
        let spec = "archive: {url: 's3://backups', secretName: key}\npodLabels: {team: a, app.kubernetes.io/component: b}\n\
                    podAnnotations: {mesh: 'on'}\nserviceAccount: {annotations: {role: archive}}\n\
                    env: [{name: PROXY, value: p}, {name: AWS_ACCESS_KEY_ID, value: executor}, {name: A, value: $(PROXY)}, \
                    {name: AWS_REGION, value: executor}, {name: SSL_CERT_FILE, value: executor}]";
        let objects = |spec: &str| all(&cluster(spec), &images()).map(|resource| resource.body.unwrap());
        let [account, _, deployment] = objects(spec);
        assert_eq!(account["metadata"]["annotations"]["role"], "archive");
        let pod = &deployment["spec"]["template"];
        assert_eq!(pod["metadata"]["labels"]["team"], "a");
        assert_eq!(
            pod["metadata"]["labels"]["app.kubernetes.io/component"],
            "archive"
        );
        assert_eq!(deployment["spec"]["selector"]["matchLabels"].get("team"), None);
        assert_eq!(pod["metadata"]["annotations"]["mesh"], "on");
        let variables = pod["spec"]["containers"][0]["env"].as_array().unwrap();
        let names: Vec<&Value> = variables
            .iter()
            .skip(3)
            .map(|variable| &variable["name"])
            .collect();
        assert_eq!(
            names,
            ["PROXY", "A"],
            "in their order, and without the settings of an executor"
        );
        let [_, _, other] = objects(&spec.replace("role: archive", "role: other"));
        assert_ne!(other["spec"]["template"], *pod, "a new identity needs a new pod");
    }

    #[test]
    fn the_archiver_has_no_label_that_keeps_it_away_from_nodes() {
        let spec = "archive: {url: 's3://backups'}\npodLabels: {a: x, b: x, team: x}\n\
                    affinity: {podAntiAffinity: {requiredDuringSchedulingIgnoredDuringExecution: [{topologyKey: host, labelSelector: \
                    {matchLabels: {a: x}, matchExpressions: [{key: b, operator: Exists}]}}]}}";
        let [_, _, deployment] = all(&cluster(spec), &images()).map(|resource| resource.body.unwrap());
        let labels = &deployment["spec"]["template"]["metadata"]["labels"];
        assert_eq!(
            ["a", "b", "team"].map(|key| labels.get(key).is_some()),
            [false, false, true]
        );
    }

    #[test]
    fn the_archiver_has_a_cpu_limit_if_nodes_have_one() {
        for (resources, expected) in [
            ("{}", json!({"memory": "512Mi"})),
            (
                "{node: {limits: {cpu: '2'}}}",
                json!({"cpu": "500m", "memory": "512Mi"}),
            ),
            (
                "{node: {limits: {cpu: 200m}}}",
                json!({"cpu": "200m", "memory": "512Mi"}),
            ),
            ("{archive: {limits: {memory: 1Gi}}}", json!({"memory": "1Gi"})),
        ] {
            let spec = format!("archive: {{url: 's3://backups'}}\nresources: {resources}");
            let [_, _, deployment] = all(&cluster(&spec), &images());
            let container = &deployment.body.unwrap()["spec"]["template"]["spec"]["containers"][0];
            assert_eq!(container["resources"]["limits"], expected, "{resources}");
        }
    }

    #[test]
    fn the_archiver_gets_erase_after_as_a_variable() {
        let cluster = cluster("archive: {url: 's3://backups', eraseAfter: 2d}");
        let [_, _, deployment] = all(&cluster, &images()).map(|resource| resource.body.unwrap());
        let container = &deployment["spec"]["template"]["spec"]["containers"][0];
        let variables = container["env"].as_array().unwrap();
        assert!(variables.contains(&variable("RAFTCTL_ARCHIVE_ERASE_AFTER", "2d")));
    }
}
