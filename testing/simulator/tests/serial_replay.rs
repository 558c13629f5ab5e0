//! The serial replay workload on production nodes under faults.

use simulator::checkers;
use simulator::replay::Coverage;
use simulator::scenario::{Report, Settings, Workload, run};

const SEEDS: u64 = 6;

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
fn generated_operations_equal_their_serial_replay_and_reach_every_case() {
    let mut coverage = Coverage::default();
    for seed in 0..SEEDS {
        coverage += judge(seed).coverage;
    }
    println!("{coverage:?}");
    // About a third of the usual counts, since any change to the product gives other runs.
    for (case, least) in [
        ("commits", 40),
        ("conflicts at commit", 10),
        ("sorted writes", 3),
        ("upserts", 3),
        ("multi-document updates", 1),
        ("deletions", 1),
        ("duplicate keys", 5),
        ("indexes built", 10),
        ("indexes dropped", 1),
        ("drops", 2),
        ("renames", 1),
        ("unknown outcomes", 1),
    ] {
        assert!(coverage.of(case) >= least, "{case}: {coverage:?}");
    }
}

#[test]
fn a_replay_seed_does_the_same_every_time() {
    assert_eq!(judge(SEEDS), judge(SEEDS));
}
