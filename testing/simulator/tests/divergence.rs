//! Clusters with one member whose data differs.

use simulator::checkers;
use simulator::scenario::{Settings, Workload, run};

#[test]
fn a_divergent_member_is_resynced_and_costs_no_write_to_other_documents() {
    let settings = Settings {
        workload: Workload::Divergence,
        members: Some(3),
        operations: Some(100),
        ..Settings::default()
    };
    for seed in 0..7 {
        let report = run(seed, &settings, checkers::all());
        assert_eq!(report.finding, None, "seed {seed}");
    }
}
