//! Validation rules for the labels, annotations and variables of pods, and the messages that both custom resources share.
//!
//! A RaftConsumer has more rules than a RaftCluster. Its author chooses a ServiceAccount but no image, and must get neither the token of
//! that account nor other Secrets than the fields of `http` can send.

/// A rule for the keys of labels and annotations.
pub(super) const NO_RESERVED_KEYS: &str = "self.all(key, !key.startsWith('raftlog.io/'))";

/// A rule for annotations, see [`super::bounds`]. Lengths are those of text in ASCII.
pub(super) const ANNOTATIONS_FIT: &str = "self.map(key, key.size() + self[key].size()).sum() <= 262109";

pub(super) const LABEL_IS_RESERVED: &str =
    "podLabels may not begin with raftlog.io/, which is reserved for the operator: choose another prefix";
pub(super) const ANNOTATION_IS_RESERVED: &str = "podAnnotations may not begin with raftlog.io/, which is reserved for the operator: choose another prefix";
pub(super) const ANNOTATIONS_ARE_TOO_LONG: &str =
    "podAnnotations have more than 256 KiB with their keys, which Kubernetes does not accept: shorten them";

/// A rule for the names of a worker's variables. A setting of raftctl could send the pod's token to the endpoint, and a setting of the C
/// library could load a mounted file as code.
pub(super) const WORKER_VARIABLES: &str = "self.all(variable, variable.name == 'REPLICATOR_HTTP_PROXY' || \
     !variable.name.matches('^((RAFTCTL|RAFTLOG|REPLICATOR|LD|GCONV|GLIBC|XDG)_|NAMESPACE_OF_POD$)'))";

/// A rule for the sources of a worker's variables. A value can leave the pod, for example in a trace. So it may come only from the key
/// that `http.tokenSecretName` sends too.
pub(super) const WORKER_SOURCES: &str = "self.all(variable, !has(variable.valueFrom) || (!has(variable.valueFrom.configMapKeyRef) && \
     (!has(variable.valueFrom.secretKeyRef) || variable.valueFrom.secretKeyRef.key == 'token')))";

/// A rule for the spec of a RaftConsumer: no proxy sees a URL from a Secret.
pub(super) const URL_STAYS_SECRET: &str = "!has(self.env) || !has(self.http.urlSecretName) || \
     self.env.all(variable, variable.name != 'REPLICATOR_HTTP_PROXY')";

/// Annotations that begin like this lift a pod's confinement, or make common add-ons give it a network, an identity, Secrets or an image.
const PRIVILEGED_ANNOTATIONS: [&str; 12] = [
    "config.linkerd.io/debug-image",
    "config.linkerd.io/init-image",
    "config.linkerd.io/proxy-image",
    "container.apparmor.security.beta.kubernetes.io/",
    "iam.amazonaws.com/",
    "inject.istio.io/",
    "k8s.v1.cni.cncf.io/",
    "sidecar.istio.io/bootstrapOverride",
    "sidecar.istio.io/proxyImage",
    "sidecar.istio.io/userVolume",
    "v1.multus-cni.io/",
    "vault.hashicorp.com/",
];

/// A rule for the annotations of a worker.
pub(super) fn worker_annotations() -> String {
    let checks = PRIVILEGED_ANNOTATIONS.map(|prefix| format!("!key.startsWith('{prefix}')"));
    format!("self.all(key, {})", checks.join(" && "))
}
