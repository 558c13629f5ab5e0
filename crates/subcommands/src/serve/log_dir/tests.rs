//! Tests complete and interrupted moves of a WAL, and its ownership.

use std::thread;
use std::time::{Duration, Instant};

use super::*;

/// Waits for the lock of an earlier call to be released. A child process that another test is
/// starting shares all open files, and so their locks, until it executes its program.
fn place(data_dir: &Path, log_dir: &Path, notices: &Notices) -> Result<(), LogDirError> {
    let deadline = Instant::now() + Duration::from_secs(10);
    loop {
        match super::place(data_dir, log_dir, notices) {
            Err(LogDirError::Running { .. }) if Instant::now() < deadline => thread::yield_now(),
            result => return result,
        }
    }
}

fn write_files(directory: &Path, files: &[(&str, &str)]) {
    fs::create_dir_all(directory).expect("writable");
    for (name, text) in files {
        fs::write(directory.join(name), text).expect("writable");
    }
}

fn error_text(error: LogDirError) -> String {
    error.to_string()
}

#[test]
fn a_wal_is_moved_completely_and_can_be_moved_again() {
    let disk = tempfile::tempdir().expect("a temporary directory");
    let (data, first, second) = (
        disk.path().join("data"),
        disk.path().join("first"),
        disk.path().join("second"),
    );
    write_files(&data.join(LOG), &[("1.wal", "one"), ("spare-2.wal", "two")]);
    for wanted in [&first, &first, &second] {
        place(&data, wanted, &Notices::default()).expect("moved");
        assert_eq!(fs::read_link(data.join(LOG)).expect("a link"), **wanted);
        assert_eq!(names(wanted).expect("readable"), ["1.wal", "spare-2.wal"]);
        assert_eq!(fs::read(wanted.join("1.wal")).expect("whole"), b"one");
        assert_eq!(names(&data).expect("readable"), [LOCK, LOG]);
    }
    assert_eq!(names(&first).expect("readable"), [""; 0]);
}

#[test]
fn an_interrupted_move_is_restarted() {
    let disk = tempfile::tempdir().expect("a temporary directory");
    let (data, wanted) = (disk.path().join("data"), disk.path().join("log"));
    write_files(&data.join(LOG), &[("1.wal", "one"), ("prepare.tmp", "")]);
    // The partial copy includes a segment that the WAL no longer has.
    write_files(
        &wanted,
        &[("0.wal", "zero"), ("1.wal", "o"), ("prepare.tmp", "")],
    );
    symlink(&wanted, data.join(NEW)).expect("writable");
    place(&data, &wanted, &Notices::default()).expect("moved");
    assert_eq!(fs::read(wanted.join("1.wal")).expect("whole"), b"one");
    assert_eq!(names(&wanted).expect("readable"), ["1.wal", "prepare.tmp"]);
    assert_eq!(names(&data).expect("readable"), [LOCK, LOG]);
}

#[test]
fn a_symlink_to_the_current_wal_directory_causes_no_move() {
    let disk = tempfile::tempdir().expect("a temporary directory");
    let (data, first) = (disk.path().join("data"), disk.path().join("first"));
    write_files(&data.join(LOG), &[("1.wal", "one")]);
    place(&data, &first, &Notices::default()).expect("moved");
    let alias = disk.path().join("alias");
    symlink(&first, &alias).expect("writable");
    place(&data, &alias, &Notices::default()).expect("it is there");
    assert_eq!(names(&first).expect("readable"), ["1.wal"]);
}

#[test]
fn a_non_empty_or_nested_destination_is_rejected_and_nothing_is_moved() {
    let disk = tempfile::tempdir().expect("a temporary directory");
    let (data, wanted) = (disk.path().join("data"), disk.path().join("log"));
    write_files(&data.join(LOG), &[("1.wal", "one")]);
    write_files(&wanted, &[("1.wal", "another's")]);
    let refused = place(&data, &wanted, &Notices::default()).expect_err("not empty");
    assert!(error_text(refused).contains("contains \"1.wal\""));
    let inside = place(&data, &data.join("wal/x"), &Notices::default());
    assert!(error_text(inside.expect_err("inside")).contains("must not be the data directory"));
    assert_eq!(fs::read(data.join("wal/1.wal")).expect("there"), b"one");
    assert_eq!(fs::read(wanted.join("1.wal")).expect("there"), b"another's");
}

/// Creates a data directory and moves its WAL. Returns the data directory and the WAL directory.
fn moved(disk: &Path) -> (PathBuf, PathBuf) {
    let (data, log) = (disk.join("data"), disk.join("log"));
    write_files(&data.join(LOG), &[("1.wal", "one")]);
    place(&data, &log, &Notices::default()).expect("moved");
    (data, log)
}

#[test]
fn a_copied_data_directory_cannot_use_the_wal_of_the_original() {
    let disk = tempfile::tempdir().expect("a temporary directory");
    let (data, log) = moved(disk.path());
    let copy = disk.path().join("copy");
    write_files(&copy, &[]);
    symlink(&log, copy.join(LOG)).expect("writable");
    for refused in [
        check_owner(&copy),
        place(&copy, &log, &Notices::default()),
        place(&copy, &disk.path().join("other"), &Notices::default()),
    ] {
        assert!(error_text(refused.expect_err("a copy")).contains("cp -aL"));
    }
    assert_eq!(names(&log).expect("readable"), ["1.wal"]);

    let retired = disk.path().join("retired");
    fs::rename(&data, &retired).expect("renamed");
    check_owner(&copy).expect("it takes the original's place");
    check_owner(&retired).expect_err("the log is the copy's");
}

#[test]
fn a_remounted_wal_is_relinked_and_an_empty_mount_point_stays_empty() {
    let disk = tempfile::tempdir().expect("a temporary directory");
    let (data, log) = moved(disk.path());
    let elsewhere = disk.path().join("elsewhere");
    fs::rename(&log, &elsewhere).expect("renamed");
    write_files(&log, &[]);
    place(&data, &log, &Notices::default()).expect("the node waits");
    assert_eq!(all_names(&log).expect("readable"), [""; 0]);
    place(&data, &elsewhere, &Notices::default()).expect("found");
    assert_eq!(fs::read(data.join("wal/1.wal")).expect("there"), b"one");
}

#[test]
fn a_wal_is_kept_when_its_data_directory_is_missing() {
    let disk = tempfile::tempdir().expect("a temporary directory");
    let (data, log) = moved(disk.path());
    fs::remove_dir_all(&data).expect("removed");
    let refused = place(&data, &log, &Notices::default()).expect_err("no data");
    assert!(error_text(refused).contains("check that the data disk is mounted"));
    assert_eq!(all_names(&log).expect("readable"), ["1.wal", OWNER]);
}

#[test]
fn the_wal_of_another_program_is_not_moved() {
    let disk = tempfile::tempdir().expect("a temporary directory");
    let data = disk.path().join("data");
    write_files(&data.join(LOG), &[("00000001", "theirs")]);
    write_files(&data, &[("queries.active", "")]);
    place(&data, &disk.path().join("log"), &Notices::default()).expect("the node refuses");
    assert_eq!(all_names(disk.path()).expect("readable"), ["data"]);
    assert_eq!(all_names(&data).expect("readable"), ["queries.active", LOG]);
}
