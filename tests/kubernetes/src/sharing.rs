//! Lets several tests share a cluster. The CRDs, which a cluster has once, exist as long as any of
//! them runs. Tests that must not be disturbed run alone.

use std::sync::{Mutex, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use crate::command::{run, try_run};

/// The name of the CRD of `RaftCluster`.
pub const DEFINITION: &str = "raftclusters.raftlog.io";
/// The file with all CRDs.
pub const DEFINITIONS: &str = "--filename=operator/crd.yaml";

static CLUSTER: RwLock<()> = RwLock::new(());
static USERS: Mutex<Users> = Mutex::new(Users {
    count: 0,
    created: false,
});

/// The tests that use the shared CRD.
#[derive(Debug)]
struct Users {
    count: usize,
    /// Whether the CRD was created for them, so that the last of them deletes it.
    created: bool,
}

/// The permission to use the cluster, until this is dropped.
#[derive(Debug)]
pub struct Share {
    shares_definition: bool,
    _beside_others: Option<RwLockReadGuard<'static, ()>>,
    _alone: Option<RwLockWriteGuard<'static, ()>>,
}

impl Share {
    /// Waits for tests that run alone, and creates the CRD if there is none.
    ///
    /// # Panics
    /// When the CRD cannot be created.
    pub fn with_others() -> Self {
        let beside_others = CLUSTER.read().unwrap_or_else(PoisonError::into_inner);
        let mut users = USERS.lock().unwrap_or_else(PoisonError::into_inner);
        if users.count == 0 && try_run("kubectl", &["get", "customresourcedefinition", DEFINITION]).is_err() {
            run("kubectl", &["create", DEFINITIONS]);
            run(
                "kubectl",
                &["wait", "--for=condition=Established", "--timeout=1m", DEFINITIONS],
            );
            users.created = true;
        }
        users.count += 1;
        Self {
            shares_definition: true,
            _beside_others: Some(beside_others),
            _alone: None,
        }
    }

    /// Waits until no other test runs. The CRD is then that of the chart, or existed before.
    pub fn alone() -> Self {
        Self {
            shares_definition: false,
            _beside_others: None,
            _alone: Some(CLUSTER.write().unwrap_or_else(PoisonError::into_inner)),
        }
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        if !self.shares_definition {
            return;
        }
        let mut users = USERS.lock().unwrap_or_else(PoisonError::into_inner);
        users.count -= 1;
        if users.count == 0 && std::mem::take(&mut users.created) {
            let deleted = try_run("kubectl", &["delete", DEFINITIONS, "--timeout=1m"]);
            if let Err(why) = deleted {
                println!("cannot clean up: {why}");
            }
        }
    }
}
