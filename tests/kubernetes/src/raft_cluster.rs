//! A RaftCluster, used like a user's: by manifests, patches and its status.

use serde_json::{Value, json};

use crate::installation::OperatorInstallation;
use crate::report::now_ms;
use crate::wait::eventually;

/// A RaftCluster in the namespace of a test.
#[derive(Debug)]
pub struct RaftClusterHandle<'a> {
    installed: &'a OperatorInstallation,
    name: String,
}

/// The latest state of a condition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KubeStatusCondition {
    /// Whether it is true.
    pub is_true: bool,
    /// The reason, which is one word.
    pub reason: String,
    /// The message for people.
    pub message: String,
}

/// A spec for tests. Volumes are deleted with the RaftCluster, and are large enough for all operations, because no
/// snapshot is taken.
pub fn small_spec(replicas: u32) -> Value {
    json!({
        "replicas": replicas,
        "storage": {"size": "256Mi", "retention": {"whenDeleted": "Delete"}},
        "raft": {"snapshot": {"everyOperations": 0, "everyBytes": "64Mi"}},
    })
}

/// A [`small_spec`] for tests whose clients have no identity, such as a toolbox without a token. They may do everything.
pub fn open_spec(replicas: u32) -> Value {
    let mut spec = small_spec(replicas);
    spec["access"] = json!({"anonymous": ["admin"]});
    spec
}

impl<'a> RaftClusterHandle<'a> {
    /// Creates a RaftCluster with a spec.
    ///
    /// # Panics
    /// When it is rejected.
    pub fn create(installed: &'a OperatorInstallation, name: &str, spec: &Value) -> Self {
        Self::try_create(installed, name, spec).unwrap_or_else(|why| panic!("{why}"))
    }

    /// Creates a RaftCluster with a spec, or returns why it is rejected.
    pub fn try_create(installed: &'a OperatorInstallation, name: &str, spec: &Value) -> Result<Self, String> {
        installed.apply(&json!({
            "apiVersion": "raftlog.io/v1alpha1",
            "kind": "RaftCluster",
            "metadata": {"name": name},
            "spec": spec,
        }))?;
        Ok(Self::existing(installed, name))
    }

    /// A RaftCluster that was created in another way.
    pub fn existing(installed: &'a OperatorInstallation, name: &str) -> Self {
        Self {
            installed,
            name: name.to_owned(),
        }
    }

    /// The installation that manages it.
    pub fn installation(&self) -> &'a OperatorInstallation {
        self.installed
    }

    /// Its name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The pod of a node.
    pub fn pod(&self, node: u32) -> String {
        format!("{}-{}", self.name, node.saturating_sub(1))
    }

    /// The addresses of the first `nodes` nodes for clients. Each is the address of a pod.
    pub fn endpoints(&self, nodes: u32) -> String {
        self.addresses(nodes, 5001)
    }

    /// The addresses of the first `nodes` replicators for clients.
    pub fn replicators(&self, nodes: u32) -> String {
        self.addresses(nodes, 6001)
    }

    fn addresses(&self, nodes: u32, port: u16) -> String {
        let one = |node| format!("{}.{}-peers:{port}", self.pod(node), self.name);
        (1..=nodes).map(one).collect::<Vec<_>>().join(",")
    }

    /// Changes the spec by a merge patch.
    ///
    /// # Panics
    /// When the patch is rejected.
    pub fn patch(&self, spec: &Value) {
        self.try_patch(spec).unwrap_or_else(|why| panic!("{why}"));
    }

    /// Like [`RaftClusterHandle::patch`], but returns why the patch is rejected.
    pub fn try_patch(&self, spec: &Value) -> Result<String, String> {
        let patch = json!({ "spec": spec }).to_string();
        self.installed
            .try_kubectl(&["patch", "raft", &self.name, "--type", "merge", "--patch", &patch])
    }

    /// The complete object.
    pub fn object(&self) -> Result<Value, String> {
        self.installed.object("raft", &self.name)
    }

    /// Returns a condition, if it is about the current spec.
    pub fn condition(&self, kind: &str) -> Result<KubeStatusCondition, String> {
        condition(&self.object()?, kind)
    }

    /// The selector of its pods.
    pub fn selector(&self) -> String {
        format!(
            "app.kubernetes.io/instance={},app.kubernetes.io/component=node",
            self.name
        )
    }

    /// Its pods.
    pub fn pods(&self) -> Result<Vec<Value>, String> {
        self.installed.objects("pods", &self.selector())
    }

    /// The UIDs of its PVCs, which change if a PVC is deleted and created again.
    ///
    /// # Panics
    /// When they cannot be listed.
    pub fn claim_uids(&self) -> String {
        let uids = "--output=jsonpath={.items[*].metadata.uid}";
        self.installed
            .kubectl(&["get", "pvc", "--selector", &self.selector(), uids])
    }

    /// Deletes the PVCs and pods of these nodes, and waits until `Degraded` has that reason.
    ///
    /// # Panics
    /// When they cannot be deleted.
    pub fn lose_volumes(&self, nodes: impl Iterator<Item = u32>, reason: &str) -> KubeStatusCondition {
        self.delete_volumes(nodes);
        self.until_degraded(reason)
    }

    /// Requests the deletion of the PVCs and pods of these nodes.
    pub fn delete_volumes(&self, nodes: impl Iterator<Item = u32>) {
        let pods: Vec<String> = nodes.map(|node| self.pod(node)).collect();
        let claims = pods.iter().map(|pod| format!("pvc/data-{pod}"));
        let objects: Vec<String> = claims
            .chain(pods.iter().map(|pod| format!("pod/{pod}")))
            .collect();
        let delete = ["delete", "--wait=false"]
            .into_iter()
            .chain(objects.iter().map(String::as_str));
        self.installed.kubectl(&delete.collect::<Vec<_>>());
    }

    /// Waits until `Degraded` has that reason.
    pub fn until_degraded(&self, reason: &str) -> KubeStatusCondition {
        self.until_reason("Degraded", true, reason)
    }

    /// Waits until a condition has a value for that reason. It may have the value for other reasons before, as during an election.
    pub fn until_reason(&self, kind: &str, is: bool, reason: &str) -> KubeStatusCondition {
        eventually(&format!("{kind} {is} with reason {reason}"), || {
            let condition = self.condition(kind)?;
            (condition.is_true == is && condition.reason == reason)
                .then_some(condition.clone())
                .ok_or_else(|| format!("{condition:?}"))
        })
    }

    /// Waits until a condition has a value, and returns the condition.
    pub fn until(&self, kind: &str, is: bool) -> KubeStatusCondition {
        eventually(&format!("{kind} {is} of {}", self.name), || {
            let condition = self.condition(kind)?;
            (condition.is_true == is)
                .then_some(condition.clone())
                .ok_or_else(|| format!("{condition:?}"))
        })
    }

    /// Makes kubelets read the ConfigMaps and Secrets of these pods again, which otherwise takes about a minute: they do so when a pod changes.
    pub fn refresh_files(&self, others: &[&str]) {
        let mark = format!("read-again={}", now_ms());
        let selector = self.selector();
        let annotate = ["annotate", "pods", "--overwrite", &mark];
        for pods in [&["--selector", &selector][..], others] {
            if !pods.is_empty() {
                // A pod may be gone by now.
                let _ = self.installed.try_kubectl(&[&annotate[..], pods].concat());
            }
        }
    }

    /// Waits until its status has that TLS mode between nodes.
    pub fn until_peers(&self, mode: &str) {
        eventually(&format!("mode {mode} between nodes of {}", self.name), || {
            let now = self.text("/status/tls/peers")?;
            if now == mode {
                return Ok(());
            }
            self.refresh_files(&[]);
            Err(format!("it is {now}"))
        });
    }

    /// Waits until it is Ready with `replicas` replicas, and not Progressing.
    pub fn until_ready(&self, replicas: u32) {
        eventually(&format!("{} Ready with {replicas} replicas", self.name), || {
            let object = self.object()?;
            let ready = condition(&object, "Ready")?;
            let progressing = condition(&object, "Progressing")?;
            let pods = object.pointer("/status/replicas").and_then(Value::as_u64);
            let settled = ready.is_true && !progressing.is_true && pods == Some(u64::from(replicas));
            settled
                .then_some(())
                .ok_or_else(|| format!("{pods:?} pods, {ready:?}, {progressing:?}"))
        });
    }

    /// Waits until the status has this term or a later term. The status can be old if the operator was cut off.
    pub fn until_term(&self, term: u64) {
        eventually(&format!("term {term} of {}", self.name), || {
            let object = self.object()?;
            let told = object.pointer("/status/term").and_then(Value::as_u64);
            told.is_some_and(|told| told >= term)
                .then_some(())
                .ok_or_else(|| format!("{told:?}"))
        });
    }

    /// Returns a text in the object.
    pub fn text(&self, pointer: &str) -> Result<String, String> {
        let object = self.object()?;
        let text = object.pointer(pointer).and_then(Value::as_str);
        text.map(str::to_owned)
            .ok_or_else(|| format!("{} has no {pointer}", self.name))
    }

    /// Waits until a field of its status has a value.
    pub fn until_status(&self, field: &str, value: u64) {
        eventually(&format!("{field} {value} of {}", self.name), || {
            let object = self.object()?;
            let now = &object["status"][field];
            (*now == value)
                .then_some(())
                .ok_or_else(|| format!("it is {now}"))
        });
    }

    /// Runs raftctl in the pod of a node, where it needs no flags.
    pub fn raftctl(&self, node: u32, arguments: &[&str]) -> Result<String, String> {
        let pod = self.pod(node);
        let run = ["exec", &pod, "--container=node", "--", "/raftctl"];
        self.installed.try_kubectl(&[&run, arguments].concat())
    }

    /// The UIDs of its pods, which change if a pod is deleted and created again.
    pub fn pod_uids(&self) -> Vec<String> {
        let pods = eventually("the pods", || self.pods());
        let uid = |pod: &Value| pod.pointer("/metadata/uid")?.as_str().map(str::to_owned);
        pods.iter().filter_map(uid).collect()
    }

    /// The number of its pods that still have one of these UIDs.
    pub fn kept_pods(&self, before: &[String]) -> usize {
        let now = self.pod_uids();
        now.iter().filter(|uid| before.contains(uid)).count()
    }

    /// Waits until at most `left` of its pods still have one of these UIDs.
    pub fn until_kept_at_most(&self, before: &[String], left: usize) {
        eventually(&format!("all but {left} pods to restart"), || {
            let kept = self.kept_pods(before);
            (kept <= left)
                .then_some(())
                .ok_or_else(|| format!("{kept} pods are left"))
        });
    }

    /// Deletes the PVC and the pod of a node, and waits until a new member votes in its place.
    pub fn replace_member(&self, node: u32) {
        let pod = self.pod(node);
        let member = || {
            let object = self.object()?;
            let members = object.pointer("/status/members").and_then(Value::as_array);
            let mut members = members.into_iter().flatten();
            let found = members.find(|member| member["pod"] == pod.as_str() && member["voter"] == true);
            let id = found.and_then(|member| member["memberId"].as_str());
            id.map(str::to_owned).ok_or_else(|| format!("{pod} is no voter"))
        };
        let before = eventually("the member that loses its volume", member);
        self.delete_volumes([node].into_iter());
        eventually("another member in its place", || {
            let now = member()?;
            (now != before)
                .then_some(())
                .ok_or_else(|| format!("it is still {now}"))
        });
    }

    /// Waits for an Event about it with a reason and a part of its message, and returns the message.
    pub fn until_event(&self, reason: &str, part: &str) -> String {
        eventually(
            &format!("an Event {reason} with '{part}' about {}", self.name),
            || {
                let selector = format!(
                    "involvedObject.kind=RaftCluster,involvedObject.name={}",
                    self.name
                );
                let messages = self.installed.try_kubectl(&[
                    "get",
                    "events",
                    "--field-selector",
                    &format!("{selector},reason={reason}"),
                    "--output",
                    "jsonpath={range .items[*]}{.message}{\"\\n\"}{end}",
                ])?;
                let found = messages.lines().find(|message| message.contains(part));
                found
                    .map(str::to_owned)
                    .ok_or_else(|| format!("messages are:\n{messages}"))
            },
        )
    }

    /// The reasons of all Events about it.
    pub fn event_reasons(&self) -> Vec<String> {
        let selector = format!(
            "--field-selector=involvedObject.kind=RaftCluster,involvedObject.name={}",
            self.name
        );
        let reasons =
            self.installed
                .kubectl(&["get", "events", &selector, "--output=jsonpath={.items[*].reason}"]);
        reasons.split_whitespace().map(str::to_owned).collect()
    }

    /// Checks that no container of its pods, or of its clients, has advised a command that is for hosts.
    ///
    /// # Panics
    /// When one has.
    pub fn expect_no_advice_for_hosts(&self) {
        let logs = self.logs();
        for advice in ["raftctl demo", "raftctl member add"] {
            assert!(!logs.contains(advice), "{advice}: {logs}");
        }
    }

    /// The logs of all its containers, and of those of its clients.
    pub fn logs(&self) -> String {
        let selector = format!("--selector=app.kubernetes.io/instance={}", self.name);
        eventually("the logs of all containers", || {
            self.installed
                .try_kubectl(&["logs", &selector, "--all-containers", "--tail=-1"])
        })
    }

    /// Deletes it, and waits until it and its pods are gone.
    pub fn delete(&self) {
        self.installed
            .kubectl(&["delete", "raft", &self.name, "--timeout", "1m"]);
        let selector = format!("app.kubernetes.io/instance={}", self.name);
        eventually(&format!("the pods of {} to be gone", self.name), || {
            let pods =
                self.installed
                    .try_kubectl(&["get", "pods", "--selector", &selector, "--output", "name"])?;
            pods.is_empty().then_some(()).ok_or(pods)
        });
    }
}

/// Whether a condition of an object of any kind is true.
pub fn is_true(object: &Value, kind: &str) -> bool {
    find(object, kind).is_some_and(|condition| condition["status"] == "True")
}

fn find<'a>(object: &'a Value, kind: &str) -> Option<&'a Value> {
    let all = object.pointer("/status/conditions").and_then(Value::as_array);
    all.into_iter().flatten().find(|one| one["type"] == kind)
}

pub(crate) fn condition(object: &Value, kind: &str) -> Result<KubeStatusCondition, String> {
    let generation = object.pointer("/metadata/generation");
    let one = find(object, kind).ok_or_else(|| format!("there is no condition {kind}"))?;
    if one.get("observedGeneration") != generation {
        return Err(format!("{kind} is about an earlier spec"));
    }
    let text = |field: &str| one[field].as_str().unwrap_or_default().to_owned();
    Ok(KubeStatusCondition {
        is_true: one["status"] == "True",
        reason: text("reason"),
        message: text("message"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_condition_of_an_earlier_spec_is_an_error() {
        let object = |observed: u32| {
            json!({
                "metadata": {"generation": 2},
                "status": {"conditions": [{
                    "type": "Ready", "status": "True", "reason": "A", "message": "b", "observedGeneration": observed,
                }]},
            })
        };
        let told = condition(&object(2), "Ready").unwrap();
        assert!(told.is_true && told.reason == "A" && told.message == "b");
        assert!(
            condition(&object(1), "Ready")
                .unwrap_err()
                .contains("earlier spec")
        );
        assert!(
            condition(&object(2), "Degraded")
                .unwrap_err()
                .contains("no condition")
        );
    }
}
