//! Every target under seeded mutations, bounded. `FUZZ_ROUNDS` and `FUZZ_SEED` ask for more, or for others;
//! `FUZZ_TARGET` selects the targets whose names begin with it.

use fuzz_targets::{Mutator, TARGETS, Target};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

const ROUNDS: u64 = 400;
/// What all targets together may ever ask of the machine: a length that lies must not be believed.
const MEMORY_BYTES_MAX: u64 = 4 << 30;
/// What one run may hold at a time: a fixed amount, and more for each byte of its input.
const RUN_BYTES_MAX: u64 = 4 << 20;
const RUN_BYTES_PER_INPUT_BYTE_MAX: u64 = 1_024;

/// Of backups and archive files.
const FILE_HEADER_BYTES: usize = 64;
/// Offsets of the first block in an input, which begins with the length of its first file.
const ARCHIVE_BLOCK_AT: usize = 4 + FILE_HEADER_BYTES;
const HISTORY_BLOCK_AT: usize = 4 + 32;

fn asked(name: &str, default: u64) -> u64 {
    let asked = std::env::var(name).ok();
    asked.and_then(|text| text.parse().ok()).unwrap_or(default)
}

fn run(target: &Target, data: &[u8]) -> bool {
    let digits = || -> String { hex::encode(data) };
    let mut accepted = None;
    let allocated = allocation_counter::measure(|| {
        accepted = std::panic::catch_unwind(|| (target.run)(data)).ok();
    });
    let accepted = accepted.unwrap_or_else(|| panic!("{} panicked over {}", target.name, digits()));
    assert!(
        allocated.bytes_max <= RUN_BYTES_MAX + RUN_BYTES_PER_INPUT_BYTE_MAX * data.len() as u64,
        "{} allocated {} bytes for {}",
        target.name,
        allocated.bytes_max,
        digits()
    );
    accepted
}

#[test]
fn decoders_refuse_or_accept_and_do_nothing_else() {
    let limit = Rlimit {
        current: Some(MEMORY_BYTES_MAX),
        ..getrlimit(Resource::As)
    };
    // A macOS process starts with hundreds of GiB of address space.
    if cfg!(target_os = "linux") {
        setrlimit(Resource::As, limit).expect("a limit can be lowered");
    }
    let (rounds, seed) = (asked("FUZZ_ROUNDS", ROUNDS), asked("FUZZ_SEED", 1));
    let prefix = std::env::var("FUZZ_TARGET").unwrap_or_default();
    let is_selected = |target: &Target| target.name.starts_with(&prefix);
    assert!(
        TARGETS.iter().any(is_selected),
        "no target begins with {prefix}"
    );
    for (at, target) in TARGETS.iter().enumerate().filter(|(_, it)| is_selected(it)) {
        let seeds = (target.seeds)();
        for bytes in &seeds {
            assert!(
                run(target, bytes),
                "{}: right bytes are accepted",
                target.name
            );
        }
        let mut mutator = Mutator::new(seed.wrapping_mul(1_000).wrapping_add(at as u64));
        let mut accepted = 0;
        for round in 0..rounds {
            let data = match round % 8 {
                0 => mutator.random(),
                _ => mutator.mutate(&seeds),
            };
            accepted += u64::from(run(target, &data));
        }
        println!("{}: {accepted} of {rounds} accepted", target.name);
        assert!(accepted < rounds, "{}: something is refused", target.name);
    }
}

/// Runs a target on its last seed, with the bytes at each offset replaced.
fn run_forged(name: &str, fields: &[(usize, &[u8])]) -> bool {
    let (target, mut data) = last_seed(name);
    for (at, field) in fields {
        data[*at..][..field.len()].copy_from_slice(field);
    }
    run(target, &data)
}

fn last_seed(name: &str) -> (&'static Target, Vec<u8>) {
    let target = TARGETS.iter().find(|target| target.name == name);
    let target = target.expect("a target has this name");
    (target, (target.seeds)().pop().expect("it has seeds"))
}

#[test]
fn a_false_decompressed_length_is_not_allocated() {
    let length = (20_u32 << 20).to_le_bytes();
    assert!(!run_forged(
        "backup_resealed",
        &[(FILE_HEADER_BYTES + 8, &length)]
    ));
    assert!(!run_forged(
        "archive_resealed",
        &[(ARCHIVE_BLOCK_AT + 24, &length)]
    ));
}

#[test]
fn indexes_and_terms_that_would_overflow_are_rejected() {
    assert!(!run_forged("backup_resealed", &[(40, &[0xff; 8])]));
    let all_indexes = [
        (ARCHIVE_BLOCK_AT + 8, &[0; 8][..]),
        (ARCHIVE_BLOCK_AT + 16, &[0xff; 8]),
    ];
    assert!(!run_forged("archive_resealed", &all_indexes));
}

#[test]
fn a_history_whose_blocks_are_out_of_order_is_not_served() {
    let until = (HISTORY_BLOCK_AT + 16, &1_000_u64.to_le_bytes()[..]);
    assert!(!run_forged("change_history_resealed", &[until]));
}

#[test]
fn a_corrupt_time_in_the_history_does_not_overflow_its_age() {
    let (_, seed) = last_seed("change_history");
    let second_file_at = 4 + u32::from_le_bytes(*seed.first_chunk().expect("a length")) as usize;
    let first_ms = (
        second_file_at + HISTORY_BLOCK_AT + 24,
        &i64::MIN.to_le_bytes()[..],
    );
    assert!(!run_forged("change_history", &[first_ms]));
}
