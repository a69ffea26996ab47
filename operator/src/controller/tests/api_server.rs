//! An API server that serves the objects of a test, can revoke RBAC permissions, and notes writes without applying them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use http::{Method, Request, Response};
use kube::Client;
use kube::client::Body;
use serde_json::{Value, json};

/// The duration of a watch: it ends with the event of an edit, if there is one.
const WATCH: Duration = Duration::from_secs(5);

/// The result of a list request by name, compared with the watched object.
#[derive(Default)]
pub(super) enum MockStoredSpec {
    #[default]
    AsWatched,
    /// The previous CRD has pruned the watched spec.
    WithSpec(Value),
    Newer,
    Unavailable,
}

#[derive(Default)]
struct MockApiServerState {
    forbidden: BTreeSet<String>,
    objects: BTreeMap<String, Vec<Value>>,
    /// Objects that are found by name only.
    unlabelled: BTreeMap<(String, String), Value>,
    written: Vec<(String, Value)>,
    stored: MockStoredSpec,
    lists_by_name: usize,
    /// The event that the watch of RaftClusters has yet to deliver.
    edit: Option<Value>,
}

/// Clones share their state.
#[derive(Clone, Default)]
pub(super) struct MockApiServer(Arc<Mutex<MockApiServerState>>);

impl MockApiServer {
    pub(super) fn client(&self) -> Client {
        let server = self.clone();
        let service = tower::service_fn(move |request: Request<Body>| {
            let server = server.clone();
            async move { server.respond(request).await }
        });
        Client::new(service, "default")
    }

    pub(super) fn put(&self, plural: &str, object: Value) {
        self.state()
            .objects
            .entry(plural.into())
            .or_default()
            .push(object);
    }

    /// Adds an object that no list contains, as it has lost its labels.
    pub(super) fn put_unlabelled(&self, plural: &str, object: Value) {
        let name = object["metadata"]["name"].as_str().unwrap_or_default().to_owned();
        self.state().unlabelled.insert((plural.into(), name), object);
    }

    /// Gives the only RaftCluster another spec.
    pub(super) fn edit(&self, generation: i64, spec: &Value) {
        let mut state = self.state();
        let cluster = &mut state.objects.get_mut("raftclusters").unwrap()[0];
        cluster["metadata"]["generation"] = json!(generation);
        cluster["metadata"]["resourceVersion"] = json!(generation.to_string());
        cluster["spec"] = spec.clone();
        let event = json!({"type": "MODIFIED", "object": cluster});
        state.edit = Some(event);
    }

    /// Revokes the permission to read a kind.
    pub(super) fn forbid(&self, plural: &str) {
        self.state().forbidden.insert(plural.into());
    }

    pub(super) fn store(&self, stored: MockStoredSpec) {
        self.state().stored = stored;
    }

    pub(super) fn lists_by_name(&self) -> usize {
        self.state().lists_by_name
    }

    pub(super) fn allow_all(&self) {
        self.state().forbidden.clear();
    }

    /// Paths and bodies of all writes.
    pub(super) fn written(&self) -> Vec<(String, Value)> {
        self.state().written.clone()
    }

    /// The body of the first write that matches.
    pub(super) fn find_written(&self, matches: impl Fn(&str, &Value) -> bool) -> Option<Value> {
        let state = self.state();
        let (_, body) = state.written.iter().find(|(path, body)| matches(path, body))?;
        Some(body.clone())
    }

    pub(super) fn clear_written(&self) {
        self.state().written.clear();
    }

    fn state(&self) -> MutexGuard<'_, MockApiServerState> {
        self.0.lock().unwrap()
    }

    async fn respond(&self, request: Request<Body>) -> Result<Response<Body>, tower::BoxError> {
        let path = request.uri().path().to_owned();
        let query = request.uri().query().unwrap_or_default().to_owned();
        let deletes = request.method() == Method::DELETE;
        if request.method() != Method::GET {
            let body = request.into_body().collect_bytes().await?;
            let body: Value = serde_json::from_slice(&body)?;
            let name = body["metadata"]["name"].as_str().unwrap_or_default().to_owned();
            let plural = path.rsplit('/').next().unwrap_or_default().to_owned();
            if self.state().unlabelled.contains_key(&(plural, name)) {
                return Ok(status(409, "AlreadyExists", "already exists"));
            }
            self.state().written.push((path, body.clone()));
            if deletes {
                return Ok(respond(200, &json!({"kind": "Status", "status": "Success"})));
            }
            return Ok(respond(200, &body));
        }
        let plural = path.rsplit('/').next().unwrap_or_default().to_owned();
        let watches = query.contains("watch=true");
        if !watches && !query.contains("limit=") {
            let plural = path.rsplit('/').nth(1).unwrap_or_default().to_owned();
            let name = path.rsplit('/').next().unwrap_or_default().to_owned();
            if self.state().forbidden.contains(&plural) {
                return Ok(status(403, "Forbidden", &format!("{plural} is forbidden")));
            }
            if let Some(object) = self.state().unlabelled.get(&(plural, name)) {
                return Ok(respond(200, object));
            }
            return Ok(status(404, "NotFound", "not found"));
        }
        if self.state().forbidden.contains(&plural) {
            return Ok(status(403, "Forbidden", &format!("{plural} is forbidden")));
        }
        if watches {
            tokio::time::sleep(WATCH).await;
            let event = self.state().edit.take_if(|_| plural == "raftclusters");
            let lines = event.map_or_else(String::new, |event| format!("{event}\n"));
            return Ok(Response::new(Body::from(lines.into_bytes())));
        }
        let mut items = self.state().objects.get(&plural).cloned().unwrap_or_default();
        let mut parts = query.split('&');
        if let Some(name) = parts.find_map(|part| part.strip_prefix("fieldSelector=metadata.name%3D")) {
            let mut state = self.state();
            state.lists_by_name += 1;
            items.retain(|item| item["metadata"]["name"] == name);
            for item in &mut items {
                match &state.stored {
                    MockStoredSpec::AsWatched => {}
                    MockStoredSpec::WithSpec(spec) => item["spec"] = spec.clone(),
                    MockStoredSpec::Newer => item["metadata"]["generation"] = json!(1000),
                    MockStoredSpec::Unavailable => {
                        return Ok(status(503, "ServiceUnavailable", "shutting down"));
                    }
                }
            }
        }
        Ok(respond(200, &page(&items, &query)))
    }
}

/// The page of a list that the query asks for. The token of the next page is the number of the objects before it.
fn page(items: &[Value], query: &str) -> Value {
    let number = |name: &str| {
        let mut pairs = query.split('&').filter_map(|pair| pair.split_once('='));
        let (_, value) = pairs.find(|(key, _)| *key == name)?;
        value.parse::<usize>().ok()
    };
    let begin = number("continue").unwrap_or_default().min(items.len());
    let end = begin
        .saturating_add(number("limit").unwrap_or(usize::MAX))
        .min(items.len());
    let next = (end < items.len()).then(|| end.to_string());
    json!({
        "apiVersion": "v1",
        "kind": "List",
        "metadata": {"resourceVersion": "1", "continue": next},
        "items": items[begin..end],
    })
}

fn respond(code: u16, body: &Value) -> Response<Body> {
    let mut response = Response::new(Body::from(body.to_string().into_bytes()));
    *response.status_mut() = code.try_into().unwrap();
    response
}

fn status(code: u16, reason: &str, message: &str) -> Response<Body> {
    let status = json!({
        "kind": "Status", "apiVersion": "v1", "status": "Failure", "code": code, "reason": reason, "message": message,
    });
    respond(code, &status)
}
