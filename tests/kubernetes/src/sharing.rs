//! Lets several tests share a cluster. The CRDs, which a cluster has once, exist as long as any of
//! them runs. Each test has namespaces of its own. Tests that must not be disturbed run alone.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use crate::command::{run, try_run};

/// The name of the CRD of `RaftCluster`.
pub const CRD_NAME: &str = "raftclusters.raftlog.io";
/// The file with all CRDs.
pub const CRD_FILE: &str = "--filename=operator/crd.yaml";

static CLUSTER: RwLock<()> = RwLock::new(());
static USERS: Mutex<SharedCrdRefCount> = Mutex::new(SharedCrdRefCount {
    count: 0,
    created: false,
});

/// Returns a name for a namespace that no other call returns, also if two tests give the same `topic`.
pub fn unique_namespace(topic: &str) -> String {
    static NAMED: AtomicUsize = AtomicUsize::new(0);
    let number = NAMED.fetch_add(1, Ordering::Relaxed);
    format!("raft-test-{topic}-{}-{number}", std::process::id())
}

/// The tests that use the shared CRD.
#[derive(Debug)]
struct SharedCrdRefCount {
    count: usize,
    /// Whether the CRD was created for them, so that the last of them deletes it.
    created: bool,
}

/// The permission to use the cluster, until this is dropped.
#[derive(Debug)]
pub struct KubeClusterPermit {
    shares_crd: bool,
    _shared: Option<RwLockReadGuard<'static, ()>>,
    _exclusive: Option<RwLockWriteGuard<'static, ()>>,
}

impl KubeClusterPermit {
    /// Waits for tests that run alone, and creates the CRD if there is none.
    ///
    /// # Panics
    /// When the CRD cannot be created.
    pub fn shared() -> Self {
        let beside_others = CLUSTER.read().unwrap_or_else(PoisonError::into_inner);
        let mut users = USERS.lock().unwrap_or_else(PoisonError::into_inner);
        if users.count == 0 && try_run("kubectl", &["get", "customresourcedefinition", CRD_NAME]).is_err() {
            run("kubectl", &["create", CRD_FILE]);
            run(
                "kubectl",
                &["wait", "--for=condition=Established", "--timeout=1m", CRD_FILE],
            );
            users.created = true;
        }
        users.count += 1;
        Self {
            shares_crd: true,
            _shared: Some(beside_others),
            _exclusive: None,
        }
    }

    /// Waits until no other test runs. The CRD is then that of the chart, or existed before.
    pub fn exclusive() -> Self {
        Self {
            shares_crd: false,
            _shared: None,
            _exclusive: Some(CLUSTER.write().unwrap_or_else(PoisonError::into_inner)),
        }
    }
}

impl Drop for KubeClusterPermit {
    fn drop(&mut self) {
        if !self.shares_crd {
            return;
        }
        let mut users = USERS.lock().unwrap_or_else(PoisonError::into_inner);
        users.count -= 1;
        if users.count == 0 && std::mem::take(&mut users.created) {
            let deleted = try_run("kubectl", &["delete", CRD_FILE, "--timeout=1m"]);
            if let Err(why) = deleted {
                println!("cannot clean up: {why}");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tests_with_the_same_topic_get_different_namespaces() {
        assert_ne!(unique_namespace("refused"), unique_namespace("refused"));
    }
}
