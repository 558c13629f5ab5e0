//! The search workload on production nodes under faults.

use simulator::checkers;
use simulator::replay::Coverage;
use simulator::scenario::{Report, Settings, Workload, run};

const REQUIRED: [(&str, u64); 2] = [("searches", 500), ("searches in transactions", 100)];
const SEEDS_MAX: u64 = 24;

fn judge(seed: u64) -> Report {
    let settings = Settings {
        workload: Workload::Search,
        ..Settings::default()
    };
    let report = run(seed, &settings, checkers::all());
    assert_eq!(report.finding, None, "seed {seed}");
    report
}

#[test]
#[ignore = "slow; .ci/run runs it"]
fn searches_equal_a_brute_force_evaluation_of_their_snapshots() {
    let mut coverage = Coverage::default();
    for seed in 0..SEEDS_MAX {
        coverage += judge(seed).coverage;
        if (REQUIRED.iter()).all(|(case, least)| coverage.of(case) >= *least) {
            return;
        }
    }
    panic!("{SEEDS_MAX} seeds reach only {coverage:?}");
}

#[test]
#[ignore = "slow; .ci/run runs it"]
fn a_search_seed_does_the_same_every_time() {
    assert_eq!(judge(1), judge(1));
}
