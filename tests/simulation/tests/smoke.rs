//! Clusters elect, commit and execute in a single thread, with the same events for the same seed.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use raftlog_core::NodeLimits;
use raftlog_model::ids::OperationIndex;

use simulation::coverage::{CoveragePoint, SimCoverage};
use simulation::{
    SimCluster, SimOptions, SimOverrides, SimRetentionMode, SimRunOutcome, run_consumers, run_delivery,
    run_grouped_consumers, run_limited_consumers, run_managed_consumers, run_pooled_consumers, run_seed,
    run_tagged_consumers,
};

fn run(options: &SimOptions) -> SimRunOutcome {
    let outcome = SimCluster::new(options.clone()).run();
    if let Some(violation) = &outcome.violation {
        let story = outcome.trace_lines.join("\n");
        panic!(
            "{story}\n{violation}\n{options}\nreproduce it with: {}",
            SimOverrides::default().replay_command(options.seed)
        );
    }
    outcome
}

#[test]
fn clusters_without_faults_elect_commit_and_execute() {
    expect_progress_without_faults(0..3);
}

#[test]
#[ignore = "long test with more seeds"]
fn more_clusters_without_faults_elect_commit_and_execute() {
    expect_progress_without_faults(3..20);
}

fn expect_progress_without_faults(seeds: Range<u64>) {
    for seed in seeds {
        let outcome = run(&SimOptions::fault_free(seed));
        assert!(
            outcome.operations > OperationIndex(10),
            "seed {seed}: {} operations",
            outcome.operations
        );
    }
}

#[test]
fn clusters_keep_all_invariants_under_faults() {
    for seed in 0..4 {
        run(&SimOptions::draw(seed));
    }
}

#[test]
#[ignore = "long test with more seeds"]
fn more_clusters_keep_all_invariants_under_faults() {
    let mut coverage = SimCoverage::default();
    for seed in 0..24 {
        coverage.add(&run(&SimOptions::draw(seed)).coverage);
    }
    for seen in [
        CoveragePoint::LevelFounded,
        CoveragePoint::LevelRaised,
        CoveragePoint::WallClockAhead,
        CoveragePoint::WallClockBehind,
        CoveragePoint::LargeSubmission,
        CoveragePoint::ConditionFailed,
        CoveragePoint::SubjectsEvicted,
        CoveragePoint::LookupWaits,
        CoveragePoint::KeyRepeated,
        CoveragePoint::KeyReused,
        CoveragePoint::Tick,
        CoveragePoint::OutputsFetched,
    ] {
        assert!(coverage.of(seen) > 0, "never occurs: {}", seen.name());
    }
}

#[test]
fn delivery_keeps_its_rules_under_faults() {
    let full_disk_at_the_last_skip = 93_445_046;
    let skip_without_space_to_park = 832;
    for seed in (0..40).chain([full_disk_at_the_last_skip, skip_without_space_to_park]) {
        if let Err(violation) = run_delivery(seed, true) {
            panic!("seed {seed} violates {violation}");
        }
    }
}

/// The node's cache is so small that a firing leaves it as soon as it is on disk.
#[test]
fn firings_of_a_recovered_member_are_checked_without_a_cache() {
    let options = SimOptions::draw(203_241_784).with_schedules();
    run(&options.expect("the seed has schedules"));
}

/// A round stores a wider filter, and only then the redelivery of a subject that it has added.
#[test]
fn a_round_may_end_between_a_wider_filter_and_a_redelivery() {
    run_pooled_consumers(239_697_340, false).unwrap_or_else(|violation| panic!("{violation}"));
}

/// The first seeds have seen everything. After a change of the simulator, further seeds take their place.
#[test]
fn core_of_consumers_keeps_its_rules_under_faults() {
    let last_attempt_leased = 84;
    let mut coverage = SimCoverage::default();
    let unseen_of_workers = |coverage: &SimCoverage| {
        let is_unseen = |seen: &CoveragePoint| seen.name().starts_with("workers:") && coverage.of(*seen) == 0;
        CoveragePoint::ALL
            .iter()
            .copied()
            .filter(is_unseen)
            .collect::<Vec<_>>()
    };
    for seed in (0..40).chain([last_attempt_leased]).chain(40..200) {
        if seed >= 40 && unseen_of_workers(&coverage).is_empty() {
            break;
        }
        let result = run_consumers(seed, true);
        coverage.add(&result.unwrap_or_else(|violation| panic!("seed {seed} violates {violation}")));
        println!("unseen after seed {seed}: {:?}", unseen_of_workers(&coverage));
    }
    let needs_cluster = [
        CoveragePoint::EpochAfterElection,
        CoveragePoint::EpochAfterRestart,
        CoveragePoint::EpochAtNewMember,
        CoveragePoint::CheckpointTruncated,
        CoveragePoint::TableFromSnapshot,
        CoveragePoint::ReadFromOtherMember,
    ];
    assert_eq!(unseen_of_consumers(&coverage, &needs_cluster), []);
    assert_eq!(unseen_of_workers(&coverage), []);
}

#[test]
fn delays_pauses_and_redeliveries_keep_their_rules_under_faults() {
    let is_expected = |seen: &CoveragePoint| seen.name().starts_with("steering:");
    let mut unseen: Vec<CoveragePoint> = CoveragePoint::ALL.iter().copied().filter(is_expected).collect();
    for seed in (0..400).step_by(2) {
        if seed >= 40 && unseen.is_empty() {
            break;
        }
        let result = run_managed_consumers(seed, true);
        let coverage = result.unwrap_or_else(|violation| panic!("seed {seed} violates {violation}"));
        unseen.retain(|&seen| coverage.of(seen) == 0);
    }
    assert_eq!(unseen, []);
}

#[test]
fn limits_and_postponements_keep_their_rules_under_faults() {
    let seeds = std::env::var("RAFT_TEST_ROUNDS").map_or(20, |rounds| rounds.parse().unwrap());
    let is_expected = |seen: &CoveragePoint| seen.name().starts_with("limits:");
    let mut unseen: Vec<CoveragePoint> = CoveragePoint::ALL.iter().copied().filter(is_expected).collect();
    for seed in (1..).step_by(2).take(seeds) {
        let result = run_limited_consumers(seed, true);
        let coverage = result.unwrap_or_else(|violation| panic!("seed {seed} violates {violation}"));
        unseen.retain(|&seen| coverage.of(seen) == 0);
    }
    assert_eq!(unseen, []);
}

#[test]
fn consumers_with_tags_get_exactly_their_operations_under_faults() {
    let seeds = std::env::var("RAFT_TEST_ROUNDS").map_or(12, |rounds| rounds.parse().unwrap());
    for seed in 0..seeds {
        run_tagged_consumers(seed, true)
            .unwrap_or_else(|violation| panic!("seed {seed} violates {violation}"));
    }
}

#[test]
fn groups_skip_and_reorder_nothing_under_faults() {
    let seeds = std::env::var("RAFT_TEST_ROUNDS").map_or(14, |rounds| rounds.parse().unwrap());
    let is_expected = |seen: &CoveragePoint| seen.name().starts_with("groups:");
    let mut unseen: Vec<CoveragePoint> = CoveragePoint::ALL.iter().copied().filter(is_expected).collect();
    for seed in 0..seeds {
        let result = run_grouped_consumers(seed, true);
        let coverage = result.unwrap_or_else(|violation| panic!("seed {seed} violates {violation}"));
        unseen.retain(|&seen| coverage.of(seen) == 0);
    }
    assert_eq!(unseen, []);
}

#[test]
fn pool_and_rounds_of_checkpoints_keep_their_rules_under_faults() {
    let seeds = std::env::var("RAFT_TEST_ROUNDS").map_or(20, |rounds| rounds.parse().unwrap());
    let is_expected = |seen: &CoveragePoint| seen.name().starts_with("pool:");
    let mut unseen: Vec<CoveragePoint> = CoveragePoint::ALL.iter().copied().filter(is_expected).collect();
    for seed in 0..seeds {
        let result = run_pooled_consumers(seed, true);
        let coverage = result.unwrap_or_else(|violation| panic!("seed {seed} violates {violation}"));
        unseen.retain(|&seen| coverage.of(seen) == 0);
    }
    assert_eq!(unseen, []);
}

/// The first seeds have seen everything. After a change of the simulator, further seeds take their place, which can take minutes. Then
/// copy the seeds that the test prints with `--nocapture`.
#[test]
fn consumers_keep_their_rules_in_clusters_with_faults() {
    const FIRST_SEEDS: &[u64] = &[642, 666, 714];
    let options = |seed| SimOptions::draw(seed).with_consumers();
    let mut candidates = FIRST_SEEDS.iter().copied().chain(0..3_000).filter_map(options);
    let mut runs = BTreeMap::new();
    while let unseen @ [_, ..] = &unseen_in(&runs)[..] {
        let options = candidates
            .next()
            .unwrap_or_else(|| panic!("never occurs: {unseen:?}"));
        runs.entry(options.seed).or_insert_with(|| run(&options).coverage);
    }
    println!("these seeds are enough: {:?}", needed_seeds(runs));
    let options = options(0).expect("the seed has consumers");
    assert_eq!(run(&options).trace, run(&options).trace);
}

/// The events of consumers that none of these runs, by seed, has seen.
fn unseen_in(runs: &BTreeMap<u64, SimCoverage>) -> Vec<CoveragePoint> {
    let mut coverage = SimCoverage::default();
    for of_run in runs.values() {
        coverage.add(of_run);
    }
    unseen_of_consumers(&coverage, &[])
}

/// Leaves out each seed that has seen nothing that the remaining ones have not.
fn needed_seeds(mut runs: BTreeMap<u64, SimCoverage>) -> Vec<u64> {
    for seed in runs.keys().copied().collect::<Vec<_>>() {
        let coverage = runs.remove(&seed).expect("the seed is a key");
        if !unseen_in(&runs).is_empty() {
            runs.insert(seed, coverage);
        }
    }
    runs.into_keys().collect()
}

fn unseen_of_consumers(coverage: &SimCoverage, exceptions: &[CoveragePoint]) -> Vec<CoveragePoint> {
    let is_unseen = |seen: &CoveragePoint| {
        seen.name().starts_with("consumers:") && coverage.of(*seen) == 0 && !exceptions.contains(seen)
    };
    CoveragePoint::ALL.iter().copied().filter(is_unseen).collect()
}

/// The first seeds have seen everything. After a change of the simulator, further seeds take their place.
#[test]
fn history_has_no_gap_in_any_course() {
    const FIRST_SEEDS: &[u64] = &[11, 12, 48, 49];
    let mut candidates = FIRST_SEEDS
        .iter()
        .copied()
        .chain(0..600)
        .filter_map(|seed| SimOptions::draw(seed).with_admin_scenario());
    // Rot seldom hits a chunk, so only longer runs of the simulator see that.
    let is_expected =
        |seen: &CoveragePoint| seen.name().starts_with("history:") && *seen != CoveragePoint::ChunkDamaged;
    let mut unseen: Vec<CoveragePoint> = CoveragePoint::ALL.iter().copied().filter(is_expected).collect();
    while !unseen.is_empty() {
        let options = candidates
            .next()
            .unwrap_or_else(|| panic!("never occurs: {unseen:?}"));
        let coverage = run(&options).coverage;
        unseen.retain(|&seen| coverage.of(seen) == 0);
        println!("unseen after seed {}: {unseen:?}", options.seed);
    }
}

#[test]
fn erased_data_leave_every_file() {
    run_until_covered("erasure:", &[16, 41], SimOptions::with_erasures);
}

#[test]
fn expiry_loses_nothing_else_and_hides_nothing() {
    run_until_covered("expiry:", &[11, 33], |first| Some(first.expiring()));
}

#[test]
fn schedules_fire_exactly_once_and_never_early() {
    run_until_covered("schedules:", &[6, 0, 23, 15], |first| Some(first.scheduling()));
}

#[test]
fn conditions_with_tags_and_prefixes_are_exact() {
    run_until_covered("tags:", &[0, 1, 2], |first| Some(first.tagging()));
}

/// Runs further clusters of seeds until each point of coverage with this prefix has occurred.
///
/// The first seeds have seen everything. After a change of the simulator, further seeds take their place.
fn run_until_covered(prefix: &str, first_seeds: &[u64], cluster_of: fn(&SimOptions) -> Option<SimOptions>) {
    let mut candidates = first_seeds
        .iter()
        .copied()
        .chain(0..600)
        .filter_map(|seed| cluster_of(&SimOptions::draw(seed)));
    let is_expected = |seen: &CoveragePoint| seen.name().starts_with(prefix);
    let mut unseen: Vec<CoveragePoint> = CoveragePoint::ALL.iter().copied().filter(is_expected).collect();
    while !unseen.is_empty() {
        let options = candidates
            .next()
            .unwrap_or_else(|| panic!("never occurs: {unseen:?}"));
        let coverage = run(&options).coverage;
        unseen.retain(|&seen| coverage.of(seen) == 0);
        println!("unseen after seed {}: {unseen:?}", options.seed);
    }
}

/// Checkpoints alone would fill this log many times.
#[test]
fn no_writer_is_refused_because_of_a_consumer() {
    for seed in 0..2 {
        let options = SimOptions {
            consumers: true,
            clients: 1,
            writers: 1,
            // Every filter matches one of them.
            subjects: 2,
            safety: Duration::from_mins(3),
            window: 1,
            rest_max: Duration::from_secs(5),
            operation_bytes_max: 16,
            operations_max: 8,
            history: SimRetentionMode::Long,
            snapshot_every: 200,
            snapshot_bytes: 8_000,
            bounds: NodeLimits::default(),
            ..SimOptions::fault_free(seed)
        };
        let coverage = run(&options).coverage;
        let checkpoints = coverage.of(CoveragePoint::CheckpointCommitted);
        assert!(checkpoints > 30, "seed {seed}: {checkpoints} checkpoints");
        for seen in [
            CoveragePoint::RejectedBackpressure,
            CoveragePoint::RejectedLogFull,
            CoveragePoint::RejectedDiskFull,
        ] {
            assert_eq!(coverage.of(seen), 0, "seed {seed}: {}", seen.name());
        }
    }
}

#[test]
fn equal_seeds_give_equal_runs() {
    expect_equal_runs(100..101);
}

#[test]
#[ignore = "long test with more seeds"]
fn only_equal_seeds_give_equal_runs() {
    expect_equal_runs(100..104);
}

fn expect_equal_runs(seeds: Range<u64>) {
    let mut previous = None;
    for seed in seeds {
        let one = run(&SimOptions::draw(seed));
        let two = run(&SimOptions::draw(seed));
        assert_eq!((one.trace, one.events), (two.trace, two.events), "seed {seed}");
        assert_eq!(one.trace_lines, two.trace_lines, "seed {seed}");
        assert_ne!(
            previous.replace(one.trace),
            Some(one.trace),
            "different seeds give different runs"
        );
    }
}

/// One replicator stops at operation 40, and the others keep only those from 83 on.
#[test]
fn a_consumer_gets_past_a_gap_between_the_logs_of_members() {
    let outcome = run_seed(&SimOverrides::default().options(270), false);
    let violation = outcome.map_or_else(Some, |outcome| outcome.violation);
    assert!(violation.is_none(), "{violation:?}");
}

/// The snapshot of an emptied replicator ends at operation 157, inside a hole that it copies.
#[test]
fn an_executor_may_begin_after_the_hole_that_has_its_snapshot() {
    run(&SimOptions::draw(42).expiring());
}
