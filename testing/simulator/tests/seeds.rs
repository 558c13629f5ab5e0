//! A few dozen seeds, every seed that once found something, and the promise that a seed always does the same.

use simulator::checkers;
use simulator::faults::{Act, Fault};
use simulator::scenario::{Report, Settings, run, run_planned};

/// Seeds that found something, with a word on what. A change of what a seed draws makes them ordinary seeds; what they
/// found is kept as a test beside the code that was wrong, too.
const REGRESSIONS: &[(u64, &str)] = &[
    (
        102,
        "a wiped machine waited for ever for the upgrade of the member it was",
    ),
    (
        1016,
        "a member was removed while one that had just died was counted on",
    ),
    (1158, "an id was told before its admission was committed"),
    (
        65,
        "a member damaged before everybody was upgraded could not be replaced, as its own old version stood in the way",
    ),
    (
        407,
        "two directories were told one member's id: a join that was asked again was accepted before it was committed",
    ),
    (
        725,
        "of the simulator: damage that nobody had met by the end was taken for a difference",
    ),
    (
        20231,
        "of a checker: a truncation that was not on disk was taken for what had been acknowledged",
    ),
    (
        9652,
        "of a checker: who won an older term late was to have what a newer leader had committed meanwhile",
    ),
    (
        439,
        "of the simulator: a disk fault armed just after a power failure hit the next start",
    ),
    (
        1_798_378_920_363,
        "a sorted upsert did nothing after its collection was dropped",
    ),
    (
        1_798_402_000_127,
        "a member reported a full disk forever after a snapshot had replaced its engine",
    ),
];

fn judge(seed: u64) -> Report {
    let report = run(seed, &Settings::default(), checkers::all());
    assert_eq!(report.finding, None, "seed {seed}");
    report
}

#[test]
fn a_seed_does_the_same_every_time() {
    for seed in [1, 7, 17] {
        assert_eq!(judge(seed), judge(seed), "seed {seed}");
    }
}

#[test]
#[ignore = "slow; .ci/run runs it"]
fn a_few_dozen_seeds_find_nothing() {
    for seed in 0..24 {
        judge(seed);
    }
}

#[test]
#[ignore = "slow; .ci/run runs it"]
fn seeds_that_once_found_something_find_nothing() {
    for (seed, found) in REGRESSIONS {
        println!("{seed}: {found}");
        judge(*seed);
    }
}

#[test]
fn reads_are_linearizable_on_members_that_apply_slowly() {
    let settings = Settings {
        members: Some(3),
        operations: Some(200),
        ..Settings::default()
    };
    for seed in 0..2 {
        let report = run_planned(seed, &settings, checkers::all(), |plan| {
            plan.faults = vec![Fault::SlowApply];
            plan.acts = vec![Act::Transfer];
            plan.fault_pause = 200_000;
        });
        assert_eq!(report.finding, None, "seed {seed}");
    }
}

#[test]
fn members_in_maintenance_mode_do_not_campaign_and_do_not_block_a_failover() {
    let settings = Settings {
        members: Some(3),
        operations: Some(100),
        ..Settings::default()
    };
    for seed in 0..3 {
        let report = run_planned(seed, &settings, checkers::all(), |plan| {
            plan.faults = vec![Fault::Kill, Fault::Isolate, Fault::Pause];
            plan.acts = vec![Act::Maintenance];
            (plan.fault_pause, plan.act_pause) = (800_000, 400_000);
            plan.minority_stays_down = true;
        });
        assert_eq!(report.finding, None, "seed {seed}");
    }
}
