//! Tests the real `Follower` against a model: a source that changes between and during calls, and a
//! target that fails before or after any write.

mod model_source;
mod model_target;

use crate::Error;
use crate::collections::Context;
use crate::definition::Stage;
use crate::endpoints::{Scope, Source, Target};
use crate::follow::Follower;
use crate::progress::Progress;
use model_source::{Behaviour, ModelSource};
use model_target::ModelTarget;

/// The seeds to run: 300, unless `MIGRATION_SEEDS` sets another count.
fn seeds() -> std::ops::Range<u64> {
    0..std::env::var("MIGRATION_SEEDS").map_or(300, |it| it.parse().expect("a number"))
}

fn with_context(source: &ModelSource, target: &ModelTarget, test: impl FnOnce(Context<'_>)) {
    let progress = Progress::new(&|_| {});
    test(Context {
        source,
        target,
        progress: &progress,
        threads: 1,
    });
}

/// Runs `steps` steps of the follower, and restarts it after each failure.
fn follow<'a>(context: Context<'a>, follower: &mut Option<Follower<'a>>, steps: usize) {
    for _ in 0..steps {
        let result = match follower {
            Some(follower) => follower.step(),
            None => Follower::start(context).map(|started| *follower = Some(started)),
        };
        match result {
            Ok(()) => {}
            Err(Error::Unavailable(_) | Error::CursorLost(_)) => *follower = None,
            Err(error) => panic!("{error}"),
        }
    }
}

#[test]
fn the_target_converges_despite_catalog_changes_and_crashes() {
    let mut renames = 0;
    for seed in seeds() {
        println!("seed {seed}");
        let behaviour = Behaviour {
            changes_catalog: true,
            loses_snapshots: seed % 2 == 0,
        };
        let source = ModelSource::new(seed, behaviour);
        let target = ModelTarget::new(seed, source.now().expect("a time"));
        target.set_failure_percent(seed % 3 * 2);
        with_context(&source, &target, |context| {
            let mut follower = None;
            follow(context, &mut follower, 60);
            source.stop_writes();
            target.set_failure_percent(0);
            let mut follower =
                follower.unwrap_or_else(|| Follower::start(context).expect("no failures"));
            follower.drain().expect("no failures");
        });
        for definition in source.list(&Scope::All).expect("listed") {
            target.define(&definition, Stage::Final).expect("it exists");
        }
        assert_eq!(target.state(), source.selected_state(), "seed {seed}");
        renames += target.renames();
    }
    assert!(renames > 0, "some renames need no second copy");
}

#[test]
fn a_target_that_has_caught_up_shows_only_snapshots_of_the_source() {
    for seed in seeds() {
        let behaviour = Behaviour {
            changes_catalog: false,
            loses_snapshots: false,
        };
        let source = ModelSource::new(seed, behaviour);
        let target = ModelTarget::new(seed, source.now().expect("a time"));
        with_context(&source, &target, |context| {
            let mut follower = Follower::start(context).expect("no failures");
            follower.drain().expect("no failures");
            target.set_failure_percent(5);
            let mut follower = Some(follower);
            for step in 0..30 {
                follow(context, &mut follower, 1);
                assert!(source.has_had(&target.state()), "seed {seed}, step {step}");
            }
        });
    }
}
