//! Other systems, each with its own Go client, and the rate of executed operations.

use std::time::Duration;

use raftlog_client::WaitFor;
use tempfile::TempDir;

use super::{
    RATE, SpeedArgs,
    loads::{SDK, UNARY},
};
use crate::{
    arguments::{FullLoad, ResultsArgs},
    failure::Failure,
    run::sync_disks,
    server::{Program, Servers, Stdout},
    system::{self, System, flag},
    trial::figures::{Figures, Limit, P99},
    trial::{Resources, go, results},
    wait,
};

const ETCD: &str = "etcd";
const JETSTREAM: &str = "JetStream";
const DRAGONBOAT: &str = "Dragonboat";
const EXECUTED: &str = "Rust SDK, waiting for a state machine";

pub(super) struct Peers {
    systems: [Box<dyn System>; 2],
    load: TempDir,
    dragonboat: TempDir,
}

impl Peers {
    pub(super) fn find(arguments: &SpeedArgs) -> Result<Self, Failure> {
        let systems = system::peers(&arguments.etcd, &arguments.nats_server).map_err(Failure::new)?;
        for system in &systems {
            eprintln!(
                "{} {}",
                system.describe().system.name(),
                system.describe().version
            );
        }
        Ok(Self {
            systems,
            load: go::build(go::MODULE)?,
            dragonboat: go::build("tests/benchmark/dragonboat")?,
        })
    }

    pub(super) async fn measure(&self, arguments: &SpeedArgs, figures: &mut Figures) -> Result<(), Failure> {
        let (load, generator) = (&arguments.load, self.load.path().join("load"));
        let directories = &load.settings.directories;
        for (system, what) in self.systems.iter().zip([ETCD, JETSTREAM]) {
            let resources = Resources::new(directories, load.members)?;
            let mut cluster = system.start(resources.place()).await?;
            let sample =
                go::measure(&generator, system.describe().system.name(), &mut *cluster, load).await?;
            sample.add_to(figures, what);
            drop(cluster);
            resources.release(directories);
        }
        self.dragonboat(load).await?.add_to(figures, DRAGONBOAT);
        let with_machine = ResultsArgs {
            rounds: 1,
            load: load.clone(),
            command: Vec::new(),
        };
        let resources = Resources::new(directories, load.members)?;
        sync_disks().await;
        let mut running = results::start(&with_machine, &resources).await?;
        figures.add(
            EXECUTED,
            RATE,
            results::rate(&mut running, load, WaitFor::Executed).await?,
        );
        drop(running);
        resources.release(directories);
        Ok(())
    }

    /// Dragonboat is a library. So each member is a load generator, and that of the leader prints the result.
    async fn dragonboat(&self, load: &FullLoad) -> Result<go::Sample, Failure> {
        let settings = &load.settings;
        let resources = Resources::new(&settings.directories, load.members)?;
        let (place, binary) = (resources.place(), self.dragonboat.path().join("dragonboat"));
        let addresses: Vec<String> = place.numbers().map(|member| place.address(0, member)).collect();
        let result = |member| place.directory.join(format!("{member}.json"));
        let program = |member| {
            let name = format!("dragonboat{member}");
            let own = [
                flag("member", member),
                flag("directory", place.directory.join(&name).display()),
            ];
            let flags = go::flags("dragonboat", &addresses.join(","), load)
                .into_iter()
                .chain(own);
            Program::new(name, &binary, flags, Stdout::File(result(member)))
        };
        sync_disks().await;
        let servers = Servers::start(&place.numbers().map(program).collect::<Vec<_>>(), place.directory)?;
        let timeout = settings.warm_up + settings.duration + wait::TIMEOUT;
        let sample = processes::wait::poll(timeout, Duration::from_millis(200), async || {
            let read = |member| serde_json::from_slice(&std::fs::read(result(member)).ok()?).ok();
            place
                .numbers()
                .find_map(read)
                .ok_or_else(|| servers.last_log_lines())
        });
        let sample = sample
            .await
            .map_err(|why| Failure::new(format!("Dragonboat gave no result: {why}")))?;
        drop(servers);
        resources.release(&settings.directories);
        Ok(sample)
    }
}

pub(super) fn set_targets(figures: &mut Figures) {
    for (peer, least) in [(ETCD, 15.0), (JETSTREAM, 6.0)] {
        figures.compare((SDK, peer), RATE, Limit::AtLeast(least));
        figures.compare((SDK, peer), P99, Limit::AtMost(1.0));
    }
    figures.compare((UNARY, JETSTREAM), RATE, Limit::AtLeast(1.0));
    figures.compare((UNARY, ETCD), RATE, Limit::None);
    figures.compare((SDK, DRAGONBOAT), RATE, Limit::None);
}
