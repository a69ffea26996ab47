//! Volumes and variables of certificates, and the ConfigMaps that nodes and clients read. Nodes read them again when they change, so a
//! rotation restarts no pod. All volumes are optional: a cluster does not depend on the operator.

use kube::ResourceExt as _;
use raftlog_tls::TlsMode;
use serde_json::{Value, json};

use super::container::variable;
use super::meta::{KubeAppComponent, metadata};
use super::{DesiredKubeObject, KubeObjectKind, access, names};
use crate::crd::RaftCluster;

/// The directory of the peer certificate, which only the container `node` has.
const PEER_DIRECTORY: &str = "/etc/raftlog/peer";
/// The directory of all other files. `ca.crt` belongs to the certificate for clients: tools within the pod use it.
const DIRECTORY: &str = "/etc/raftlog/tls";
/// Its files.
const PEER_CA: &str = "peers/ca.crt";
const CLIENT_CA: &str = "clients/ca.crt";
const ACCESS: &str = "access.yaml";
const REPLICATOR_ACCESS: &str = "replicator.yaml";
/// Key next to the access files: why the web UI may not read operations; empty if it may.
pub(super) const CONSOLE_REJECTION: &str = "console-refusal";
/// The directory with the certificate of the spec, within [`DIRECTORY`].
const OWN: &str = "own";
/// Keys of Secrets with a certificate, as cert-manager calls them.
pub const CERTIFICATE: &str = "tls.crt";
/// Its private key.
pub const KEY: &str = "tls.key";
/// Key of ConfigMaps with CAs.
pub const CA: &str = "ca.crt";
/// The directory in which clients of the API server expect a token and its CA.
const TOKEN_DIRECTORY: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
/// The lifetime of that token. The kubelet replaces it in time.
const TOKEN_SECONDS: u32 = 3_600;
/// The domain of Services in almost all Kubernetes clusters.
const DOMAIN: &str = "cluster.local";

/// Whether the spec asks for certificates or access rules, which nodes read from the same files.
pub fn is_wanted(cluster: &RaftCluster) -> bool {
    cluster.spec.tls.is_some() || cluster.spec.access.is_some()
}

/// Whether the pods of a template read certificates: they have a projected volume with the access file.
pub fn has_certificates(template: &Value) -> bool {
    let volumes = template.pointer("/spec/volumes").and_then(Value::as_array);
    volumes.into_iter().flatten().any(|volume| {
        let sources = volume.pointer("/projected/sources").and_then(Value::as_array);
        let mut paths = sources.into_iter().flatten();
        paths.any(|source| source["configMap"]["items"][0]["path"] == ACCESS)
    })
}

/// The names of the volumes. They are chosen to differ from the names of the volumes in the spec.
struct TlsVolumeNames {
    peer: String,
    files: String,
    token: String,
}

impl TlsVolumeNames {
    fn of(cluster: &RaftCluster) -> Self {
        let free = |name| super::extras::free_volume_name(cluster, name);
        Self {
            peer: free("raftlog-peer"),
            files: free("raftlog-tls"),
            token: free("raftlog-token"),
        }
    }
}

pub(super) fn volumes(cluster: &RaftCluster) -> Vec<Value> {
    let names = TlsVolumeNames::of(cluster);
    let mut volumes = vec![
        json!({"name": names.peer, "secret": {
            "secretName": names::peer_certificate(&cluster.name_any()),
            "optional": true,
            "items": [{"key": CERTIFICATE, "path": CERTIFICATE}, {"key": KEY, "path": KEY}],
        }}),
        json!({"name": names.files, "projected": {"sources": files(cluster)}}),
    ];
    if token_mount(cluster).is_some() {
        let token = json!({"serviceAccountToken": {"path": "token", "expirationSeconds": TOKEN_SECONDS}});
        let sources = json!([token, config_map("kube-root-ca.crt", CA, CA)]);
        volumes.push(json!({"name": names.token, "projected": {"sources": sources}}));
    }
    volumes
}

fn files(cluster: &RaftCluster) -> Vec<Value> {
    let name = cluster.name_any();
    let tls = cluster.spec.tls.clone().unwrap_or_default();
    let mut sources = vec![
        config_map(&names::ca(&name), CA, CA),
        json!({"secret": {
            "name": names::serving_certificate(&name),
            "optional": true,
            "items": [{"key": CERTIFICATE, "path": CERTIFICATE}, {"key": KEY, "path": KEY}],
        }}),
    ];
    if !tls.secret_name.is_empty() {
        let own = [CERTIFICATE, KEY].map(|file| json!({"key": file, "path": format!("{OWN}/{file}")}));
        sources.push(json!({"secret": {"name": tls.secret_name, "optional": true, "items": own}}));
    }
    if !tls.client_ca.config_map_name.is_empty() {
        sources.push(config_map(&tls.client_ca.config_map_name, CA, CLIENT_CA));
    }
    sources.push(config_map(&names::peer_trust(&name), CA, PEER_CA));
    let access = [ACCESS, REPLICATOR_ACCESS].map(|file| json!({"key": file, "path": file}));
    sources.push(json!({"configMap": {"name": names::access(&name), "optional": true, "items": access}}));
    sources
}

fn config_map(name: &str, key: &str, path: &str) -> Value {
    json!({"configMap": {"name": name, "optional": true, "items": [{"key": key, "path": path}]}})
}

pub(super) fn node_mounts(cluster: &RaftCluster) -> Vec<Value> {
    let peer = mount(&TlsVolumeNames::of(cluster).peer, PEER_DIRECTORY);
    std::iter::once(peer).chain(mounts(cluster)).collect()
}

/// The mounts of the container `replicator`. The executor `exec` runs arbitrary commands there, so it has no peer certificate.
pub(super) fn mounts(cluster: &RaftCluster) -> Vec<Value> {
    let files = mount(&TlsVolumeNames::of(cluster).files, DIRECTORY);
    std::iter::once(files).chain(token_mount(cluster)).collect()
}

/// With this token, processes read the keys by which they check the tokens of clients. A volume of the spec may have its mount path.
fn token_mount(cluster: &RaftCluster) -> Option<Value> {
    let mut volumes = cluster.spec.volumes.iter();
    let is_free = volumes.all(|volume| volume.mount_path != TOKEN_DIRECTORY);
    is_free.then(|| mount(&TlsVolumeNames::of(cluster).token, TOKEN_DIRECTORY))
}

fn mount(volume: &str, directory: &str) -> Value {
    json!({"name": volume, "mountPath": directory, "readOnly": true})
}

pub(super) fn node_variables(cluster: &RaftCluster) -> Vec<Value> {
    let mut variables = vec![
        variable("RAFT_TLS_CERT", &format!("{PEER_DIRECTORY}/{CERTIFICATE}")),
        variable("RAFT_TLS_KEY", &format!("{PEER_DIRECTORY}/{KEY}")),
    ];
    variables.extend(variables_of("RAFT", ACCESS, cluster));
    variables
}

pub(super) fn replicator_variables(cluster: &RaftCluster) -> Vec<Value> {
    let mut variables = variables_of("REPLICATOR", REPLICATOR_ACCESS, cluster);
    // A node connects to its replicator by a unix socket, which needs no TLS. By default, a CA would make TLS a requirement, and the files
    // may not exist yet.
    variables.push(variable("REPLICATOR_TLS_PEERS", "off"));
    variables
}

/// The modes are in the access file: a variable could not change without a restart. The operator never reads the Secret of the spec, so the
/// processes choose: they use the operator's certificate if the other is missing or does not match its key, and for clients that trust only
/// the operator's CA.
fn variables_of(prefix: &str, access: &str, cluster: &RaftCluster) -> Vec<Value> {
    let file = |name: &str, path: &str| variable(&format!("{prefix}_{name}"), &format!("{DIRECTORY}/{path}"));
    let tls = cluster.spec.tls.as_ref();
    let serving = |name: &str, path: &str| {
        let operators = format!("{DIRECTORY}/{path}");
        let has_own = tls.is_some_and(|tls| !tls.secret_name.is_empty());
        let all = if has_own {
            format!("{DIRECTORY}/{OWN}/{path},{operators}")
        } else {
            operators
        };
        variable(&format!("{prefix}_{name}"), &all)
    };
    let mut variables = vec![
        file("TLS_CA", PEER_CA),
        serving("SERVING_CERT", CERTIFICATE),
        serving("SERVING_KEY", KEY),
        file("ACCESS", access),
    ];
    if tls.is_some_and(|tls| !tls.client_ca.config_map_name.is_empty()) {
        variables.push(file("CLIENT_CA", CLIENT_CA));
    }
    variables
}

/// Names in the peer certificate, which all nodes share. Nodes connect to each other by the names of their pods.
pub fn peer_names(cluster: &RaftCluster) -> Vec<String> {
    let peers = names::peers(&cluster.name_any());
    let host = format!("{peers}.{}.svc", cluster.namespace().unwrap_or_default());
    let mut names = vec![format!("*.{host}"), format!("*.{host}.{DOMAIN}")];
    names.extend(local());
    names
}

/// Names in the certificate for clients: those of Services and pods in all usual forms, and those of the spec.
pub fn serving_names(cluster: &RaftCluster) -> Vec<String> {
    let name = cluster.name_any();
    let namespace = cluster.namespace().unwrap_or_default();
    let peers = names::peers(&name);
    let hosts = [
        name.clone(),
        names::leader(&name),
        peers.clone(),
        format!("*.{peers}"),
    ];
    let forms = |host: &String| {
        let within = format!("{host}.{namespace}");
        [
            host.clone(),
            within.clone(),
            format!("{within}.svc"),
            format!("{within}.svc.{DOMAIN}"),
        ]
    };
    let mut names: Vec<String> = hosts.iter().flat_map(forms).collect();
    // A wildcard before a single label matches no name, so it is removed, and the short names of all pods are listed instead.
    names.retain(|name| !name.starts_with('*') || name.matches('.').count() > 1);
    names.extend((1..=names::PODS_MAX).map(|node| format!("{}.{peers}", names::pod(&name, node))));
    names.extend(local());
    let extra = cluster.spec.tls.iter().flat_map(|tls| &tls.names);
    names.extend(extra.cloned());
    names
}

fn local() -> [String; 3] {
    ["localhost", "127.0.0.1", "::1"].map(str::to_owned)
}

/// ConfigMap `demo-peer-trust`: the CAs that nodes trust as signers of peer certificates.
pub fn peer_trust(cluster: &RaftCluster, cas: &[String]) -> DesiredKubeObject {
    ca_map(cluster, names::peer_trust(&cluster.name_any()), cas)
}

/// ConfigMap `demo-ca`: the CAs that clients have to trust.
pub fn ca(cluster: &RaftCluster, cas: &[String]) -> DesiredKubeObject {
    ca_map(cluster, names::ca(&cluster.name_any()), cas)
}

fn ca_map(cluster: &RaftCluster, name: String, cas: &[String]) -> DesiredKubeObject {
    config(cluster, name, &json!({CA: cas.concat()}))
}

/// ConfigMap `demo-access`: the access files, with the present mode between nodes.
pub fn access(cluster: &RaftCluster, peers: TlsMode) -> DesiredKubeObject {
    let mut files =
        json!({ACCESS: access::file(cluster, Some(peers)), REPLICATOR_ACCESS: access::file(cluster, None)});
    // Empty and not absent: server-side apply cannot remove a key that the ConfigMap was created with.
    files[CONSOLE_REJECTION] = json!(access::console_rejection(cluster).unwrap_or_default());
    config(cluster, names::access(&cluster.name_any()), &files)
}

/// The access file of nodes in such a ConfigMap.
pub fn stored_access(config_map: &Value) -> Option<access::StoredAccessFile> {
    access::StoredAccessFile::parse(config_map.get("data")?.get(ACCESS)?.as_str()?)
}

fn config(cluster: &RaftCluster, name: String, data: &Value) -> DesiredKubeObject {
    let body = json!({
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "metadata": metadata(cluster, KubeAppComponent::Node, &name),
        "data": data,
    });
    DesiredKubeObject::new(KubeObjectKind::ConfigMap, name, Some(body))
}

/// The CAs in such a ConfigMap, one text for each.
pub fn cas_of(config_map: &Value) -> Vec<String> {
    const END: &str = "-----END CERTIFICATE-----\n";
    let text = config_map
        .pointer("/data")
        .and_then(|data| data.get(CA)?.as_str());
    let parts = text.unwrap_or_default().split_inclusive(END);
    parts
        .filter(|part| part.ends_with(END))
        .map(str::to_owned)
        .collect()
}

#[cfg(test)]
mod tests {
    use raftlog_tls::ca::CertificatePurpose;

    use super::super::pod::{self, PinnedPodSettings};
    use super::super::pod_defaults::{PodDefaultsVersion, ReplicatorDefaults};
    use super::super::tests::{cluster, images};
    use super::*;
    use crate::ca::CertificateWithKey;

    fn template(spec: &str) -> Value {
        let kept = PinnedPodSettings {
            restore: super::super::bootstrap::RestoreContainerStage::Finished,
            defaults: PodDefaultsVersion::LATEST,
            certificates: true,
            http_api: true,
            ends_retain_all: false,
            replicator: ReplicatorDefaults::Current,
        };
        pod::template_with(&cluster(spec), &images(), kept)
    }

    fn mounts_of<'a>(template: &'a Value, container: usize) -> Vec<(&'a str, &'a str)> {
        let mounts = template["spec"]["containers"][container]["volumeMounts"].as_array();
        let text = |mount: &'a Value, field| mount[field].as_str().unwrap();
        let mounts = mounts.unwrap().iter();
        mounts
            .map(|mount| (text(mount, "name"), text(mount, "mountPath")))
            .collect()
    }

    #[test]
    fn only_the_node_has_the_peer_certificate_and_no_container_has_a_ca() {
        let template = template("replicator: {executor: {stateMachine: {image: kv}}}");
        assert!(has_certificates(&template));
        let has = |container, directory| {
            mounts_of(&template, container)
                .iter()
                .any(|(_, path)| *path == directory)
        };
        for (directory, expected) in [
            (PEER_DIRECTORY, [true, false, false]),
            (DIRECTORY, [true, true, false]),
            (TOKEN_DIRECTORY, [true, true, false]),
        ] {
            assert_eq!(
                [0, 1, 2].map(|container| has(container, directory)),
                expected,
                "{directory}"
            );
        }
        let text = template.to_string();
        for ca in [names::peer_ca("demo"), names::serving_ca("demo")] {
            assert!(!text.contains(&format!("\"{ca}\"")), "{ca}");
        }
    }

    #[test]
    fn every_volume_is_optional_and_its_files_can_change() {
        let template = template("tls: {secretName: mine, clientCA: {configMapName: clients}}");
        let volumes = template["spec"]["volumes"].as_array().unwrap();
        let sources = volumes.iter().flat_map(|volume| {
            let secret = volume.get("secret").into_iter();
            let projected = volume.pointer("/projected/sources").and_then(Value::as_array);
            let parts = projected.into_iter().flatten();
            secret.chain(parts.filter_map(|part| part.get("secret").or(part.get("configMap"))))
        });
        let names: Vec<&Value> = sources
            .inspect(|source| assert_eq!(source["optional"], true, "{source}"))
            .map(|source| source.get("name").or(source.get("secretName")).unwrap())
            .collect();
        let expected = [
            "demo-peer-tls",
            "demo-ca",
            "demo-serving-tls",
            "mine",
            "clients",
            "demo-peer-trust",
            "demo-access",
            "kube-root-ca.crt",
        ];
        assert_eq!(names, expected);
        for container in [0, 1] {
            let mounts = template["spec"]["containers"][container]["volumeMounts"]
                .as_array()
                .unwrap();
            let own = mounts.iter().filter(|mount| mount["readOnly"] == true);
            assert!(own.clone().count() >= 2 && own.into_iter().all(|mount| mount.get("subPath").is_none()));
        }
    }

    #[test]
    fn a_certificate_of_the_spec_comes_before_that_of_the_operator() {
        for (spec, expected) in [
            ("tls: {}", "/etc/raftlog/tls/tls.key"),
            (
                "tls: {secretName: mine}",
                "/etc/raftlog/tls/own/tls.key,/etc/raftlog/tls/tls.key",
            ),
        ] {
            let template = template(spec);
            for (container, prefix) in [(0, "RAFT"), (1, "REPLICATOR")] {
                let variables = template["spec"]["containers"][container]["env"]
                    .as_array()
                    .unwrap();
                let name = format!("{prefix}_SERVING_KEY");
                let found = variables.iter().find(|variable| variable["name"] == name);
                assert_eq!(found.unwrap()["value"], expected, "{name}");
            }
        }
    }

    #[test]
    fn volumes_of_the_spec_keep_their_names_and_paths() {
        let template = template(&format!(
            "volumes: [{{name: raftlog-tls, mountPath: /a, emptyDir: {{}}}}, {{name: b, mountPath: {TOKEN_DIRECTORY}, emptyDir: {{}}}}]"
        ));
        let mounts = mounts_of(&template, 0);
        for expected in [
            ("raftlog-tls", "/a"),
            ("raftlog-tlsx", DIRECTORY),
            ("b", TOKEN_DIRECTORY),
        ] {
            assert!(mounts.contains(&expected), "{mounts:?}");
        }
        let mut paths: Vec<&str> = mounts.iter().map(|(_, path)| *path).collect();
        paths.sort_unstable();
        paths.dedup();
        assert_eq!(paths.len(), mounts.len(), "Kubernetes refuses a path twice");
    }

    #[test]
    fn a_template_without_certificates_does_not_mention_them() {
        let without = pod::template(&cluster("replicas: 3"), &images());
        assert!(!has_certificates(&without));
        assert!(has_certificates(&pod::template(&cluster("tls: {}"), &images())));
        for word in ["TLS", "peer-trust", "serviceaccount"] {
            assert!(!without.to_string().contains(word), "{word}");
        }
    }

    #[test]
    fn certificates_have_the_names_by_which_pods_and_services_are_reached() {
        let cluster = cluster("tls: {names: [raft.example.com]}");
        assert!(peer_names(&cluster).contains(&"*.demo-peers.shop.svc".to_owned()));
        let names = serving_names(&cluster);
        for name in [
            "demo",
            "demo.shop.svc",
            "demo-leader.shop",
            "*.demo-peers.shop.svc",
            "demo-0.demo-peers",
            "::1",
            "raft.example.com",
        ] {
            assert!(names.contains(&name.to_owned()), "{name}");
        }
        let ca = CertificateWithKey::new_ca("demo", 0).unwrap();
        let issued = ca.issue(CertificatePurpose::Server, "demo", &names, 0).unwrap();
        assert!(issued.has_names(&names));
    }

    #[test]
    fn cas_are_read_as_they_were_written() {
        let one =
            |letter: &str| format!("-----BEGIN CERTIFICATE-----\n{letter}\n-----END CERTIFICATE-----\n");
        let cas = vec![one("a"), one("b")];
        let written = peer_trust(&cluster("replicas: 3"), &cas).body.unwrap();
        assert_eq!(cas_of(&written), cas);
        assert_eq!(cas_of(&json!({"data": {CA: "corrupt"}})), [""; 0]);
    }
}
