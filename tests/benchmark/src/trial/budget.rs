//! Measures the latency of each stage of a single operation, as the difference between a setup with the stage and a setup without it.
//! The stages therefore add up to the total latency.

use std::fmt::Write as _;

use raftlog_load::floor;
use serde::Serialize;

use super::{Resources, publish};
use crate::{
    arguments::{BudgetArgs, Directories},
    failure::Failure,
    measure::measure,
    plan::{Load, Point},
    statistics::Spread,
    system::{Kind, System, echo::Echo, raftlog::Raftlog},
};

/// A setup to measure. Each setup has an additional stage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Setup {
    Echo,
    /// A cluster with this number of members and data in memory.
    InMemory(u16),
    /// A cluster with this number of members and data on disk.
    OnDisk(u16),
}

/// The median latency of a setup in each round, in microseconds.
struct Measured {
    setup: Setup,
    p50: Vec<f64>,
}

/// The latency of a stage.
#[derive(Debug, Serialize)]
struct Part {
    stage: String,
    microseconds: f64,
}

/// Medians over the rounds, in microseconds.
#[derive(Debug, Default, Serialize)]
struct Floor {
    client_echo: f64,
    node_echo: f64,
    majority_sync: f64,
}

#[derive(Debug, Serialize)]
struct Found {
    members: u16,
    payload: usize,
    /// The stages, which add up to `whole`.
    parts: Vec<Part>,
    whole: f64,
    /// The latency that an fsync adds in a cluster with a single member.
    own_sync: f64,
    /// Separate measurements of echo and fsync.
    floor: Floor,
}

/// Measures all setups in each round.
pub(crate) async fn run(arguments: &BudgetArgs) -> Result<(), Failure> {
    let programs = arguments.own.programs.as_deref();
    let output = arguments.settings.executor_output;
    let raftlog = Raftlog::find(Kind::Raftlog, programs, output).map_err(Failure::new)?;
    let echo = Echo::find().map_err(Failure::new)?;
    let mut measured: Vec<Measured> = setups(arguments.members)
        .into_iter()
        .map(|setup| Measured {
            setup,
            p50: Vec::new(),
        })
        .collect();
    let mut floors = Vec::new();
    for round in 1..=arguments.rounds {
        for Measured { setup, p50 } in &mut measured {
            let latency = measure_setup(*setup, arguments, &raftlog, &echo).await?;
            eprintln!("round {round} of {}: {setup:?} {latency:.0} us", arguments.rounds);
            p50.push(latency);
        }
        let directory = &arguments.settings.directories.directory;
        let floor = floor::measure(arguments.payload, arguments.members.into(), directory).await;
        floors.push(floor.map_err(Failure::new)?);
    }
    let median = |of: fn(&floor::Floor) -> f64| Spread::of(floors.iter().map(of)).unwrap_or_default().median;
    let floor = Floor {
        client_echo: median(|floor| floor.client_echo),
        node_echo: median(|floor| floor.node_echo),
        majority_sync: median(|floor| floor.majority_sync),
    };
    let found = add_up(arguments, &measured, floor);
    publish(
        "budget",
        &arguments.settings.directories,
        &table(&found),
        &found,
        &[],
    )
}

fn setups(members: u16) -> Vec<Setup> {
    let mut setups = vec![Setup::Echo, Setup::InMemory(1), Setup::OnDisk(1)];
    setups.extend((members > 3).then_some(Setup::InMemory(3)));
    setups.extend([Setup::InMemory(members), Setup::OnDisk(members)]);
    setups
}

/// Measures the median latency of a single client, in microseconds.
async fn measure_setup(
    setup: Setup,
    arguments: &BudgetArgs,
    raftlog: &Raftlog,
    echo: &Echo,
) -> Result<f64, Failure> {
    let on_disk = &arguments.settings.directories;
    let in_memory = Directories {
        directory: arguments.memory.clone(),
        ..on_disk.clone()
    };
    let (system, directories, members): (&dyn System, _, _) = match setup {
        Setup::Echo => (echo, on_disk, 1),
        Setup::InMemory(members) => (raftlog, &in_memory, members),
        Setup::OnDisk(members) => (raftlog, on_disk, members),
    };
    let resources = Resources::new(directories, members)?;
    let mut cluster = system.start(resources.place()).await?;
    let point = Point {
        load: Load::Clients(1),
        payload: arguments.payload,
        ..Point::default()
    };
    let sample = measure(cluster.as_mut(), point, &arguments.settings).await?;
    drop(cluster);
    resources.release(directories);
    Ok(sample.latency_microseconds.p50)
}

fn add_up(arguments: &BudgetArgs, measured: &[Measured], floor: Floor) -> Found {
    let members = arguments.members;
    let latency = |setup| {
        let found = measured.iter().find(|other| other.setup == setup);
        let spread = found.and_then(|found| Spread::of(found.p50.iter().copied()));
        spread.unwrap_or_default().median
    };
    let (echo, one, all) = (
        latency(Setup::Echo),
        latency(Setup::InMemory(1)),
        latency(Setup::InMemory(members)),
    );
    let few = if members > 3 {
        latency(Setup::InMemory(3))
    } else {
        all
    };
    let whole = latency(Setup::OnDisk(members));
    let part = |stage: &str, microseconds| Part {
        stage: stage.to_owned(),
        microseconds,
    };
    let mut parts = vec![
        part("client: gRPC round trip to the node", echo),
        part("leader: consensus core and disk thread", one - echo),
        part(
            "followers: message, consensus core, disk thread and acknowledgement",
            few - one,
        ),
    ];
    if members > 3 {
        let more = members - 3;
        parts.push(part(
            &format!("{more} more followers on the same CPUs"),
            all - few,
        ));
    }
    parts.push(part("syncs of a majority", whole - all));
    Found {
        members,
        payload: arguments.payload,
        parts,
        whole,
        own_sync: latency(Setup::OnDisk(1)) - one,
        floor,
    }
}

fn table(found: &Found) -> String {
    let Found {
        members,
        payload,
        parts,
        whole,
        own_sync,
        floor,
    } = found;
    let mut text = format!(
        "1 client, {members} members, {payload} bytes; median latencies; each stage is the difference between two setups\n\n\
         | stage | us | share |\n| --- | --- | --- |\n"
    );
    // Writing to a String cannot fail.
    for Part { stage, microseconds } in parts {
        let share = 100.0 * microseconds / whole;
        let _ = writeln!(text, "| {stage} | {microseconds:.0} | {share:.0}% |");
    }
    let _ = writeln!(text, "| total | {whole:.0} | |");
    let Floor {
        client_echo,
        node_echo,
        majority_sync,
    } = floor;
    let sync = floor::name_of_sync((*members).into());
    let _ = writeln!(
        text,
        "\nSeparate measurements: echo {client_echo:.0} us, echo between members {node_echo:.0} us, {sync} {majority_sync:.0} us; sync \
         of a single member {own_sync:.0} us."
    );
    text
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;
    use crate::arguments::{Arguments, Trial};

    fn found(members: &str) -> Found {
        let parsed = Arguments::parse_from(["benchmark", "budget", "--members", members]);
        let Some(Trial::Budget(arguments)) = parsed.trial else {
            panic!("{parsed:?}");
        };
        let p50 = (1..).map(|number: u16| vec![100.0 * f64::from(number)]);
        let setups = setups(arguments.members).into_iter().zip(p50);
        let measured: Vec<Measured> = setups.map(|(setup, p50)| Measured { setup, p50 }).collect();
        add_up(&arguments, &measured, Floor::default())
    }

    #[test]
    fn stages_add_up_to_the_total() {
        for (members, stages) in [("3", 4), ("5", 5)] {
            let found = found(members);
            assert_eq!(found.parts.len(), stages);
            let sum: f64 = found.parts.iter().map(|part| part.microseconds).sum();
            assert!((sum - found.whole).abs() < 1e-9, "{found:?}");
            let text = table(&found);
            assert!(text.contains("| total |"), "{text}");
        }
    }
}
