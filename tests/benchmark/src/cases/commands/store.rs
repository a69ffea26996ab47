//! Starts each of the compared systems, and runs load generators against it.

use std::{path::Path, process::Command};

use anyhow::Result;
use clap::ValueEnum;

use super::{clients::GeneratorClient, closed};
use crate::{
    cluster::{BenchCluster, ExtraServerFlags},
    files,
    flags::CommonBenchFlags,
    go::LoadGeneratorReport,
    peers::{self, JetStreamFsyncPolicy},
    postgres,
    server::{BenchServers, flag},
};

const MEMBERS: u16 = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum ComparedSystem {
    /// This build without flags, and the baseline with --retain-all and the executor none
    Raftlog,
    /// This build with TLS on every connection, and clients with the token of a ServiceAccount
    RaftlogClosed,
    /// PostgreSQL with two standbys; needs Debian's package postgresql
    Postgres,
    /// JetStream, with an fsync before each acknowledgement; needs nats-server 2.12 or newer on PATH
    Nats,
}

impl ComparedSystem {
    pub(super) fn client(self) -> GeneratorClient {
        GeneratorClient::Go(match self {
            Self::Raftlog | Self::RaftlogClosed => "raftlog",
            Self::Postgres => "postgres",
            Self::Nats => "nats",
        })
    }
}

pub(crate) enum RunningEventStore {
    Own(BenchCluster),
    Peer(BenchServers),
}

impl RunningEventStore {
    pub(super) async fn start(
        system: ComparedSystem,
        programs: &Path,
        flags: &CommonBenchFlags,
    ) -> Result<Self> {
        let mut servers = BenchServers::new(flags, MEMBERS).await?;
        match system {
            ComparedSystem::Raftlog => {
                let flags = ExtraServerFlags::keeping_history(flags, programs, MEMBERS);
                return BenchCluster::start(servers, programs, flags).await.map(Self::Own);
            }
            ComparedSystem::RaftlogClosed => {
                let flags = closed::prepare(&servers)?;
                return BenchCluster::start(servers, programs, flags).await.map(Self::Own);
            }
            ComparedSystem::Postgres => postgres::start(&mut servers).await?,
            ComparedSystem::Nats => peers::start_nats(&mut servers, JetStreamFsyncPolicy::Always)?,
        }
        Ok(Self::Peer(servers))
    }

    /// The generator gets the address of our leader, and finds that of a peer itself.
    pub(crate) async fn run(
        &mut self,
        mut generator: Command,
        workload: &str,
    ) -> Result<LoadGeneratorReport> {
        let members = match self {
            Self::Own(cluster) => vec![cluster.leader().await?],
            Self::Peer(servers) => servers.members().collect(),
        };
        generator.arg(flag("workload", workload));
        // Only a closed cluster has this directory.
        let volume = Some(closed::volume(self.servers())).filter(|volume| volume.is_dir());
        generator.env("RAFTLOG_SECRETS_DIR", volume.unwrap_or_default());
        LoadGeneratorReport::collect(generator, self.servers(), &members).await
    }

    /// Runs a workload, and waits until the work that it causes in the background has ended.
    pub(crate) async fn fill(&mut self, generator: Command, workload: &str) -> Result<()> {
        self.run(generator, workload).await?;
        self.settle().await
    }

    /// Waits until the work in the background has ended.
    pub(crate) async fn settle(&mut self) -> Result<()> {
        if let Self::Own(cluster) = self {
            let committed = cluster.committed().await?;
            cluster.wait_until_executed(committed).await?;
        }
        files::wait_until_quiet(self.servers()).await
    }

    /// Removes the files of all members from the page cache.
    pub(super) fn evict_files(&mut self) -> Result<()> {
        files::evict(self.servers().directory())
    }

    /// Brings the files into the page cache, and lets the generator fill the caches of the system itself.
    pub(super) async fn warm_up(&mut self, generator: Command) -> Result<()> {
        files::read_all(self.servers().directory());
        self.run(generator, "warm-caches").await.map(drop)
    }

    pub(crate) fn servers(&mut self) -> &mut BenchServers {
        match self {
            Self::Own(cluster) => &mut cluster.servers,
            Self::Peer(servers) => servers,
        }
    }
}
