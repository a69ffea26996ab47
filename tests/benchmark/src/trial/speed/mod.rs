//! The targets for speed. Each measurement gets a new cluster, and each round measures everything once.

mod freshness;
mod loads;
mod peers;

use std::path::{Path, PathBuf};

use clap::{Args, ValueEnum};

use super::{
    Resources,
    figures::{Figures, RATE},
};
use crate::{
    arguments::FullLoad,
    failure::Failure,
    system::{
        Kind,
        raftlog::{Raftlog, Running},
    },
};

/// Flags of `speed`.
#[derive(Clone, Debug, Args)]
pub(crate) struct SpeedArgs {
    /// What to measure [default: all]
    #[arg(long, value_name = "CASE,...", value_delimiter = ',', value_enum)]
    cases: Vec<Case>,
    /// Number of rounds
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=100))]
    rounds: u16,
    /// Directory with another raft-node and raft-replicator, to compare with in the cases own and large
    #[arg(long, value_name = "DIRECTORY")]
    baseline: Option<PathBuf>,
    /// Number of streams in the case overload
    #[arg(long, value_name = "N", default_value_t = 4096, value_parser = clap::value_parser!(u16).range(1..=4096))]
    streams: u16,
    /// Numbers of sessions in the case sessions
    #[arg(
        long,
        value_name = "N,...",
        value_delimiter = ',',
        default_value = "10000,100000"
    )]
    sessions: Vec<u32>,
    /// The etcd binary
    #[arg(long, value_name = "BINARY", default_value = "etcd")]
    etcd: PathBuf,
    /// The NATS binary, 2.12 or newer
    #[arg(long, value_name = "BINARY", default_value = "nats-server")]
    nats_server: PathBuf,
    #[command(flatten)]
    load: FullLoad,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Case {
    /// The Rust SDK and unary calls, with the CPU time of each role
    Own,
    /// Executed operations, and etcd, JetStream and Dragonboat with their own Go clients
    Peers,
    /// The time from submission to delivery on a watch, at a low rate
    Freshness,
    /// Many streams against a few
    Overload,
    /// Operations of 64 KiB
    Large,
    /// The CPU time of nodes with many idle sessions
    Sessions,
}

pub(crate) async fn run(arguments: &SpeedArgs) -> Result<(), Failure> {
    let cases = match &arguments.cases[..] {
        [] => Case::value_variants(),
        given => given,
    };
    let peers = cases
        .contains(&Case::Peers)
        .then(|| peers::Peers::find(arguments));
    let (peers, mut figures) = (peers.transpose()?, Figures::default());
    for round in 1..=arguments.rounds {
        eprintln!("round {round} of {}", arguments.rounds);
        for case in cases {
            let figures = &mut figures;
            match case {
                Case::Own => Box::pin(loads::own(arguments, figures)).await?,
                Case::Peers => {
                    let peers = peers.as_ref().expect("they were found");
                    Box::pin(peers.measure(arguments, figures)).await?;
                }
                Case::Freshness => Box::pin(freshness::measure(arguments, figures)).await?,
                Case::Overload => Box::pin(loads::overload(arguments, figures)).await?,
                Case::Large => Box::pin(loads::large(arguments, figures)).await?,
                Case::Sessions => Box::pin(loads::sessions(arguments, figures)).await?,
            }
        }
    }
    peers::set_targets(&mut figures);
    freshness::set_targets(&mut figures);
    loads::set_targets(arguments, &mut figures);
    figures.publish("speed", &arguments.load)
}

impl SpeedArgs {
    /// Runs `work` on a new cluster at its highest feature level. `programs` replaces `--programs`.
    async fn with_cluster(
        &self,
        (kind, programs): (Kind, Option<&Path>),
        work: impl AsyncFnOnce(&mut Running) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let settings = &self.load.settings;
        let resources = Resources::new(&settings.directories, self.load.members)?;
        let raftlog = Raftlog::find(
            kind,
            programs.or(self.load.own.programs.as_deref()),
            settings.executor_output,
        );
        crate::run::sync_disks().await;
        let mut running = raftlog.map_err(Failure::new)?.run(&resources.place()).await?;
        running.raise_feature_level().await?;
        work(&mut running).await?;
        drop(running);
        resources.release(&settings.directories);
        Ok(())
    }
}
