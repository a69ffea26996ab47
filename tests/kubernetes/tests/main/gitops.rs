//! The health status that Flux, Helm 4 and Argo CD derive from a RaftCluster, and the permissions of Kubernetes' built-in roles on it.

use kubernetes_tests::command::{run, try_run_with};
use kubernetes_tests::installation::{OPERATOR, OperatorInstallation};
use kubernetes_tests::raft_cluster::{RaftClusterHandle, small_spec};
use kubernetes_tests::requirements::{self, ImagesUnderTest};
use kubernetes_tests::wait::eventually;
use serde_json::{Value, json};

const BROKEN_IMAGE: &str = "localhost/raft-node:no-such-version";
/// The verdicts of kstatus and of Argo CD.
const PROGRESS: &str = "InProgress Progressing";
const SUCCESS: &str = "Current Healthy";
const FAILURE: &str = "Failed Degraded";

pub(crate) fn kstatus_and_argo_cd_see_progress_and_failure(images: &ImagesUnderTest) {
    requirements::binary("go");
    let directory = tempfile::tempdir().unwrap();
    let health = directory.path().join("health").display().to_string();
    run(
        "env",
        &[
            "CGO_ENABLED=0",
            "go",
            "-C",
            "tests/platform",
            "build",
            "-o",
            &health,
            "./health",
        ],
    );
    let judge = |object: &Value| {
        let verdicts = try_run_with(&health, &["deploy/argocd/health.lua"], &object.to_string());
        verdicts.unwrap().trim().to_owned()
    };

    let installed = OperatorInstallation::new("gitops", images);
    installed.set(&["replicas=0"]);
    eventually("the end of the operator", || {
        let pods = installed.objects("pods", OPERATOR)?;
        pods.is_empty().then_some(()).ok_or_else(|| "it runs".to_owned())
    });
    let mut spec = small_spec(1);
    spec["image"] = json!({"node": BROKEN_IMAGE});
    let cluster = RaftClusterHandle::create(&installed, "demo", &spec);
    assert_eq!(judge(&cluster.object().unwrap()), PROGRESS, "a new object");

    // These tools stop at the first verdict that is not progress.
    let outcome = |expected: &str| {
        let (verdicts, object) = eventually("the end of the progress", || {
            let object = cluster.object()?;
            let verdicts = judge(&object);
            if verdicts.starts_with("InProgress") {
                return Err(object["status"].to_string());
            }
            Ok((verdicts, object))
        });
        assert_eq!(verdicts, expected, "{}", object["status"]);
        object
    };
    installed.set(&[]);
    outcome(FAILURE);
    cluster.patch(&json!({"image": {"node": null}}));
    assert_eq!(outcome(SUCCESS)["status"]["ready"], "1/1");
    cluster.patch(&json!({"replicas": 3}));
    assert_eq!(outcome(SUCCESS)["status"]["ready"], "3/3");

    cluster.patch(&json!({"image": {"node": BROKEN_IMAGE}}));
    outcome(FAILURE);
    cluster.until_degraded("RolloutStopped");
    cluster.until("QuorumAtRisk", false);
    // All pods run the previous template again, which is still not the spec.
    outcome(FAILURE);
    cluster.patch(&json!({"image": {"node": null}}));
    outcome(SUCCESS);
    cluster.patch(&json!({"paused": true}));
    outcome(SUCCESS);
}

/// Flux would otherwise report the correction as failed, with the error of the earlier spec.
pub(crate) fn rejected_pods_stall_only_their_own_spec(images: &ImagesUnderTest) {
    let installed = OperatorInstallation::new("refused", images);
    installed.kubectl(&["create", "quota", "limits", "--hard=limits.cpu=10"]);
    let limits = |cpu: &str| {
        let resources = json!({"requests": {"cpu": "10m"}, "limits": {"cpu": cpu}});
        json!({"node": resources, "replicator": resources})
    };
    // The API server rejects all pods until the quota has a status.
    installed.kubectl(&[
        "wait",
        "quota/limits",
        "--for=jsonpath={.status.hard}",
        "--timeout=2m",
    ]);
    let mut spec = small_spec(1);
    spec["resources"] = limits("20");
    let cluster = RaftClusterHandle::create(&installed, "demo", &spec);
    let stalled_since = |generation: u64| {
        eventually("Stalled", || {
            let status = cluster.object()?["status"].take();
            let mut conditions = status["conditions"].as_array().into_iter().flatten();
            conditions
                .find(|condition| condition["type"] == "Stalled" && condition["reason"] == "PodsNotCreated")
                .filter(|_| status["observedGeneration"] == generation)
                .map(|condition| condition["lastTransitionTime"].clone())
                .ok_or_else(|| status.to_string())
        })
    };
    let first = stalled_since(1);
    cluster.patch(&json!({"resources": limits("15")}));
    assert_ne!(stalled_since(2), first, "the new spec was never in progress");
    cluster.patch(&json!({"resources": limits("1")}));
    cluster.until_ready(1);
}

pub(crate) fn the_roles_view_edit_and_admin_include_raft_clusters(images: &ImagesUnderTest) {
    let installed = OperatorInstallation::new("roles", images);
    installed.set(&["aggregatedRoles=true"]);
    for (role, may_change) in [("admin", true), ("edit", true), ("view", false)] {
        installed.kubectl(&[
            "create",
            "rolebinding",
            role,
            "--clusterrole",
            role,
            "--user",
            role,
        ]);
        let may = |action: &str| {
            let request = ["auth", "can-i", "--as", role]
                .into_iter()
                .chain(action.split(' '));
            installed.try_kubectl(&request.collect::<Vec<_>>())
        };
        eventually(&format!("the rules of {role}"), || {
            may("list raftclusters.raftlog.io")
        });
        for action in [
            "create raftclusters.raftlog.io",
            "delete raftclusters.raftlog.io",
            "patch raftclusters.raftlog.io --subresource=scale",
            "create raftconsumers.raftlog.io",
            "patch raftconsumers.raftlog.io --subresource=scale",
        ] {
            eventually(&format!("{role}: {action} is {may_change}"), || {
                let response = may(action);
                (response.is_ok() == may_change)
                    .then_some(())
                    .ok_or_else(|| format!("{response:?}"))
            });
        }
        assert!(
            may("patch raftclusters.raftlog.io --subresource=status").is_err(),
            "{role}"
        );
    }
}
