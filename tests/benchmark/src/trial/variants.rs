//! Compares the throughput of variants of this system: with TLS, with snapshots, with other executors. Each round measures a new cluster
//! of every variant, so that noise on the host affects them alike, and no backlog of an executor reaches the next measurement.

use std::fmt::Write as _;

use processes::certificates::Certificates;
use raftlog_client::Credentials;
use serde::Serialize;

use super::{Resources, publish, sinks::Sinks};
use crate::{
    arguments::Arguments,
    failure::Failure,
    measure::{Sample, measure},
    plan::{Load, Point},
    statistics::{Spread, ratio},
    system::{Kind, flag, raftlog::Raftlog},
};

/// Number of clients, unless another is given.
const CLIENTS: u16 = 64;
/// Number of members, unless another is given.
const MEMBERS: u16 = 5;
/// Size of an operation in bytes, unless another is given.
const PAYLOAD: usize = 256;

/// A configuration of a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
enum Variant {
    Defaults,
    TlsForMembers,
    TlsForMembersAndClients,
    NoSnapshots,
    StateMachine,
    Http,
}

impl Variant {
    const OF_TLS: &[Self] = &[Self::Defaults, Self::TlsForMembers, Self::TlsForMembersAndClients];
    const OF_EXECUTORS: &[Self] = &[Self::NoSnapshots, Self::Defaults, Self::StateMachine, Self::Http];

    fn name(self) -> &'static str {
        match self {
            Self::Defaults => "defaults",
            Self::TlsForMembers => "TLS between members",
            Self::TlsForMembersAndClients => "TLS for clients as well",
            Self::NoSnapshots => "no snapshots",
            Self::StateMachine => "executor state-machine",
            Self::Http => "executor http, on the leader",
        }
    }

    /// The variant that differs in a single setting.
    fn base(self) -> Option<Self> {
        match self {
            Self::NoSnapshots => None,
            Self::Defaults => Some(Self::NoSnapshots),
            Self::TlsForMembers | Self::StateMachine | Self::Http => Some(Self::Defaults),
            Self::TlsForMembersAndClients => Some(Self::TlsForMembers),
        }
    }

    async fn configure(
        self,
        raftlog: Raftlog,
        resources: &Resources,
        sinks: &mut Sinks,
    ) -> Result<Raftlog, Failure> {
        let place = resources.place();
        Ok(match self {
            Self::Defaults => raftlog,
            Self::NoSnapshots => raftlog.with_node_flags([flag("snapshot-every-operations", 0)]),
            Self::StateMachine => {
                let start = |member| sinks.state_machine(&place.directory.join(format!("{member}.sock")));
                raftlog.with_replicator_flags(place.numbers().map(start).collect())
            }
            Self::Http => raftlog.with_replicator_flags(vec![sinks.endpoint().await?; place.members.into()]),
            Self::TlsForMembers | Self::TlsForMembersAndClients => {
                let certificates = Certificates::create(&place.directory.join("certificates"));
                // Measurements ask for the status without TLS.
                let raftlog = raftlog
                    .with_node_flags(certificates.flags().into_iter().map(Into::into))
                    .with_node_flags([flag("tls-peers", "require"), flag("tls-clients", "allow")]);
                if self == Self::TlsForMembers {
                    return Ok(raftlog);
                }
                raftlog.with_credentials(
                    Credentials::default().with_authorities(certificates.path("peer-ca.crt")),
                )
            }
        })
    }
}

/// A measurement of a variant.
struct Measured {
    variant: Variant,
    sample: Sample,
    /// The share of the committed operations that were executed when the load ended.
    executed: f64,
}

/// The results for a variant.
#[derive(Debug, Serialize)]
struct Row {
    variant: Variant,
    operations_per_second: Spread,
    p50_microseconds: Spread,
    server_cpu_microseconds: Spread,
    executed_share: Spread,
    /// Another variant, and the throughput divided by that variant's in the same round.
    compared_with: Option<(Variant, Spread)>,
}

#[derive(Debug, Serialize)]
struct Found {
    members: u16,
    clients: u16,
    payload: usize,
    rows: Vec<Row>,
}

/// Measures all variants in each round.
pub(crate) async fn run(arguments: &Arguments) -> Result<(), Failure> {
    let (name, variants) = if arguments.tls {
        ("tls", Variant::OF_TLS)
    } else {
        ("executors", Variant::OF_EXECUTORS)
    };
    let selection = &arguments.selection;
    let members = selection.members.first().copied().unwrap_or(MEMBERS);
    let clients = selection.clients.first().copied().unwrap_or(CLIENTS);
    let payload = selection.payload.first().copied().unwrap_or(PAYLOAD);
    let point = Point {
        load: Load::Clients(clients),
        payload,
        ..Point::default()
    };
    let (mut all, mut order) = (Vec::new(), variants.to_vec());
    for round in 1..=selection.rounds {
        for &variant in &order {
            let measured = measure_variant(arguments, variant, members, point).await?;
            let rate = measured.sample.operations_per_second;
            eprintln!(
                "round {round} of {}: {}: {rate:.0}/s",
                selection.rounds,
                variant.name()
            );
            all.push(measured);
        }
        // No variant always comes first.
        order.rotate_left(1);
    }
    let found = Found {
        members,
        clients,
        payload,
        rows: rows(variants, &all),
    };
    publish(name, &arguments.settings.directories, &table(&found), &found, &[])
}

async fn measure_variant(
    arguments: &Arguments,
    variant: Variant,
    members: u16,
    point: Point,
) -> Result<Measured, Failure> {
    let settings = &arguments.settings;
    let programs = arguments.programs.own.programs.as_deref();
    let raftlog = Raftlog::find(Kind::Raftlog, programs, settings.executor_output).map_err(Failure::new)?;
    let (resources, mut sinks) = (Resources::new(&settings.directories, members)?, Sinks::default());
    let raftlog = variant.configure(raftlog, &resources, &mut sinks).await?;
    crate::run::sync_disks().await;
    let mut cluster = raftlog.run(&resources.place()).await?;
    let sample = measure(&mut cluster, point, settings).await?;
    #[expect(
        clippy::cast_precision_loss,
        reason = "53 bits are precise enough for a printed share"
    )]
    let executed = cluster.executed().await? as f64 / cluster.committed().await? as f64;
    drop(cluster);
    resources.release(&settings.directories);
    Ok(Measured {
        variant,
        sample,
        executed,
    })
}

fn rows(variants: &[Variant], all: &[Measured]) -> Vec<Row> {
    let of = |variant: Variant, value: fn(&Measured) -> f64| {
        all.iter()
            .filter(move |measured| measured.variant == variant)
            .map(value)
    };
    let rate: fn(&Measured) -> f64 = |measured| measured.sample.operations_per_second;
    let rows = variants.iter().filter_map(|&variant| {
        let spread = |value| Spread::of(of(variant, value));
        let compared_with = variant.base().and_then(|base| {
            let pairs = of(variant, rate).zip(of(base, rate));
            Some((
                base,
                Spread::of(pairs.filter_map(|(with, without)| ratio(with, without)))?,
            ))
        });
        Some(Row {
            variant,
            operations_per_second: spread(rate)?,
            p50_microseconds: spread(|measured| measured.sample.latency_microseconds.p50)?,
            server_cpu_microseconds: spread(|measured| measured.sample.server_cpu_microseconds)?,
            executed_share: spread(|measured| measured.executed)?,
            compared_with,
        })
    });
    rows.collect()
}

fn table(found: &Found) -> String {
    let Found {
        members,
        clients,
        payload,
        rows,
    } = found;
    let mut text = format!(
        "{clients} clients, {members} members, {payload} bytes; medians over the rounds\n\n\
         | variant | commits/s | p50 ms | server CPU us/op | executed at the end | throughput (min..max) |\n\
         | --- | --- | --- | --- | --- | --- |\n"
    );
    for row in rows {
        let compared = row.compared_with.map_or_else(
            || "-".to_owned(),
            |(base, Spread { median, min, max })| {
                format!("{median:.3} ({min:.3}..{max:.3}) of {}", base.name())
            },
        );
        // Writing to a String cannot fail.
        let _ = writeln!(
            text,
            "| {} | {:.0} | {:.2} | {:.1} | {:.0}% | {compared} |",
            row.variant.name(),
            row.operations_per_second.median,
            row.p50_microseconds.median / 1e3,
            row.server_cpu_microseconds.median,
            row.executed_share.median * 100.0,
        );
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::tests::sample;

    #[test]
    fn clusters_are_compared_within_a_round() {
        // The host is half as fast in the second round.
        let rates = [
            (Variant::Defaults, 1_000.0),
            (Variant::TlsForMembers, 900.0),
            (Variant::TlsForMembersAndClients, 450.0),
            (Variant::TlsForMembers, 450.0),
            (Variant::TlsForMembersAndClients, 225.0),
            (Variant::Defaults, 500.0),
        ];
        let all = rates.map(|(variant, rate)| Measured {
            variant,
            sample: sample(rate, 1_000.0),
            executed: 1.0,
        });
        let rows = rows(Variant::OF_TLS, &all);
        let ratios: Vec<Option<f64>> = rows
            .iter()
            .map(|row| row.compared_with.map(|(_, ratio)| ratio.median))
            .collect();
        assert_eq!(ratios, [None, Some(0.9), Some(0.5)]);
        let text = table(&Found {
            members: MEMBERS,
            clients: CLIENTS,
            payload: PAYLOAD,
            rows,
        });
        assert!(
            text.contains(
                "| TLS between members | 675 | 1.00 | 100.0 | 100% | 0.900 (0.900..0.900) of defaults |"
            ),
            "{text}"
        );
    }
}
