//! The costs of concurrent writes. `.ci/run` has further seeds.

use simulator::scenario::{Settings, Workload, run};

#[test]
fn costs_stay_within_their_limits_and_preemption_is_deterministic() {
    let settings = Settings {
        workload: Workload::Cost,
        ..Settings::default()
    };
    // In the second and third, transactions starved a sorted write. In the last, they made a search
    // of an ordered bulk stale in every entry.
    for seed in [9, 106, 1_798_720_950_586, 1_799_161_844_794] {
        let report = run(seed, &settings, Vec::new());
        assert_eq!(report.finding, None, "seed {seed}");
        assert_eq!(run(seed, &settings, Vec::new()), report, "seed {seed}");
    }
}
