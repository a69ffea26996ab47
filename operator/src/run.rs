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
use crate::controller::observe::watches::{WatchMetrics, Watches};
use crate::controller::report::metrics::Metrics;
use crate::controller::{self, Options};
use crate::crd::status::Images;
use crate::flags::Flags;
use crate::lease::Election;

/// Runs until a signal arrives. Any other end is an error.
pub(crate) async fn run(flags: Flags, logging: &LoggingHandle) -> anyhow::Result<()> {
    let mut signals =
        ShutdownSignals::listen().map_err(|error| anyhow!("cannot listen to signals: {error}"))?;
    // Several providers are linked, so the default provider has to be selected.
    let _ = rustls::crypto::ring::default_provider().install_default();
    let metrics = Metrics::default();
    let watch_metrics = WatchMetrics::default();
    let mut registry = Registry::default();
    metrics.register(&mut registry);
    watch_metrics.register(&mut registry);
    let client = api::client(&metrics.calls).await?;
    let leadership = Arc::new(Leadership {
        waits: AtomicBool::new(false),
        leads: AtomicBool::new(false),
        watches: Watches::new(watch_metrics),
    });
    let http = serve_http(&flags, logging, registry, Arc::clone(&leadership))?;
    let namespace = flags.lease_namespace.as_deref();
    let election = flags
        .leader_elect
        .then(|| Election::new(client.clone(), namespace));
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
struct Leadership {
    /// Whether another process holds the Lease.
    waits: AtomicBool,
    /// Whether this process is active.
    leads: AtomicBool,
    /// The watches of the active operator.
    watches: Watches,
}

impl Leadership {
    /// Readiness: the active operator is ready while its watches work, a waiting replica always.
    fn answer(&self, now: Instant) -> ProbeResult {
        let waits = self.waits.load(Ordering::Relaxed);
        let ready = match (self.leads.load(Ordering::Relaxed), waits) {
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
    flags: Flags,
    metrics: Metrics,
    leadership: &Leadership,
    mut election: Option<&mut Election>,
) -> anyhow::Result<()> {
    if let Some(election) = &mut election {
        election.acquire(&leadership.waits).await;
    }
    leadership.leads.store(true, Ordering::Relaxed);
    metrics.leads.set(1);
    let options = Options {
        namespaces: flags
            .watch_namespaces
            .into_iter()
            .filter(|name| !name.is_empty())
            .collect(),
        default_images: Images {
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
    flags: &Flags,
    logging: &LoggingHandle,
    mut registry: Registry,
    leadership: Arc<Leadership>,
) -> anyhow::Result<impl Future<Output = ()> + use<>> {
    logging.lines().register(&mut registry);
    process::register(&mut registry);
    let connections = ConnectionLimiter::new(listener::connections_max(listener::raise_descriptor_limit()));
    connections.register(&mut registry);
    let bound = http::bind("--http-listen", flags.http_listen)?;
    let probe = OperatorProbe { registry, leadership };
    Ok(http::serve(connections.bound("http", bound), Arc::new(probe)))
}

struct OperatorProbe {
    registry: Registry,
    leadership: Arc<Leadership>,
}

impl HealthProbe for OperatorProbe {
    fn ready(&self) -> ProbeResult {
        self.leadership.answer(Instant::now())
    }

    fn status(&self) -> Value {
        json!({
            "version": raftlog_version::VERSION,
            "git_commit": raftlog_version::COMMIT,
            "leads": self.leadership.leads.load(Ordering::Relaxed),
            "ready": self.leadership.answer(Instant::now()).why,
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
    use crate::controller::observe::listener::{Key, Listener};
    use crate::resources::Kind;

    struct Ignored;

    impl Listener for Ignored {
        fn spec_changed(&self, _: Key) {}
        fn object_changed(&self, _: Key) {}
        fn all_changed(&self) {}
    }

    #[test]
    fn an_operator_is_ready_while_it_waits_or_its_watches_work() {
        let leadership = Leadership {
            waits: AtomicBool::new(false),
            leads: AtomicBool::new(false),
            watches: Watches::default(),
        };
        let answer = || {
            let answer = leadership.answer(Instant::now());
            (answer.is_ok, answer.why)
        };
        assert_eq!(
            answer(),
            (
                false,
                "not ready: starting: the Lease has not been read yet".into()
            )
        );
        leadership.waits.store(true, Ordering::Relaxed);
        assert_eq!(answer(), (true, "ready: waiting for the Lease".into()));
        leadership.leads.store(true, Ordering::Relaxed);
        assert_eq!(answer(), (false, "not ready: no watch has started yet".into()));
        let listener: Arc<dyn Listener> = Arc::new(Ignored);
        let watch = leadership.watches.add(&Kind::Service.api(), None, &listener);
        assert_eq!(
            answer(),
            (false, "not ready: still listing Service objects".into())
        );
        watch.received(&Event::<()>::InitDone);
        assert_eq!(answer(), (true, "ready: active".into()));
    }
}
