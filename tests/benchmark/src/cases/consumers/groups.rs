//! Measures what the backlog of one tenant costs: the wait of other tenants' jobs, memory, and checkpoints. The worker is always busy.

use std::{
    future::pending,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, bail, ensure};
use raftlog_client::{
    Append, Client, NewOperation,
    consumer::{Delivery, Start, Worker},
};
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

use super::{ConsumerBenchArgs, NAME};
use crate::{
    cluster::{BenchCluster, NODE, REPLICATOR},
    files::wait_until_quiet,
    flags::operation,
    results::BenchSample,
    server::{BenchServers, PortPurpose, TIMEOUT},
    statistics::to_f64,
};

/// The tenant with the backlog. New tenants have the numbers after it.
const LARGE_TENANT: u64 = 0;
const LARGE_GROUP: &str = "orders/0/";
/// Each tenant is a group.
pub(super) const GROUP_DEPTH: u32 = 2;

/// When the large tenant appends its jobs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BacklogArrival {
    /// The first new tenant then waits until the consumer has passed the whole backlog.
    BeforeConsumer,
    WhileWorking,
}

/// The jobs that the worker has begun.
#[derive(Debug, Default)]
struct BegunJobs {
    of_large_tenant: AtomicU64,
    /// For the latest job of a new tenant: its index, and the number of the large tenant's jobs before it.
    of_new_tenant: watch::Sender<(u64, u64)>,
}

/// The wait of a new tenant's job.
#[derive(Clone, Copy, Debug, Default)]
struct NewTenantWait {
    /// From the call of the append.
    time: Duration,
    /// The jobs of the large tenant that have begun after the response to the append.
    leases: u64,
}

/// The subject of a job.
pub(super) fn job(tenant: u64, number: u64) -> String {
    format!("orders/{tenant}/{number}")
}

pub(super) async fn measure(
    flags: &ConsumerBenchArgs,
    mut cluster: BenchCluster,
    backlog: u64,
    arrival: BacklogArrival,
) -> Result<BenchSample> {
    let subject = |number| Some(job(LARGE_TENANT, number));
    if arrival == BacklogArrival::BeforeConsumer {
        cluster.fill(backlog, flags.sizes.payload, subject).await?;
        cluster.wait_until_executed(backlog).await?;
        wait_until_quiet(&mut cluster.servers).await?;
        cluster.restart_members().await?;
        cluster.servers.reset_peaks();
    }
    let client = cluster.client()?;
    let begun = Arc::new(BegunJobs::default());
    let observe = async {
        if arrival == BacklogArrival::WhileWorking {
            cluster.fill(backlog, flags.sizes.payload, subject).await?;
        }
        let mut sample = time_new_tenants(flags, &mut cluster, &begun).await?;
        ensure!(
            begun.of_large_tenant.load(Relaxed) < backlog,
            "the new tenants' jobs have outlasted the backlog: raise --backlog"
        );
        if arrival == BacklogArrival::BeforeConsumer {
            sample.extend(footprint(&cluster, &begun).await?);
        }
        Ok(sample)
    };
    tokio::select! {
        sample = Box::pin(observe) => sample,
        ended = Box::pin(work(flags, &client, Arc::clone(&begun))) => bail!("the worker has ended: {ended:?}"),
    }
}

async fn work(flags: &ConsumerBenchArgs, client: &Client, begun: Arc<BegunJobs>) -> Result<()> {
    let job_time = flags.job_time;
    let handler = move |Delivery { operation, .. }| {
        if operation.subject.starts_with(LARGE_GROUP) {
            begun.of_large_tenant.fetch_add(1, Relaxed);
        } else {
            let before = begun.of_large_tenant.load(Relaxed);
            begun.of_new_tenant.send_replace((operation.index, before));
        }
        async move {
            sleep(job_time).await;
            Ok(())
        }
    };
    let worker = Worker::new(NAME, Start::First)
        .group_depth(GROUP_DEPTH)
        .concurrency(usize::from(flags.concurrency));
    Ok(client.consume(worker, pending::<()>(), handler).await?)
}

/// Once all handlers run, appends the job of one new tenant after the other.
async fn time_new_tenants(
    flags: &ConsumerBenchArgs,
    cluster: &mut BenchCluster,
    begun: &BegunJobs,
) -> Result<BenchSample> {
    let is_busy = async |_: &BenchServers| {
        let count = begun.of_large_tenant.load(Relaxed);
        ensure!(count >= flags.concurrency.into(), "it has begun {count} jobs");
        Ok(())
    };
    cluster.servers.wait_for("the worker to be busy", is_busy).await?;
    let client = cluster.client()?;
    let first = time_new_tenant(flags, &client, begun, LARGE_TENANT + 1).await?;
    let end = Instant::now() + flags.times.duration;
    let mut most = NewTenantWait::default();
    for tenant in (LARGE_TENANT + 2..).take_while(|_| Instant::now() < end) {
        // Otherwise each job would arrive just after a handler has become free.
        sleep(flags.job_time.mul_f64(rand::random())).await;
        let wait = time_new_tenant(flags, &client, begun, tenant).await?;
        most.time = most.time.max(wait.time);
        most.leases = most.leases.max(wait.leases);
    }
    let rounds = |wait: NewTenantWait| to_f64(wait.leases) / f64::from(flags.concurrency);
    Ok(vec![
        (
            "ms until the first new tenant's job begins",
            first.time.as_secs_f64() * 1e3,
        ),
        ("leases before the first", to_f64(first.leases)),
        ("rounds of leases before the first", rounds(first)),
        (
            "ms until a later new tenant's job begins, most",
            most.time.as_secs_f64() * 1e3,
        ),
        ("leases before a later one, most", to_f64(most.leases)),
        ("rounds of leases before a later one, most", rounds(most)),
    ])
}

async fn time_new_tenant(
    flags: &ConsumerBenchArgs,
    client: &Client,
    begun: &BegunJobs,
    tenant: u64,
) -> Result<NewTenantWait> {
    let began = Instant::now();
    let new = NewOperation::new(operation(flags.sizes.payload)).subject(job(tenant, 0));
    let appended = client.append(Append::new([new])).await?.first_index;
    let at_append = begun.of_large_tenant.load(Relaxed);
    let mut latest = begun.of_new_tenant.subscribe();
    let (_, at_beginning) = *timeout(TIMEOUT, latest.wait_for(|(index, _)| *index == appended))
        .await
        .context("the job of a new tenant does not begin")??;
    Ok(NewTenantWait {
        time: began.elapsed(),
        leases: at_beginning.saturating_sub(at_append),
    })
}

/// The resources that the leader has needed since the consumer exists.
async fn footprint(cluster: &BenchCluster, begun: &BegunJobs) -> Result<BenchSample> {
    let leader = cluster.leader().await?;
    let peak = |role| {
        anyhow::Ok(
            cluster
                .servers
                .usage(&format!("{role}{leader}"))?
                .peak_mebibytes(),
        )
    };
    let counter = |name| cluster.leader_metric(PortPurpose::NodeHttp, name);
    let bytes = counter("raftlog_node_consumer_checkpoint_bytes_total").await?;
    let checkpoints = counter("raftlog_node_consumer_checkpoints_total").await?;
    Ok(vec![
        ("peak MiB of the leader's replicator", peak(REPLICATOR)?),
        ("peak MiB of the leader's node", peak(NODE)?),
        (
            "bytes of checkpoints per job",
            bytes / to_f64(begun.of_large_tenant.load(Relaxed)),
        ),
        ("bytes per checkpoint", bytes / checkpoints),
    ])
}
