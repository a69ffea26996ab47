//! Measures commands: a caller loads a subject, and appends on the condition that it is unchanged.
//!
//! A case is a system with a number of subjects. Its rows share a cluster, because a fill takes longer than a measurement. `commands.go` of
//! the load generator has the workloads, and checks every load.

mod clients;
mod closed;
mod rows;
pub(crate) mod rust;
pub(super) mod store;

use std::{
    ffi::OsString,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result, ensure};
use clap::{Args, ValueEnum, value_parser};
use processes::binaries::workspace;

use self::{
    clients::{GeneratorClient, SdkGenerators},
    rows::{CommandBenchRow, RowStatistic, SubjectScale},
    store::{ComparedSystem, RunningEventStore},
};
use crate::{
    flags::{CommonBenchFlags, LoadDurationFlags, value_name},
    results::BenchSample,
    rounds::{self, Benchmark},
    server::flag,
};

#[derive(Debug, Args)]
#[command(mut_arg("duration", |duration| duration.default_value("3s")))]
pub(crate) struct EventSourcingBenchArgs {
    /// What to measure [default: all but the tenfold store, whose fill takes minutes]
    #[arg(long, value_name = "ROW,...", value_delimiter = ',', value_enum)]
    rows: Vec<CommandBenchRow>,
    /// The systems to measure
    #[arg(
        long,
        value_name = "SYSTEM,...",
        value_delimiter = ',',
        value_enum,
        default_value = "raftlog,postgres,nats"
    )]
    systems: Vec<ComparedSystem>,
    /// Number of subjects, each with three events
    #[arg(long, value_name = "N", default_value_t = 400_000, value_parser = value_parser!(u32).range(1..=1_000_000))]
    subjects: u32,
    /// Size of each event
    #[arg(long, value_name = "BYTES", default_value_t = 300, value_parser = value_parser!(u32).range(300..=100_000))]
    event_bytes: u32,
    /// Number of events of the long subject
    #[arg(long, value_name = "N", default_value_t = 50_000, value_parser = value_parser!(u32).range(2..=1_000_000))]
    long_events: u32,
    /// Number of callers, each with one call at a time
    #[arg(long, value_name = "N", default_value_t = 64, value_parser = value_parser!(u16).range(1..=4096))]
    clients: u16,
    /// Number of connections in the pool for PostgreSQL
    #[arg(long, value_name = "N", default_value_t = 32, value_parser = value_parser!(u16).range(1..=90))]
    connections: u16,
    /// Directory sdk of the baseline's source, whose SDKs call the baseline [default: those of this checkout]
    #[arg(long, value_name = "DIRECTORY")]
    baseline_sdks: Option<PathBuf>,
    /// Python interpreter with grpcio and protobuf
    #[arg(long, value_name = "PROGRAM", default_value = "python3")]
    python: PathBuf,
    #[command(flatten)]
    times: LoadDurationFlags,
    #[command(flatten)]
    common: CommonBenchFlags,
}

#[derive(Clone, Copy, Debug)]
struct EventSourcingBenchCase {
    system: ComparedSystem,
    scale: SubjectScale,
}

pub(crate) async fn run(flags: &EventSourcingBenchArgs) -> Result<()> {
    ensure!(
        flags.baseline_sdks.is_some() || !flags.rows.contains(&CommandBenchRow::BaselineSdkLoads),
        "the row baseline-sdk-loads has no SDK: give --baseline-sdks"
    );
    let cases = flags.cases();
    ensure!(
        !cases.is_empty(),
        "only raftlog has these rows: add it to --systems"
    );
    let rows = cases.iter().flat_map(|&case| flags.rows_of(case));
    let clients: Vec<_> = rows.filter_map(CommandBenchRow::special_client).collect();
    let benchmark = EventSourcingBenchmark {
        flags,
        sdks: SdkGenerators::build(&workspace().join("sdk"), &flags.python, &clients).await?,
        baseline_sdks: match &flags.baseline_sdks {
            Some(sources) => Some(SdkGenerators::build(sources, &flags.python, &clients).await?),
            None => None,
        },
    };
    rounds::run(&benchmark, &cases, &flags.common).await.map(drop)
}

impl EventSourcingBenchArgs {
    fn cases(&self) -> Vec<EventSourcingBenchCase> {
        [SubjectScale::Normal, SubjectScale::Tenfold]
            .into_iter()
            .flat_map(|scale| {
                self.systems
                    .iter()
                    .map(move |&system| EventSourcingBenchCase { system, scale })
            })
            .filter(|&case| !self.rows_of(case).is_empty())
            .collect()
    }

    fn rows_of(&self, case: EventSourcingBenchCase) -> Vec<CommandBenchRow> {
        let all = CommandBenchRow::value_variants().iter().copied();
        all.filter(|row| {
            self.rows.is_empty() && row.scale() == SubjectScale::Normal || self.rows.contains(row)
        })
        .filter(|row| row.scale() == case.scale)
        .filter(|row| case.system == ComparedSystem::Raftlog || row.special_client().is_none())
        .filter(|&row| self.baseline_sdks.is_some() || row != CommandBenchRow::BaselineSdkLoads)
        .collect()
    }

    fn subjects_of(&self, case: EventSourcingBenchCase) -> u32 {
        match case.scale {
            SubjectScale::Normal => self.subjects,
            SubjectScale::Tenfold => 10 * self.subjects,
        }
    }

    fn generator_flags(
        &self,
        case: EventSourcingBenchCase,
        client: GeneratorClient,
        callers: u16,
    ) -> Vec<OsString> {
        let mut flags = vec![flag("subjects", self.subjects_of(case)), flag("callers", callers)];
        flags.push(flag("event-bytes", self.event_bytes));
        flags.extend(self.times.for_go());
        if matches!(client, GeneratorClient::Go(_)) {
            flags.push(flag("operations", self.long_events));
            flags.push(flag("connections", self.connections));
        }
        flags
    }
}

struct EventSourcingBenchmark<'a> {
    flags: &'a EventSourcingBenchArgs,
    sdks: SdkGenerators,
    baseline_sdks: Option<SdkGenerators>,
}

impl Benchmark for EventSourcingBenchmark<'_> {
    type Case = EventSourcingBenchCase;

    fn name(&self, case: EventSourcingBenchCase) -> String {
        format!(
            "{}, {} subjects",
            value_name(&case.system),
            self.flags.subjects_of(case)
        )
    }

    fn is_peer(&self, case: EventSourcingBenchCase) -> bool {
        case.system != ComparedSystem::Raftlog
    }

    fn comparisons(&self) -> Vec<(EventSourcingBenchCase, EventSourcingBenchCase)> {
        let system = ComparedSystem::Raftlog;
        let others = self.flags.cases().into_iter().filter(|&case| self.is_peer(case));
        others
            .map(|other| {
                let plain = EventSourcingBenchCase { system, ..other };
                if other.system == ComparedSystem::RaftlogClosed {
                    (other, plain)
                } else {
                    (plain, other)
                }
            })
            .collect()
    }

    async fn measure(&self, case: EventSourcingBenchCase, programs: &Path) -> Result<BenchSample> {
        self.measure_rows(case, programs, &self.sdks).await
    }

    async fn measure_baseline(&self, case: EventSourcingBenchCase, programs: &Path) -> Result<BenchSample> {
        self.measure_rows(case, programs, self.baseline_sdks()).await
    }
}

impl EventSourcingBenchmark<'_> {
    fn baseline_sdks(&self) -> &SdkGenerators {
        self.baseline_sdks.as_ref().unwrap_or(&self.sdks)
    }

    async fn measure_rows(
        &self,
        case: EventSourcingBenchCase,
        programs: &Path,
        sdks: &SdkGenerators,
    ) -> Result<BenchSample> {
        let flags = self.flags;
        let generator = |sdks: &SdkGenerators, client, callers| {
            let mut command = sdks.command(client);
            command.args(flags.generator_flags(case, client, callers));
            command
        };
        let preparer = || generator(sdks, case.system.client(), flags.clients);
        let mut store = RunningEventStore::start(case.system, programs, &flags.common).await?;
        store.fill(preparer(), "fill").await?;
        let mut sample = BenchSample::new();
        let mut is_warm = false;
        for row in flags.rows_of(case) {
            if row == CommandBenchRow::ColdLoads {
                store.evict_files()?;
            } else if !std::mem::replace(&mut is_warm, true) {
                store.warm_up(preparer()).await?;
            }
            if row == CommandBenchRow::LongLoad {
                store.fill(preparer(), "fill-long").await?;
            }
            let sdks = match row {
                CommandBenchRow::BaselineSdkLoads => self.baseline_sdks(),
                _ => sdks,
            };
            let callers = match row.statistic() {
                RowStatistic::Rate => flags.clients,
                RowStatistic::Latency => 1,
            };
            let client = row.special_client().unwrap_or(case.system.client());
            let name = value_name(&row);
            eprintln!("measuring {name}");
            let mut generator = generator(sdks, client, callers);
            if row == CommandBenchRow::ColdLoads {
                // The loads themselves warm the cache. The last value of a flag counts.
                generator.args([flag("warm-up", "0s"), flag("duration", "1s")]);
            }
            let report = store.run(generator, row.workload()).await;
            let report = report.with_context(|| name.clone())?;
            let value = match row.statistic() {
                RowStatistic::Rate => report.operations_per_second,
                RowStatistic::Latency => report.p50_milliseconds.map(|time| time * 1e3),
            };
            let value = value.filter(|&value| value > 0.0);
            let value =
                value.with_context(|| format!("no call of {name} got a response: raise --duration"))?;
            sample.push((row.figure(), value));
        }
        Ok(sample)
    }
}
