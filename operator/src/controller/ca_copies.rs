//! Keeps the CA of a cluster in ConfigMaps that ask for it by labels: a pod can only mount those of its own namespace.
//!
//! The operator creates none of them. Otherwise whoever may write a RaftCluster could plant a CA in any namespace.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::Patch;
use kube::runtime::{WatchStreamExt as _, reflector, watcher};
use kube::{Api, Client, ResourceExt as _};
use serde_json::json;

use super::apply::applier::merge;
use super::observe::cache::{KubeObjectCache, PAGE, typed};
use super::report::metrics::{OperatorMetrics, ReconcileStepErrorLabel, ReconcileStepLabel};
use crate::api::call;
use crate::resources::tls::CA;

/// Label of a ConfigMap: the name of the RaftCluster whose CA it wants.
const CA_OF: &str = "raftlog.io/ca-of";
/// Label of such a ConfigMap: the namespace of that RaftCluster.
const CA_NAMESPACE: &str = "raftlog.io/ca-namespace";
/// Pause between two comparisons, which need no call of the API server.
const INTERVAL: Duration = Duration::from_secs(2);
/// The pause after a comparison that has failed.
const AFTER_FAILURE: Duration = Duration::from_secs(30);
/// The label in metrics.
const STEP: &str = "copy";

/// Serves the ConfigMaps of one namespace, or of all, until it is dropped. `caches` have the CAs of all managed namespaces.
pub(super) async fn run(
    client: Client,
    namespace: Option<String>,
    caches: Vec<Arc<KubeObjectCache>>,
    metrics: OperatorMetrics,
) {
    let (copies, writer) = reflector::store();
    let config = watcher::Config::default().labels(CA_OF).page_size(PAGE);
    let events = watcher(typed::<ConfigMap>(&client, namespace.as_deref()), config).default_backoff();
    // The watch of the clusters' own ConfigMaps needs the same permission, and reports failures.
    let watch = events.modify(trim).reflect(writer).for_each(|_| async {});
    let compare = async {
        loop {
            let mut pause = INTERVAL;
            for copy in copies.state() {
                let Some(cas) = missing(&copy, &caches) else {
                    continue;
                };
                if !write(&client, &copy, &cas, &metrics).await {
                    pause = AFTER_FAILURE;
                }
            }
            tokio::time::sleep(pause).await;
        }
    };
    tokio::join!(watch, compare);
}

/// Removes fields that the operator does not read, to save memory.
fn trim(copy: &mut ConfigMap) {
    copy.metadata.managed_fields = None;
    copy.metadata.annotations = None;
    copy.binary_data = None;
    if let Some(data) = &mut copy.data {
        data.retain(|key, _| key == CA);
    }
}

/// The CAs that the ConfigMap asks for, unless it has them. It keeps the last CAs of a deleted cluster.
fn missing(copy: &ConfigMap, caches: &[Arc<KubeObjectCache>]) -> Option<String> {
    let cluster = copy.labels().get(CA_OF)?;
    let namespace = copy
        .labels()
        .get(CA_NAMESPACE)
        .or(copy.metadata.namespace.as_ref())?;
    let wanted = caches.iter().find_map(|cache| cache.cas(namespace, cluster))?;
    let present = copy.data.as_ref().and_then(|data| data.get(CA));
    (present != Some(&wanted)).then_some(wanted)
}

/// Writes the CAs into the ConfigMap, and returns whether that succeeded.
async fn write(client: &Client, copy: &ConfigMap, cas: &str, metrics: &OperatorMetrics) -> bool {
    let namespace = copy.namespace().unwrap_or_default();
    let name = copy.name_any();
    let api: Api<ConfigMap> = Api::namespaced(client.clone(), &namespace);
    let change = json!({"metadata": {"uid": copy.uid()}, "data": {CA: cas}});
    let Err(error) = call(api.patch(&name, &merge(), &Patch::Merge(&change))).await else {
        metrics
            .steps
            .get_or_create(&ReconcileStepLabel { step: STEP })
            .inc();
        return true;
    };
    let labels = ReconcileStepErrorLabel {
        step: STEP,
        reason: "CopyFailed",
    };
    metrics.errors.get_or_create(&labels).inc();
    tracing::warn!(
        "cannot copy a CA into ConfigMap {namespace}/{name}: {error}; correct that, or remove its label {CA_OF}"
    );
    false
}
