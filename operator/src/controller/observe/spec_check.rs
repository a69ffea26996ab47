//! Checks each new spec that the watch delivers against the API server, and parses it once.
//!
//! For about a second after a CRD has changed, open watches still prune objects by the previous schema. A RaftCluster that is applied
//! together with its CRD then arrives without its new fields, and stays so in the cache until it is written again.

use anyhow::{Context as _, anyhow};
use kube::api::ListParams;
use kube::core::DynamicObject;
use kube::{Api, Client};
use serde_json::Value;
use tokio::time::Instant;

use super::listener::NamespacedName;
use super::stored::{CustomResourceRejection, parse_cluster, raft_clusters};
use super::watches::{CANNOT_WATCH, WATCH_FAILURE_GRACE};
use crate::api::call;
use crate::crd::{RaftCluster, RaftClusterSpec};
use crate::text::excerpt;

/// The check of one RaftCluster.
#[derive(Debug, Default)]
pub struct ClusterSpecValidationCache {
    /// The cached object that was checked last, and the spec that the API server had for it, or why that is rejected.
    checked: Option<(DynamicObject, Result<RaftClusterSpec, CustomResourceRejection>)>,
    failing_since: Option<Instant>,
}

impl ClusterSpecValidationCache {
    /// Returns `cached` with the spec that the API server stores, and without its status. Returns `None` while that spec cannot be read,
    /// for up to [`WATCH_FAILURE_GRACE`]. Only a new spec needs a call.
    pub async fn complete(
        &mut self,
        client: &Client,
        key: &NamespacedName,
        cached: &DynamicObject,
    ) -> Result<Option<RaftCluster>, CustomResourceRejection> {
        let spec = match &self.checked {
            Some((checked, spec))
                if same_generation(checked, cached)
                    && checked.data.get("spec") == cached.data.get("spec") =>
            {
                spec.clone()
            }
            _ => match stored_spec(client, key, cached).await {
                Ok(spec) => self
                    .checked
                    .insert((cached.clone(), parse(cached, spec)))
                    .1
                    .clone(),
                Err(cause) => return self.wait(&cause).map(|()| None),
            },
        };
        self.failing_since = None;
        Ok(Some(RaftCluster {
            metadata: cached.metadata.clone(),
            spec: spec?,
            status: None,
        }))
    }

    fn wait(&mut self, cause: &anyhow::Error) -> Result<(), CustomResourceRejection> {
        if self.failing_since.get_or_insert_with(Instant::now).elapsed() < WATCH_FAILURE_GRACE {
            return Ok(());
        }
        Err(CustomResourceRejection {
            reason: CANNOT_WATCH,
            message: format!(
                "the operator cannot read the current spec, and changes nothing: {cause:#}; check the API server, and that the operator's \
                 ServiceAccount may list and watch RaftClusters"
            ),
        })
    }
}

/// The stored spec of the generation of `cached`, or null if it has none.
async fn stored_spec(client: &Client, key: &NamespacedName, cached: &DynamicObject) -> anyhow::Result<Value> {
    let api: Api<DynamicObject> = Api::namespaced_with(client.clone(), &key.namespace, &raft_clusters());
    // A list needs no further RBAC permission, unlike a get.
    let by_name = ListParams::default()
        .fields(&format!("metadata.name={}", key.name))
        .limit(1);
    let listed = call(api.list(&by_name))
        .await
        .map_err(|error| anyhow!(excerpt(&error.to_string())))?;
    let stored = listed.iter().find(|stored| same_generation(stored, cached));
    let stored = stored.context("its watch has not delivered the latest change")?;
    Ok(stored.data.get("spec").cloned().unwrap_or_default())
}

fn parse(cached: &DynamicObject, spec: Value) -> Result<RaftClusterSpec, CustomResourceRejection> {
    let mut object = cached.clone();
    if let Some(data) = object.data.as_object_mut().filter(|_| !spec.is_null()) {
        data.insert("spec".to_owned(), spec);
    }
    Ok(parse_cluster(&object)?.spec)
}

fn same_generation(one: &DynamicObject, other: &DynamicObject) -> bool {
    one.metadata.uid == other.metadata.uid && one.metadata.generation == other.metadata.generation
}
