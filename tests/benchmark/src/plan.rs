//! The measurements and their order. Pure.

use std::fmt;

use clap::ValueEnum;
use serde::Serialize;

use crate::{arguments::Selection, system::Kind};

pub(crate) const LOG_LENGTH_MAX: u64 = 100_000_000;

/// The parameter that a sweep varies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Axis {
    /// 1 to 1024 clients
    Clients,
    /// Operations of 16 B to 1 MiB
    Payload,
    /// 1 to 7 members
    Members,
    /// 10^3 to 10^7 operations in the log
    LogLength,
    /// A follower that runs 100% to 1% of the time
    SlowFollower,
    /// A snapshot every 10^3 to 10^6 operations, with a follower that lags
    Snapshots,
}

impl Axis {
    /// The label in plots.
    pub(crate) fn label(self) -> &'static str {
        match self {
            Self::Clients => "clients",
            Self::Payload => "bytes of an operation",
            Self::Members => "members",
            Self::LogLength => "operations in the log",
            Self::SlowFollower => "% of the time that one follower runs",
            Self::Snapshots => "operations between snapshots",
        }
    }

    /// The name of files.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Clients => "clients",
            Self::Payload => "payload",
            Self::Members => "members",
            Self::LogLength => "log-length",
            Self::SlowFollower => "slow-follower",
            Self::Snapshots => "snapshots",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Load {
    /// This many clients, each with one operation at a time.
    Clients(u16),
    /// This many operations per second, without waiting for answers.
    Rate(u32),
}

impl fmt::Display for Load {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Clients(1) => write!(f, "1 client"),
            Self::Clients(clients) => write!(f, "{clients} clients"),
            Self::Rate(rate) => write!(f, "{rate}/s open"),
        }
    }
}

/// Formats the number of members, such as `1 member` or `5 members`.
pub(crate) fn counted(members: u16) -> String {
    format!("{members} member{}", if members == 1 { "" } else { "s" })
}

impl Default for Load {
    fn default() -> Self {
        Self::Clients(1)
    }
}

/// The parameters of a measurement.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub(crate) struct Point {
    #[serde(flatten)]
    pub(crate) load: Load,
    /// Bytes of an operation.
    pub(crate) payload: usize,
    /// Minimum number of operations in the log before the measurement.
    pub(crate) log_length: Option<u64>,
    pub(crate) follower: Follower,
}

impl Point {
    /// Whether only this system supports the parameters.
    fn is_of_own_system(&self) -> bool {
        self.log_length.is_some() || self.follower != Follower::Well
    }
}

/// The disturbance of a follower during a measurement.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Follower {
    /// No disturbance.
    #[default]
    Well,
    /// It runs this percentage of the time and is suspended for the rest.
    Runs(u8),
    /// It is repeatedly suspended for so long that it needs a snapshot, if snapshots are frequent.
    Lags,
}

impl fmt::Display for Follower {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Well => f.write_str("-"),
            Self::Runs(percent) => write!(f, "runs {percent}%"),
            Self::Lags => f.write_str("lags"),
        }
    }
}

/// The measurements of a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Setup {
    pub(crate) system: Kind,
    pub(crate) members: u16,
    /// Number of operations between snapshots; `None` for the default.
    pub(crate) snapshot_every: Option<u64>,
    pub(crate) points: Vec<Point>,
}

/// The measurements of a round.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Plan {
    /// The name of the result files.
    pub(crate) name: &'static str,
    /// The horizontal axis of the plots.
    pub(crate) axis: Axis,
    pub(crate) setups: Vec<Setup>,
}

impl Plan {
    /// Creates the plan for a selection. The defaults depend on whether it is a sweep.
    pub(crate) fn new(selection: &Selection) -> Result<Self, String> {
        let axis = selection.sweep;
        let systems = or(
            &selection.systems,
            match axis {
                None => &[
                    Kind::Raftlog,
                    Kind::RaftlogUnary,
                    Kind::Etcd,
                    Kind::Nats,
                    Kind::NatsDefaultSync,
                    Kind::Zookeeper,
                ],
                Some(_) => &[Kind::Raftlog],
            },
        );
        let members = or(
            &selection.members,
            match axis {
                Some(Axis::Members) => &[1, 3, 5, 7],
                _ => &[5],
            },
        );
        let points = points(selection);
        let snapshots = or(
            &selection.snapshot_every,
            match axis {
                Some(Axis::Snapshots) => &[1_000, 10_000, 100_000, 1_000_000],
                _ => &[],
            },
        );
        let only_own_system = !snapshots.is_empty() || points.iter().any(Point::is_of_own_system);
        if let Some(system) = systems.iter().find(|system| only_own_system && !system.is_own()) {
            return Err(format!(
                "{} does not support --log-length, --follower-runs and --snapshot-every: omit them, or measure only --systems raftlog",
                system.name()
            ));
        }
        let mut setups = vec![ceiling(&points)];
        let clusters = systems.iter().filter(|&&system| system != Kind::Echo);
        for &members in &members {
            for snapshot_every in optional(&snapshots) {
                setups.extend(clusters.clone().map(|&system| {
                    Setup {
                        system,
                        members,
                        snapshot_every,
                        points: points
                            .iter()
                            .copied()
                            .filter(|point| system.supports(point.load))
                            .collect(),
                    }
                }));
            }
        }
        setups.retain(|setup| !setup.points.is_empty());
        Ok(Self {
            name: axis.map_or("results", Axis::name),
            axis: axis.unwrap_or(Axis::Clients),
            setups,
        })
    }

    /// All pairs of members and payload, each of which has a separate floor.
    pub(crate) fn floors(&self) -> Vec<(u16, usize)> {
        let clusters = self.setups.iter().filter(|setup| setup.system != Kind::Echo);
        let mut floors: Vec<(u16, usize)> = clusters
            .flat_map(|setup| setup.points.iter().map(|point| (setup.members, point.payload)))
            .collect();
        floors.sort_unstable();
        floors.dedup();
        floors
    }
}

/// All combinations of the parameters. Short logs come first, as logs only grow.
fn points(selection: &Selection) -> Vec<Point> {
    let sweep = selection.sweep;
    let clients = or(
        &selection.clients,
        match sweep {
            None => &[1, 64, 256],
            Some(Axis::Clients) => &[1, 4, 16, 64, 256, 1024],
            Some(_) => &[64],
        },
    );
    let rates = or(
        &selection.rates,
        if sweep.is_none() && !selection.no_rates {
            &[1000]
        } else {
            &[]
        },
    );
    let payloads = or(
        &selection.payload,
        match sweep {
            Some(Axis::Payload) => &[16, 256, 4 << 10, 64 << 10, 1 << 20],
            // Large enough to exceed the buffers of a connection while the follower is suspended, so that it needs a snapshot.
            Some(Axis::Snapshots) => &[4 << 10],
            _ => &[256],
        },
    );
    let lengths = or(
        &selection.log_length,
        match sweep {
            Some(Axis::LogLength) => &[1_000, 10_000, 100_000, 1_000_000, 10_000_000],
            _ => &[],
        },
    );
    let mut lengths = optional(&lengths);
    lengths.sort_unstable();
    let followers = or(
        &selection.follower_runs,
        match sweep {
            Some(Axis::SlowFollower) => &[100, 50, 20, 5, 1],
            _ => &[],
        },
    );
    let followers = match sweep {
        Some(Axis::Snapshots) if followers.is_empty() => vec![Follower::Lags],
        _ if followers.is_empty() => vec![Follower::Well],
        _ => followers.into_iter().map(Follower::Runs).collect(),
    };
    let loads = || {
        let clients = clients.iter().map(|&clients| Load::Clients(clients));
        clients.chain(rates.iter().map(|&rate| Load::Rate(rate)))
    };
    let mut points = Vec::new();
    for log_length in lengths {
        for &payload in &payloads {
            for &follower in &followers {
                points.extend(loads().map(|load| Point {
                    load,
                    payload,
                    log_length,
                    follower,
                }));
            }
        }
    }
    points
}

/// The measurements of the echo, which has neither a log nor followers.
fn ceiling(points: &[Point]) -> Setup {
    let mut echo_points: Vec<Point> = Vec::new();
    for point in points {
        let point = Point {
            log_length: None,
            follower: Follower::Well,
            ..*point
        };
        if !echo_points.contains(&point) {
            echo_points.push(point);
        }
    }
    Setup {
        system: Kind::Echo,
        members: 1,
        snapshot_every: None,
        points: echo_points,
    }
}

/// Converts each value to `Some`, and an empty list to a single `None`.
fn optional<T: Clone>(given: &[T]) -> Vec<Option<T>> {
    if given.is_empty() {
        vec![None]
    } else {
        given.iter().cloned().map(Some).collect()
    }
}

fn or<T: Clone>(given: &[T], default: &[T]) -> Vec<T> {
    if given.is_empty() { default } else { given }.to_vec()
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;
    use crate::arguments::Arguments;

    fn plan(arguments: &[&str]) -> Result<Plan, String> {
        let all = std::iter::once(&"benchmark").chain(arguments);
        Plan::new(&Arguments::try_parse_from(all).unwrap().selection)
    }

    fn loads(setup: &Setup) -> Vec<String> {
        setup.points.iter().map(|point| point.load.to_string()).collect()
    }

    #[test]
    fn all_systems_are_compared_by_default() {
        let plan = plan(&[]).unwrap();
        let systems: Vec<&str> = plan.setups.iter().map(|setup| setup.system.name()).collect();
        assert_eq!(
            systems,
            [
                "echo",
                "raftlog",
                "raftlog-unary",
                "etcd",
                "nats",
                "nats-default-sync",
                "zookeeper"
            ]
        );
        for setup in &plan.setups {
            assert_eq!(
                loads(setup),
                ["1 client", "64 clients", "256 clients", "1000/s open"]
            );
        }
        assert_eq!((plan.name, plan.axis), ("results", Axis::Clients));
        assert_eq!(plan.floors(), [(5, 256)]);
    }

    #[test]
    fn sweep_varies_a_single_parameter() {
        for (sweep, setups, points) in [
            ("clients", 2, 6),
            ("payload", 2, 5),
            ("members", 5, 1),
            ("log-length", 2, 5),
            ("slow-follower", 2, 5),
            ("snapshots", 5, 1),
        ] {
            let plan = plan(&["--sweep", sweep]).unwrap();
            assert_eq!((plan.name, plan.axis.name()), (sweep, sweep));
            assert_eq!(plan.setups.len(), setups, "{sweep}");
            assert_eq!(plan.setups.last().unwrap().points.len(), points, "{sweep}");
        }
        let members = plan(&["--sweep", "members", "--clients", "1,2", "--members", "3"]).unwrap();
        assert_eq!(members.floors(), [(3, 256)]);
        assert_eq!(loads(members.setups.last().unwrap()), ["1 client", "2 clients"]);
    }

    #[test]
    fn log_length_is_sorted_and_only_for_raftlog() {
        let plan_of_lengths = plan(&["--systems", "raftlog", "--log-length", "300,20"]).unwrap();
        let raftlog = plan_of_lengths.setups.last().unwrap();
        let lengths: Vec<Option<u64>> = raftlog.points.iter().map(|point| point.log_length).collect();
        assert_eq!(lengths.first(), Some(&Some(20)));
        assert_eq!(lengths.last(), Some(&Some(300)));
        let echo = plan_of_lengths.setups.first().unwrap();
        assert_eq!((echo.system, echo.points.len()), (Kind::Echo, 4));
        let error = plan(&["--log-length", "20"]).unwrap_err();
        assert!(error.contains("etcd"), "{error}");
        for own in [["--follower-runs", "5"], ["--snapshot-every", "1000"]] {
            assert!(plan(&own).is_err(), "{own:?}");
        }
    }

    #[test]
    fn follower_lags_in_a_sweep_of_snapshots() {
        let snapshots = plan(&["--sweep", "snapshots", "--snapshot-every", "50,500"]).unwrap();
        let actual: Vec<(Option<u64>, String)> = snapshots
            .setups
            .iter()
            .flat_map(|setup| {
                setup
                    .points
                    .iter()
                    .map(|point| (setup.snapshot_every, point.follower.to_string()))
            })
            .collect();
        let lags = "lags".to_owned();
        assert_eq!(
            actual,
            [
                (None, "-".to_owned()),
                (Some(50), lags.clone()),
                (Some(500), lags)
            ]
        );
    }

    #[test]
    fn streams_do_not_support_open_loops() {
        let streams = plan(&["--systems", "raftlog-stream"]).unwrap();
        assert_eq!(
            loads(streams.setups.last().unwrap()),
            ["1 client", "64 clients", "256 clients"]
        );
        assert_eq!(
            plan(&["--systems", "raftlog-stream", "--rates", "5"])
                .unwrap()
                .setups
                .len(),
            2
        );
        let closed = plan(&["--no-rates"]).unwrap();
        assert_eq!(loads(closed.setups.last().unwrap()).len(), 3);
    }
}
