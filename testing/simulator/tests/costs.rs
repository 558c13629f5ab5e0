//! The costs of concurrent writes. `.ci/run` has further seeds.

use simulator::scenario::{Settings, Workload, run};

#[test]
fn costs_stay_within_their_limits_and_preemption_is_deterministic() {
    let settings = Settings {
        workload: Workload::Cost,
        ..Settings::default()
    };
    // In the last two, transactions starved a sorted write.
    for seed in [9, 106, 1_798_720_950_586] {
        let report = run(seed, &settings, Vec::new());
        assert_eq!(report.finding, None, "seed {seed}");
        assert_eq!(run(seed, &settings, Vec::new()), report, "seed {seed}");
    }
}
