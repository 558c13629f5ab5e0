//! A bounded number of rounds, as `cargo test` runs them; `docs/internals/testing.md` says how to run thousands.

use crash_harness::forgetful::MountError;
use crash_harness::keys::KeyFile;
use crash_harness::round::{End, Rounds, Storage, Tally};
use crash_harness::server::{Setup, program};
use splitmix::Random;

/// More or fewer rounds: `CRASH_ROUNDS=10000 cargo test -p crash_harness`.
fn rounds() -> u64 {
    let asked = std::env::var("CRASH_ROUNDS").ok();
    asked.and_then(|rounds| rounds.parse().ok()).unwrap_or(60)
}

fn seed() -> u64 {
    let asked = std::env::var("CRASH_SEED").ok();
    asked
        .and_then(|seed| seed.parse().ok())
        .unwrap_or(20_261_129)
}

fn run(storage: Storage, end: End) -> Tally {
    run_with(storage, end, None)
}

fn run_with(storage: Storage, end: End, keys: Option<KeyFile>) -> Tally {
    let log = tempfile::NamedTempFile::new().expect("a temporary directory");
    let setup = Setup::new(&program(), log.path().to_owned());
    let mut runs = Rounds::new(seed(), storage, end, setup, keys);
    // On a busy machine, few writes are acknowledged in a round, so more rounds are needed.
    let is_enough = |it: &Tally| it.rounds >= rounds() && it.acknowledged > rounds();
    while !is_enough(runs.tally()) {
        let tally = runs.tally();
        assert!(tally.rounds < 10 * rounds(), "too few writes: {tally:?}");
        if let Err(finding) = runs.run() {
            panic!("{finding}");
        }
    }
    if let Err(finding) = runs.compare_at_rest() {
        panic!("{finding}");
    }
    println!("{:?}", runs.tally());
    runs.tally().clone()
}

/// None, and a word about it, where this machine mounts no file systems.
fn forgetful() -> Option<Storage> {
    if !cfg!(target_os = "linux") {
        test_support::skip("needs FUSE");
        return None;
    }
    match Storage::forgetful() {
        Ok(storage) => Some(storage),
        Err(error @ MountError::Refused(_)) => {
            test_support::skip(error);
            None
        }
        Err(error) => panic!("{error}"),
    }
}

fn check(tally: &Tally) {
    assert!(tally.comparisons > tally.rounds / 4, "{tally:?}");
    assert!(tally.points.len() > 5, "{tally:?}");
}

#[test]
fn a_server_killed_at_points_of_the_write_path_loses_nothing() {
    if let Some(storage) = forgetful() {
        check(&run(storage, End::Kill));
    }
}

#[test]
fn a_machine_that_loses_power_loses_nothing_acknowledged() {
    if let Some(storage) = forgetful() {
        let tally = run(storage, End::PowerLoss);
        check(&tally);
        assert!(tally.losses_felt > 0, "{tally:?}");
    }
}

#[test]
fn power_losses_during_conversions_and_rotations_lose_nothing_and_repeat_no_nonce() {
    if let Some(storage) = forgetful() {
        let keys = KeyFile::new(Random::new(seed())).expect("a temporary directory");
        let tally = run_with(storage, End::PowerLoss, Some(keys));
        check(&tally);
        for seen in [
            "conversions",
            "master key rotations",
            "data key rotations",
            "key rings",
            "WAL records",
            "file chunks",
            "history pages",
        ] {
            assert!(tally.encryption.contains_key(seen), "no {seen}: {tally:?}");
        }
        let is_of_keys = |point: &&str| point.starts_with("keys") || point.starts_with("retire");
        assert!(tally.points.keys().any(is_of_keys), "{tally:?}");
    }
}

#[test]
fn a_server_killed_at_random_on_a_real_disk_loses_nothing() {
    let parent = program();
    let parent = parent.parent().expect("the program is in a directory");
    let storage = Storage::real(parent).expect("a writable target directory");
    let tally = run(storage, End::Kill);
    assert!(tally.comparisons > tally.rounds / 4, "{tally:?}");
}
