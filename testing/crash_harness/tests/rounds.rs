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

/// Runs rounds until they have covered what `is_covered` requires, and fails on a finding.
///
/// The seed fixes each round's plan, but not how far the server gets before it is ended. A busy
/// machine therefore needs more rounds for the same coverage.
fn run(storage: Storage, end: End, keys: Option<KeyFile>, is_covered: fn(&Tally) -> bool) {
    let log = tempfile::NamedTempFile::new().expect("a temporary directory");
    let setup = Setup::new(&program(), log.path().to_owned());
    let mut runs = Rounds::new(seed(), storage, end, setup, keys);
    let is_enough = |it: &Tally| {
        it.rounds >= rounds()
            && it.acknowledged > rounds()
            && it.comparisons > it.rounds / 4
            && is_covered(it)
    };
    while !is_enough(runs.tally()) {
        let tally = runs.tally();
        assert!(
            tally.rounds < 10 * rounds(),
            "too little coverage: {tally:?}"
        );
        if let Err(finding) = runs.run() {
            panic!("{finding}");
        }
    }
    if let Err(finding) = runs.compare_at_rest() {
        panic!("{finding}");
    }
    println!("{:?}", runs.tally());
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

fn has_varied_points(tally: &Tally) -> bool {
    tally.points.len() > 5
}

fn covers_encryption(tally: &Tally) -> bool {
    let counts = [
        "conversions",
        "master key rotations",
        "data key rotations",
        "key rings",
        "WAL records",
        "file chunks",
        "history pages",
    ];
    let is_of_keys = |point: &&str| point.starts_with("keys") || point.starts_with("retire");
    has_varied_points(tally)
        && counts.iter().all(|it| tally.encryption.contains_key(it))
        && tally.points.keys().any(is_of_keys)
}

#[test]
fn a_server_killed_at_points_of_the_write_path_loses_nothing() {
    if let Some(storage) = forgetful() {
        run(storage, End::Kill, None, has_varied_points);
    }
}

#[test]
fn a_machine_that_loses_power_loses_nothing_acknowledged() {
    if let Some(storage) = forgetful() {
        run(storage, End::PowerLoss, None, |tally| {
            has_varied_points(tally) && tally.losses_felt > 0
        });
    }
}

#[test]
fn power_losses_during_conversions_and_rotations_lose_nothing_and_repeat_no_nonce() {
    if let Some(storage) = forgetful() {
        let keys = KeyFile::new(Random::new(seed())).expect("a temporary directory");
        run(storage, End::PowerLoss, Some(keys), covers_encryption);
    }
}

#[test]
fn a_server_killed_at_random_on_a_real_disk_loses_nothing() {
    let parent = program();
    let parent = parent.parent().expect("the program is in a directory");
    let storage = Storage::real(parent).expect("a writable target directory");
    run(storage, End::Kill, None, |_| true);
}
