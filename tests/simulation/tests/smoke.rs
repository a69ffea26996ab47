//! Clusters elect, commit and execute in a single thread, with the same events for the same seed.

use raftlog_planted::Planted;
use raftlog_raft::ids::OperationIndex;
use simulation::coverage::{Coverage, Seen};
use simulation::{Cluster, Options, Outcome, Variation, run_delivery};

fn run(options: &Options) -> Outcome {
    let outcome = Cluster::new(options.clone()).run();
    if let Some(violation) = &outcome.violation {
        let story = outcome.story.join("\n");
        panic!(
            "{story}\n{violation}\n{options}\nreproduce it with: {}",
            Variation::default().replay_command(options.seed)
        );
    }
    outcome
}

#[test]
fn clusters_without_faults_elect_commit_and_execute() {
    for seed in 0..20 {
        let outcome = run(&Options::calm(seed));
        assert!(
            outcome.operations > OperationIndex(10),
            "seed {seed}: {} operations",
            outcome.operations
        );
    }
}

#[test]
fn clusters_keep_all_invariants_under_faults() {
    let mut coverage = Coverage::default();
    for seed in 0..24 {
        coverage.add(&run(&Options::draw(seed)).coverage);
    }
    for seen in [
        Seen::LevelFounded,
        Seen::LevelRaised,
        Seen::WallClockAhead,
        Seen::WallClockBehind,
        Seen::LargeSubmission,
        Seen::ConditionFailed,
        Seen::SubjectsEvicted,
        Seen::LookupWaits,
        Seen::KeyRepeated,
        Seen::KeyReused,
        Seen::Tick,
    ] {
        assert!(coverage.of(seen) > 0, "never occurs: {}", seen.name());
    }
}

#[test]
fn delivery_keeps_its_rules_under_faults() {
    let full_disk_at_the_last_skip = 93_445_046;
    let skip_without_space_to_park = 832;
    for seed in (0..40).chain([full_disk_at_the_last_skip, skip_without_space_to_park]) {
        if let Err(violation) = run_delivery(seed, Planted::default(), true) {
            panic!("seed {seed} violates {violation}");
        }
    }
}

#[test]
fn equal_seeds_give_equal_runs() {
    let mut previous = None;
    for seed in 100..104 {
        let (one, two) = (run(&Options::draw(seed)), run(&Options::draw(seed)));
        assert_eq!((one.trace, one.events), (two.trace, two.events), "seed {seed}");
        assert_eq!(one.story, two.story, "seed {seed}");
        assert_ne!(
            previous.replace(one.trace),
            Some(one.trace),
            "different seeds give different runs"
        );
    }
}
