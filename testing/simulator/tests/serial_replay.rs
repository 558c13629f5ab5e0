//! The serial replay workload on production nodes under faults.

use simulator::checkers;
use simulator::replay::Coverage;
use simulator::scenario::{Report, Settings, Workload, run};

/// About six seeds reach these counts. Any change to the product gives other runs, so more may be
/// needed.
const REQUIRED: [(&str, u64); 13] = [
    ("commits", 75),
    ("conflicts at commit", 40),
    ("sorted writes", 30),
    ("upserts", 20),
    ("multi-document updates", 4),
    ("bulks with several changes", 10),
    ("deletions", 10),
    ("duplicate keys", 20),
    ("indexes built", 40),
    ("indexes dropped", 4),
    ("drops", 8),
    ("renames", 4),
    ("unknown outcomes with an effect", 1),
];
const SEEDS_MAX: u64 = 24;

fn judge(seed: u64) -> Report {
    let settings = Settings {
        workload: Workload::Replay,
        ..Settings::default()
    };
    let report = run(seed, &settings, checkers::all());
    assert_eq!(report.finding, None, "seed {seed}");
    report
}

#[test]
#[ignore = "slow; .ci/run runs it"]
fn generated_operations_equal_their_serial_replay_and_reach_every_case() {
    let mut coverage = Coverage::default();
    for seed in 0..SEEDS_MAX {
        coverage += judge(seed).coverage;
        if REQUIRED
            .iter()
            .all(|(case, least)| coverage.of(case) >= *least)
        {
            return;
        }
    }
    panic!("{SEEDS_MAX} seeds reach only {coverage:?}");
}

#[test]
fn a_replay_seed_does_the_same_every_time() {
    assert_eq!(judge(1), judge(1));
}
