//! Runs the operator: signals, HTTP endpoints, leader election and controller.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::anyhow;
use prometheus_client::registry::Registry;
use raftlog_net::listener::{self, ConnectionLimiter};
use raftlog_process::signals::ShutdownSignals;
use raftlog_telemetry::http::{self, HealthProbe, ProbeResult};
use raftlog_telemetry::logging::LoggingHandle;
use raftlog_telemetry::process;
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::api;
use crate::controller::observe::watches::{KubeWatchMetrics, KubeWatchMonitor};
use crate::controller::report::metrics::OperatorMetrics;
use crate::controller::{self, ControllerConfig};
use crate::crd::status::ClusterImages;
use crate::flags::OperatorFlags;
use crate::lease::OperatorLeaderElector;

/// Runs until a signal arrives. Any other end is an error.
pub(crate) async fn run(flags: OperatorFlags, logging: &LoggingHandle) -> anyhow::Result<()> {
    let mut signals =
        ShutdownSignals::listen().map_err(|error| anyhow!("cannot listen to signals: {error}"))?;
    // Several providers are linked, so the default provider has to be selected.
    let _ = std::sync::Arc::unwrap_or_clone(raftlog_tls::provider()).install_default();
    let metrics = OperatorMetrics::default();
    let watch_metrics = KubeWatchMetrics::default();
    let mut registry = Registry::default();
    metrics.register(&mut registry);
    watch_metrics.register(&mut registry);
    let client = api::client(&metrics.calls).await?;
    let leadership = Arc::new(OperatorLeadership {
        is_standby: AtomicBool::new(false),
        is_leader: AtomicBool::new(false),
        watches: KubeWatchMonitor::new(watch_metrics),
    });
    let http = serve_http(&flags, logging, registry, Arc::clone(&leadership))?;
    let namespace = flags.lease_namespace.as_deref();
    let election = flags
        .leader_elect
        .then(|| OperatorLeaderElector::new(client.clone(), namespace));
    let mut election = election.transpose()?;
    tracing::info!("raft-operator {} runs", raftlog_version::WITH_COMMIT);
    if let Some(notice) = raftlog_version::DEBUG_NOTICE {
        tracing::warn!("{notice}");
    }
    let ended = tokio::select! {
        () = http => Err(anyhow!("the HTTP server ended")),
        ended = lead(client, flags, metrics, &leadership, election.as_mut()) => ended,
        signal = signals.next() => {
            tracing::info!("raft-operator stops on {signal}");
            Ok(())
        }
    };
    if let Some(election) = election {
        election.release().await;
    }
    ended
}

/// Whether this process is the active operator.
struct OperatorLeadership {
    /// Whether another process holds the Lease.
    is_standby: AtomicBool,
    /// Whether this process is active.
    is_leader: AtomicBool,
    /// The watches of the active operator.
    watches: KubeWatchMonitor,
}

impl OperatorLeadership {
    /// Readiness: the active operator is ready while its watches work, a waiting replica always.
    fn readiness(&self, now: Instant) -> ProbeResult {
        let waits = self.is_standby.load(Ordering::Relaxed);
        let ready = match (self.is_leader.load(Ordering::Relaxed), waits) {
            (true, _) => self.watches.check(now).map(|()| "active"),
            (false, true) => Ok("waiting for the Lease"),
            (false, false) => Err(anyhow!("starting: the Lease has not been read yet")),
        };
        match ready {
            Ok(state) => ProbeResult {
                is_ok: true,
                why: format!("ready: {state}"),
            },
            Err(why) => ProbeResult {
                is_ok: false,
                why: format!("not ready: {why:#}"),
            },
        }
    }
}

/// Runs the controller once this process is the active operator. It ends when the Lease is lost.
async fn lead(
    client: kube::Client,
    flags: OperatorFlags,
    metrics: OperatorMetrics,
    leadership: &OperatorLeadership,
    mut election: Option<&mut OperatorLeaderElector>,
) -> anyhow::Result<()> {
    if let Some(election) = &mut election {
        election.acquire(&leadership.is_standby).await;
    }
    leadership.is_leader.store(true, Ordering::Relaxed);
    metrics.leads.set(1);
    let options = ControllerConfig {
        namespaces: flags
            .watch_namespaces
            .into_iter()
            .filter(|name| !name.is_empty())
            .collect(),
        default_images: ClusterImages {
            node: flags.default_node_image,
            replicator: flags.default_replicator_image,
        },
        certificates_by_default: flags.certificates,
    };
    let lost = async {
        match election {
            Some(election) => election.hold().await,
            None => std::future::pending().await,
        }
    };
    tokio::select! {
        () = controller::run(client, options, metrics, leadership.watches.clone()) => Err(anyhow!("all watches ended")),
        why = lost => Err(anyhow!(why)),
    }
}

fn serve_http(
    flags: &OperatorFlags,
    logging: &LoggingHandle,
    mut registry: Registry,
    leadership: Arc<OperatorLeadership>,
) -> anyhow::Result<impl Future<Output = ()> + use<>> {
    logging.lines().register(&mut registry);
    process::register(&mut registry);
    let connections = ConnectionLimiter::new(listener::connections_max(listener::raise_descriptor_limit()));
    connections.register(&mut registry);
    let bound = http::bind("--http-listen", flags.http_listen)?;
    let probe = OperatorMonitoringEndpoints { registry, leadership };
    Ok(http::serve(connections.bound("http", bound), Arc::new(probe)))
}

struct OperatorMonitoringEndpoints {
    registry: Registry,
    leadership: Arc<OperatorLeadership>,
}

impl HealthProbe for OperatorMonitoringEndpoints {
    fn ready(&self) -> ProbeResult {
        self.leadership.readiness(Instant::now())
    }

    fn status(&self) -> Value {
        json!({
            "version": raftlog_version::VERSION,
            "git_commit": raftlog_version::COMMIT,
            "leads": self.leadership.is_leader.load(Ordering::Relaxed),
            "ready": self.leadership.readiness(Instant::now()).why,
        })
    }

    fn registry(&self) -> &Registry {
        &self.registry
    }
}

#[cfg(test)]
mod tests {
    use kube::runtime::watcher::Event;

    use super::*;
    use crate::controller::observe::listener::{KubeWatchListener, NamespacedName};
    use crate::resources::KubeObjectKind;

    struct NoopKubeWatchListener;

    impl KubeWatchListener for NoopKubeWatchListener {
        fn spec_changed(&self, _: NamespacedName) {}
        fn object_changed(&self, _: NamespacedName) {}
        fn all_changed(&self) {}
    }

    #[test]
    fn an_operator_is_ready_while_it_waits_or_its_watches_work() {
        let leadership = OperatorLeadership {
            is_standby: AtomicBool::new(false),
            is_leader: AtomicBool::new(false),
            watches: KubeWatchMonitor::default(),
        };
        let response = || {
            let response = leadership.readiness(Instant::now());
            (response.is_ok, response.why)
        };
        assert_eq!(
            response(),
            (
                false,
                "not ready: starting: the Lease has not been read yet".into()
            )
        );
        leadership.is_standby.store(true, Ordering::Relaxed);
        assert_eq!(response(), (true, "ready: waiting for the Lease".into()));
        leadership.is_leader.store(true, Ordering::Relaxed);
        assert_eq!(response(), (false, "not ready: no watch has started yet".into()));
        let listener: Arc<dyn KubeWatchListener> = Arc::new(NoopKubeWatchListener);
        let watch = leadership
            .watches
            .add(&KubeObjectKind::Service.api(), None, &listener);
        assert_eq!(
            response(),
            (false, "not ready: still listing Service objects".into())
        );
        watch.received(&Event::<()>::InitDone);
        assert_eq!(response(), (true, "ready: active".into()));
    }
}
