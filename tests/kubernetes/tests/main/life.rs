//! The changes in the life of a cluster, while clients write.

use std::time::Instant;

use kubernetes_tests::cordon::CordonGuard;
use kubernetes_tests::installation::OperatorInstallation;
use kubernetes_tests::raft_cluster::{RaftClusterHandle, open_spec};
use kubernetes_tests::report::{now_ms, report};
use kubernetes_tests::requirements::{self, ImagesUnderTest};
use kubernetes_tests::toolbox::ToolboxPod;
use kubernetes_tests::wait::eventually;
use kubernetes_tests::writer::ToolboxWriteLoad;
use serde_json::{Value, json};

/// How long a paused cluster is observed.
const PAUSED_MS: i64 = 5_000;
/// An image that does not exist.
const BROKEN_IMAGE: &str = "localhost/raft-node:no-such-version";

pub(crate) fn a_cluster_is_scaled_and_repaired_under_load(images: &ImagesUnderTest) {
    under_load("life", images, 1, |life| {
        for replicas in [3, 5, 3, 5] {
            life.scale(replicas);
        }
        life.replace_lost_volume();
        life.request_larger_volume();
        life.drain_kube_node();
    });
}

pub(crate) fn a_cluster_is_restarted_and_paused_under_load(images: &ImagesUnderTest) {
    under_load("restarts", images, 5, |life| {
        life.change_settings();
        life.restart_on_request();
        life.pause();
    });
}

pub(crate) fn a_new_image_is_rolled_out_and_a_broken_image_is_stopped(images: &ImagesUnderTest) {
    under_load("images", images, 5, |life| {
        life.change_image();
        life.stop_broken_rollout();
    });
}

/// Changes a cluster that begins with `replicas` members and ends with five, and checks that it has every acknowledged
/// operation.
fn under_load(
    test: &str,
    images: &ImagesUnderTest,
    replicas: u32,
    change: impl FnOnce(&ClusterLifecycleFixture),
) {
    let installed = OperatorInstallation::exclusive(test, images);
    let cluster = RaftClusterHandle::create(&installed, "demo", &open_spec(replicas));
    cluster.until_ready(replicas);
    let toolbox = ToolboxPod::new(&installed, None);
    let writer = ToolboxWriteLoad::start(&toolbox, &cluster);
    change(&ClusterLifecycleFixture {
        cluster: &cluster,
        toolbox: &toolbox,
        writer: &writer,
    });
    let last = cluster.pod(5);
    assert!(installed.object("pod", &last).is_ok(), "{last} is there");
    writer.check(&[], 5);
}

struct ClusterLifecycleFixture<'a> {
    cluster: &'a RaftClusterHandle<'a>,
    toolbox: &'a ToolboxPod<'a>,
    writer: &'a ToolboxWriteLoad<'a>,
}

impl ClusterLifecycleFixture<'_> {
    /// Does something, waits until the cluster is ready again, and reports how long that took, and the longest time
    /// without an acknowledgement.
    fn step(&self, what: &str, act: impl FnOnce()) {
        let began = now_ms();
        let clock = Instant::now();
        act();
        let replicas = self.wanted_replicas();
        self.cluster.until_ready(replicas);
        let took = clock.elapsed().as_secs_f64();
        let gap = self.writer.longest_gap_ms(began);
        report(&format!(
            "{what}: took {took:.1} s, longest time without an acknowledgement {gap} ms"
        ));
    }

    fn wanted_replicas(&self) -> u32 {
        let object = self.cluster.object().unwrap_or_default();
        let replicas = object.pointer("/spec/replicas").and_then(Value::as_u64);
        replicas
            .and_then(|replicas| u32::try_from(replicas).ok())
            .unwrap_or(1)
    }

    fn scale(&self, replicas: u32) {
        self.step(&format!("scaled to {replicas}"), || {
            let replicas = format!("--replicas={replicas}");
            let installed = self.cluster.installation();
            installed.kubectl(&["scale", "raft/demo", &replicas]);
        });
        self.cluster.until_ready(replicas);
        self.toolbox.until_verified(self.cluster, replicas);
    }

    /// Changes settings of Raft and resources. Every pod is replaced, one at a time.
    fn change_settings(&self) {
        let before = self.cluster.pod_uids();
        self.step("restarted with other settings", || {
            self.cluster.patch(&json!({
                "raft": {"heartbeatInterval": "500ms"},
                "resources": {"node": {"requests": {"cpu": "20m"}}},
            }));
        });
        let after = self.cluster.pod_uids();
        assert!(
            before.iter().all(|uid| !after.contains(uid)) && after.len() == before.len(),
            "{before:?} {after:?}"
        );
    }

    /// Changes the image of all nodes, and of the test client.
    fn change_image(&self) {
        let image = requirements::image(
            "node-next",
            self.cluster.installation().images().node_next.as_deref(),
        );
        self.step("restarted with another image", || {
            self.cluster.patch(&json!({"image": {"node": image}}));
        });
        let told = self.cluster.text("/status/images/node");
        assert_eq!(told.as_deref(), Ok(image));
    }

    /// `kubectl rollout restart` replaces every pod.
    fn restart_on_request(&self) {
        let before = self.cluster.pod_uids();
        self.step("restarted by kubectl rollout restart", || {
            let installed = self.cluster.installation();
            installed.kubectl(&["rollout", "restart", "statefulset/demo"]);
            self.cluster.until_kept_at_most(&before, 0);
        });
    }

    /// Nothing is changed while the cluster is paused.
    fn pause(&self) {
        let installed = self.cluster.installation();
        let template = || {
            let set = installed.object("statefulset", self.cluster.name());
            set.unwrap_or_default()["spec"]["template"].clone()
        };
        let before = (self.cluster.pod_uids(), template());
        self.cluster
            .patch(&json!({"paused": true, "podAnnotations": {"paused": "yes"}}));
        self.cluster.until("ReconciliationPaused", true);
        // Without the pause, the operator would make the change at once.
        let until = now_ms() + PAUSED_MS;
        while now_ms() < until {
            assert_eq!((self.cluster.pod_uids(), template()), before);
        }
        self.step("paused and resumed", || {
            self.cluster.patch(&json!({"paused": false}));
        });
        assert!(!self.cluster.pod_uids().iter().any(|uid| before.0.contains(uid)));
    }

    /// Only one pod gets the image that does not exist. Then the last working template is restored, and the spec is
    /// corrected.
    fn stop_broken_rollout(&self) {
        let before = self.cluster.pod_uids();
        self.cluster.patch(&json!({"image": {"node": BROKEN_IMAGE}}));
        let degraded = eventually("the rollout to stop", || {
            let degraded = self.cluster.condition("Degraded")?;
            let stopped = degraded.is_true && degraded.reason == "RolloutStopped";
            stopped
                .then_some(degraded.clone())
                .ok_or_else(|| format!("{degraded:?}"))
        });
        assert!(degraded.message.contains("correct the spec"), "{degraded:?}");
        self.cluster.until_event("Degraded", "the rollout stopped");
        eventually("all five pods to be ready again", || {
            let ready = self.cluster.text("/status/ready")?;
            (ready == "5/5").then_some(()).ok_or(ready)
        });
        let after = self.cluster.pod_uids();
        let replaced = before.iter().filter(|uid| !after.contains(uid)).count();
        assert_eq!(replaced, 1, "pods that the broken image reached");
        self.writer.wait_for_progress();
        self.step("broken rollout repaired", || {
            self.cluster.patch(&json!({"image": {"node": null}}));
        });
        assert_eq!(
            self.cluster.text("/status/images/node").as_ref(),
            Ok(&self.cluster.installation().images().node)
        );
    }

    /// A PVC and its pod are deleted, and a new member replaces them automatically.
    fn replace_lost_volume(&self) {
        self.step("lost volume replaced", || self.cluster.replace_member(3));
    }

    /// The storage class rejects the growth, and other changes still apply. A new volume has the new size, and then the
    /// previous size is restored.
    fn request_larger_volume(&self) {
        let installed = self.cluster.installation();
        let claim = format!("data-{}", self.cluster.pod(1));
        let class = installed
            .object("persistentvolumeclaim", &claim)
            .unwrap_or_default();
        let class = class
            .pointer("/spec/storageClassName")
            .and_then(Value::as_str)
            .unwrap_or_default()
            .to_owned();
        let grows = installed.object("storageclass", &class).unwrap_or_default();
        if grows["allowVolumeExpansion"] == true {
            report(&format!(
                "volumes of class {class} grow, so nothing is refused here"
            ));
            return;
        }
        let before = self.cluster.pod_uids();
        self.cluster
            .patch(&json!({"storage": {"size": "512Mi"}, "podAnnotations": {"besides": "growth"}}));
        let rejected = self.cluster.until("StorageResizeUnsupported", true);
        assert!(!rejected.message.is_empty(), "{rejected:?}");
        self.cluster.until_event("StorageResizeUnsupported", "");
        self.cluster.until_ready(5);
        assert!(
            !self.cluster.pod_uids().iter().any(|uid| before.contains(uid)),
            "the other change applied"
        );
        assert!(self.cluster.until("StorageResizeUnsupported", true).is_true);
        eventually("another PVC template", || {
            let set = installed.object("statefulset", self.cluster.name())?;
            let size = set.pointer("/spec/volumeClaimTemplates/0/spec/resources/requests/storage");
            (size == Some(&json!("512Mi")))
                .then_some(())
                .ok_or_else(|| format!("{size:?}"))
        });
        self.replace_lost_volume();
        let claim = installed.object("persistentvolumeclaim", &format!("data-{}", self.cluster.pod(3)));
        let claim = claim.unwrap_or_default();
        assert_eq!(
            claim.pointer("/spec/resources/requests/storage"),
            Some(&json!("512Mi"))
        );
        let why = self.cluster.try_patch(&json!({"storage": {"size": "128Mi"}}));
        assert!(
            why.unwrap_err()
                .contains("may not shrink below the size of the volumes")
        );
        self.cluster.patch(&json!({"storage": {"size": "256Mi"}}));
        self.cluster.until("StorageResizeUnsupported", false);
        self.cluster.until_ready(5);
    }

    /// Drains a Kubernetes node for maintenance, as far as the disruption budget allows, and gives it back.
    fn drain_kube_node(&self) {
        let installed = self.cluster.installation();
        let pod = self.cluster.pod(1);
        let object = installed.object("pod", &pod).unwrap_or_default();
        let machine = object
            .pointer("/spec/nodeName")
            .and_then(Value::as_str)
            .unwrap_or_default();
        let selector =
            "--pod-selector=app.kubernetes.io/name=raft-log-replicator,app.kubernetes.io/component=node";
        self.step("Kubernetes node drained and given back", || {
            let cordon = CordonGuard::of(installed, vec![machine.to_owned()]);
            let drained = installed.try_kubectl(&[
                "drain",
                machine,
                "--ignore-daemonsets",
                "--delete-emptydir-data",
                selector,
                "--timeout=20s",
            ]);
            // If volumes are bound to Kubernetes nodes, the first pod waits for this one, and the budget protects a second
            // pod.
            report(&format!(
                "kubectl drain: {}",
                if drained.is_ok() {
                    "done"
                } else {
                    "kept by the budget"
                }
            ));
            self.writer.wait_for_progress();
            drop(cordon);
        });
    }
}
