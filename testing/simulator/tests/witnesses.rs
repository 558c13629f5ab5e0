//! Clusters with witnesses: each scripted outage once, and the time of a failover.

use simulator::checkers;
use simulator::scenario::{Outage, Report, Settings, Workload, run};

fn judge(seed: u64, settings: &Settings) -> Report {
    let report = run(seed, settings, checkers::all());
    assert_eq!(report.finding, None, "seed {seed} of {settings:?}");
    report
}

fn outage(outage: Outage) -> Settings {
    Settings {
        workload: Workload::Outage,
        outage: Some(outage),
        has_witnesses: true,
        operations: Some(20),
        ..Settings::default()
    }
}

#[test]
fn a_data_member_far_behind_recovers_every_write_from_the_witness() {
    judge(0, &outage(Outage::FarBehind));
}

#[test]
#[ignore = "slow; .ci/run runs it"]
fn the_cluster_survives_each_other_outage() {
    let others = Outage::ALL
        .into_iter()
        .filter(|it| *it != Outage::FarBehind);
    for script in others.filter(|it| !it.is_failover()) {
        judge(0, &outage(script));
    }
}

/// The times are simulated, so they repeat exactly. Elections start at a tick, which is about as
/// long as a failover after a crash.
#[test]
#[ignore = "slow; .ci/run runs it"]
fn a_failover_takes_about_as_long_as_with_three_data_members() {
    const SEEDS: u64 = 6;
    const TICK: u64 = 10_000;
    for script in Outage::ALL.into_iter().filter(|it| it.is_failover()) {
        let total = |has_witnesses| -> u64 {
            let settings = Settings {
                has_witnesses,
                operations: Some(0),
                ..outage(script)
            };
            let recoveries = (0..SEEDS).map(|seed| judge(seed, &settings).recovery);
            recoveries.map(|it| it.expect("it is measured").time).sum()
        };
        let (with_witness, without) = (total(true), total(false));
        assert!(
            with_witness <= without * 12 / 10 + SEEDS * TICK,
            "{script:?}: {with_witness} us, and {without} us with three data members"
        );
    }
}
