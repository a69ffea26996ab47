//! The time from a submission to its delivery on a watch, against the time to its acknowledgement, at a low rate.

use std::time::{Duration, Instant};

use bytes::Bytes;
use raftlog_client::{Endpoint, OperationLog, Options, Submission};

use super::SpeedArgs;
use crate::{
    arguments::Watched,
    failure::Failure,
    generator::Threads,
    statistics::Quantiles,
    system::{Kind, raftlog::Running},
    trial::figures::{Figures, Limit, P99},
    trial::watch::watched_member,
    wait,
};

/// The pause between a delivery and the next submission. It is shorter than the delays under load, which a watch would notice.
const PAUSE: Duration = Duration::from_millis(3);
const MEMBERS: [(Watched, &str); 2] = [(Watched::Leader, "the leader"), (Watched::Follower, "a follower")];
const P50: &str = "p50 in ms";

pub(super) async fn measure(arguments: &SpeedArgs, figures: &mut Figures) -> Result<(), Failure> {
    for (of, name) in MEMBERS {
        let measuring = async |running: &mut Running| {
            let times = Threads::One.run(Box::pin(times(arguments, running, of))).await?;
            for (what, times) in rows(name).iter().zip(times) {
                let quantiles = Quantiles::of(&times);
                figures.add(what, P50, quantiles.p50);
                figures.add(what, P99, quantiles.p99);
            }
            Ok(())
        };
        arguments.with_cluster((Kind::Raftlog, None), measuring).await?;
    }
    Ok(())
}

pub(super) fn set_targets(figures: &mut Figures) {
    for (_, name) in MEMBERS {
        let [committed, delivered] = rows(name);
        figures.compare((&delivered, &committed), P50, Limit::AtMost(2.0));
    }
}

fn rows(member: &str) -> [String; 2] {
    [
        format!("commit with a watch at {member}"),
        format!("delivery at {member}"),
    ]
}

/// The milliseconds until each operation is acknowledged, and until it is delivered.
async fn times(arguments: &SpeedArgs, running: &Running, of: Watched) -> Result<[Vec<f64>; 2], Failure> {
    let (settings, client) = (&arguments.load.settings, running.client(0)?);
    let port = running
        .node_port(watched_member(running, of).await?)
        .expect("it is a member");
    let endpoint = Endpoint::parse(&format!("127.0.0.1:{port}")).map_err(Failure::new)?;
    let log = OperationLog::new(vec![endpoint], Options::default()).map_err(Failure::new)?;
    let mut watch = log.watch(running.committed().await? + 1, false, true);
    let operation = Bytes::from(vec![b'x'; arguments.load.payload]);
    let (mut times, from) = ([Vec::new(), Vec::new()], Instant::now() + settings.warm_up);
    while times[0].is_empty() || from.elapsed() < settings.duration {
        let sent = Instant::now();
        let committed = async {
            Box::pin(client.submit(Submission::new(operation.clone()))).await?;
            Ok(sent.elapsed())
        };
        let delivered = async {
            while Box::pin(watch.next())
                .await?
                .is_some_and(|batch| batch.operations.is_empty())
            {}
            Ok::<_, raftlog_client::Error>(sent.elapsed())
        };
        let both = tokio::time::timeout(wait::TIMEOUT, async { tokio::try_join!(committed, delivered) });
        let both = both
            .await
            .map_err(|_| Failure::new("an operation was not delivered: run with --keep and see the logs"))?;
        let both: [Duration; 2] = both.map_err(Failure::new)?.into();
        for (times, time) in times.iter_mut().zip(both).filter(|_| sent >= from) {
            times.push(time.as_secs_f64() * 1e3);
        }
        tokio::time::sleep(PAUSE).await;
    }
    Ok(times)
}
