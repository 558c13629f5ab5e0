//! Clusters that the released version founded, upgraded one member after the other while clients write: what was acknowledged
//! is there, and the members hold the same.
//!
//! The members play the older version by its feature level, which keeps everybody to its formats and rules until the last one
//! is replaced. `end_to_end`'s test `released` opens what the version itself wrote.

use simulator::checkers;
use simulator::faults::Act;
use simulator::scenario::{Settings, run_planned};

/// What members of the first released version announce.
const FIRST_RELEASE: u32 = 4;
const SEEDS: u64 = 6;

#[test]
#[ignore = "slow; .ci/run runs it"]
fn members_are_replaced_one_after_the_other_under_load() {
    const { assert!(FIRST_RELEASE < node::FEATURE_LEVEL) };
    let settings = Settings {
        members: Some(3),
        operations: Some(600),
        ..Settings::default()
    };
    for seed in 0..SEEDS {
        let report = run_planned(seed, &settings, checkers::all(), |plan| {
            plan.feature_levels.fill(FIRST_RELEASE);
            // A restart brings today's program. Those whose turn never came get it at the end.
            plan.acts = vec![Act::Restart];
            plan.act_pause = 1_500_000;
            plan.chaos = 10_000_000;
            plan.faults.clear();
            plan.minority_stays_down = false;
        });
        assert_eq!(report.finding, None, "seed {seed}");
    }
}

#[test]
#[ignore = "slow; .ci/run runs it"]
fn non_voters_join_and_voters_are_demoted_only_after_the_upgrade() {
    let settings = Settings {
        members: Some(3),
        operations: Some(300),
        ..Settings::default()
    };
    for seed in 0..SEEDS / 2 {
        let report = run_planned(seed, &settings, checkers::all(), |plan| {
            plan.feature_levels.fill(node::FEATURE_LEVEL);
            plan.feature_levels[0] = node::FEATURE_LEVEL_HOLD_MIN;
            plan.non_voters = 2;
            plan.acts = vec![Act::Restart, Act::Demote, Act::Demote, Act::Promote];
            plan.act_pause = 600_000;
            plan.faults.clear();
            plan.minority_stays_down = false;
        });
        assert_eq!(report.finding, None, "seed {seed}");
    }
}
