//! Compares the throughput of clusters without TLS, with TLS between members, and with TLS for clients as well. All clusters run at the
//! same time and are measured by turns, so that noise on the machine affects them alike.

use std::fmt::Write as _;

use processes::certificates::Certificates;
use raftlog_client::Credentials;
use serde::Serialize;

use super::{Resources, publish};
use crate::{
    arguments::Arguments,
    failure::Failure,
    measure::{Sample, measure},
    plan::{Load, Point},
    run::data_folder,
    statistics::{Spread, ratio},
    system::{
        Kind,
        raftlog::{Raftlog, Running},
    },
};

/// Number of clients, unless another is given.
const CLIENTS: u16 = 64;
/// Number of members, unless another is given.
const MEMBERS: u16 = 5;
/// Size of an operation in bytes, unless another is given.
const PAYLOAD: usize = 256;

/// The connections that use TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
enum Use {
    None,
    Members,
    MembersAndClients,
}

impl Use {
    const ALL: [Self; 3] = [Self::None, Self::Members, Self::MembersAndClients];

    fn name(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Members => "between members",
            Self::MembersAndClients => "between members, and for clients",
        }
    }

    /// The flags of nodes.
    fn flags(self, certificates: &Certificates) -> Vec<String> {
        if self == Self::None {
            return Vec::new();
        }
        // Measurements ask for the status without TLS.
        let modes = ["--tls-peers=require", "--tls-clients=allow"];
        let mut flags = certificates.flags();
        flags.extend(modes.map(str::to_owned));
        flags
    }

    /// The credentials of clients.
    fn credentials(self, certificates: &Certificates) -> Credentials {
        if self == Self::MembersAndClients {
            Credentials::default().with_authorities(certificates.path("peer-ca.crt"))
        } else {
            Credentials::default()
        }
    }
}

/// The results for a use of TLS.
#[derive(Debug, Serialize)]
struct Row {
    tls: Use,
    operations_per_second: Spread,
    p50_microseconds: Spread,
    server_cpu_microseconds: Spread,
    /// The throughput divided by that of the previous row in the same round.
    of_previous: Option<Spread>,
}

#[derive(Debug, Serialize)]
struct Found {
    members: u16,
    clients: u16,
    payload: usize,
    rows: Vec<Row>,
}

/// Measures all clusters in each round.
pub(crate) async fn run(arguments: &Arguments) -> Result<(), Failure> {
    let (selection, settings) = (&arguments.selection, &arguments.settings);
    let folders = &settings.folders;
    let members = selection.members.first().copied().unwrap_or(MEMBERS);
    let clients = selection.clients.first().copied().unwrap_or(CLIENTS);
    let payload = selection.payload.first().copied().unwrap_or(PAYLOAD);
    let folder = data_folder(folders)?;
    let certificates = Certificates::create(&folder.path().join("certificates"));
    let mut clusters: Vec<(Use, Running, Resources)> = Vec::new();
    for tls in Use::ALL {
        let programs = arguments.programs.own.programs.as_deref();
        let raftlog = Raftlog::find(Kind::Raftlog, programs, settings.executor_output);
        let raftlog = raftlog.map_err(Failure::new)?;
        let flags = tls.flags(&certificates).into_iter().map(Into::into);
        let raftlog = raftlog
            .with_node_flags(flags)
            .with_credentials(tls.credentials(&certificates));
        let resources = Resources::new(folders, members)?;
        clusters.push((tls, raftlog.run(&resources.place()).await?, resources));
    }
    let point = Point {
        load: Load::Clients(clients),
        payload,
        ..Point::default()
    };
    let mut samples: Vec<(Use, Sample)> = Vec::new();
    for round in 1..=selection.rounds {
        for (tls, cluster, _) in &mut clusters {
            let sample = measure(cluster, point, settings).await?;
            let (rate, name) = (sample.operations_per_second, tls.name());
            eprintln!("round {round} of {}: TLS {name}: {rate:.0}/s", selection.rounds);
            samples.push((*tls, sample));
        }
        // No cluster always comes after the same cluster.
        clusters.rotate_left(1);
    }
    for (_, cluster, resources) in clusters {
        drop(cluster);
        resources.release(folders);
    }
    let found = Found {
        members,
        clients,
        payload,
        rows: rows(&samples),
    };
    publish("tls", folders, &table(&found), &found, &[])
}

fn rows(samples: &[(Use, Sample)]) -> Vec<Row> {
    let of = |tls: Use, value: fn(&Sample) -> f64| -> Vec<f64> {
        let all = samples.iter().filter(|(other, _)| *other == tls);
        all.map(|(_, sample)| value(sample)).collect()
    };
    let rate: fn(&Sample) -> f64 = |sample| sample.operations_per_second;
    let previous = [None].into_iter().chain(Use::ALL.map(Some));
    let rows = Use::ALL.into_iter().zip(previous).filter_map(|(tls, previous)| {
        let spread = |value| Spread::of(of(tls, value));
        let of_previous = previous.and_then(|previous| {
            let pairs = of(tls, rate).into_iter().zip(of(previous, rate));
            Spread::of(pairs.filter_map(|(with, without)| ratio(with, without)))
        });
        Some(Row {
            tls,
            operations_per_second: spread(rate)?,
            p50_microseconds: spread(|sample| sample.latency_microseconds.p50)?,
            server_cpu_microseconds: spread(|sample| sample.server_cpu_microseconds)?,
            of_previous,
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
         | TLS | operations/s | p50 ms | server CPU us/op | throughput / row above | min..max |\n\
         | --- | --- | --- | --- | --- | --- |\n"
    );
    for row in rows {
        let (ratio, range) = row.of_previous.map_or_else(
            || ("-".to_owned(), "-".to_owned()),
            |Spread { median, min, max }| (format!("{median:.3}"), format!("{min:.3}..{max:.3}")),
        );
        // Writing to a String cannot fail.
        let _ = writeln!(
            text,
            "| {} | {:.0} | {:.2} | {:.0} | {ratio} | {range} |",
            row.tls.name(),
            row.operations_per_second.median,
            row.p50_microseconds.median / 1e3,
            row.server_cpu_microseconds.median,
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
        // The machine is half as fast in the second round.
        let rates = [
            (Use::None, 1_000.0),
            (Use::Members, 900.0),
            (Use::MembersAndClients, 450.0),
            (Use::Members, 450.0),
            (Use::MembersAndClients, 225.0),
            (Use::None, 500.0),
        ];
        let samples = rates.map(|(tls, rate)| (tls, sample(rate, 1_000.0)));
        let rows = rows(&samples);
        let ratios: Vec<Option<f64>> = rows
            .iter()
            .map(|row| row.of_previous.map(|ratio| ratio.median))
            .collect();
        assert_eq!(ratios, [None, Some(0.9), Some(0.5)]);
        let text = table(&Found {
            members: MEMBERS,
            clients: CLIENTS,
            payload: PAYLOAD,
            rows,
        });
        assert!(
            text.contains("| between members | 675 | 1.00 | 100 | 0.900 | 0.900..0.900 |"),
            "{text}"
        );
    }
}
