//! Tests complete and interrupted moves of a WAL, and its ownership.

use super::*;

fn written(directory: &Path, files: &[(&str, &str)]) {
    fs::create_dir_all(directory).expect("writable");
    for (name, text) in files {
        fs::write(directory.join(name), text).expect("writable");
    }
}

fn said(error: LogDirError) -> String {
    error.to_string()
}

#[test]
fn a_log_is_moved_whole_and_back_again_to_another_disk() {
    let disk = tempfile::tempdir().expect("a temporary directory");
    let (data, first, second) = (
        disk.path().join("data"),
        disk.path().join("first"),
        disk.path().join("second"),
    );
    written(&data.join(LOG), &[("1.wal", "one"), ("spare-2.wal", "two")]);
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
fn an_attempt_that_was_cut_short_is_made_again() {
    let disk = tempfile::tempdir().expect("a temporary directory");
    let (data, wanted) = (disk.path().join("data"), disk.path().join("log"));
    written(&data.join(LOG), &[("1.wal", "one"), ("prepare.tmp", "")]);
    // The partial copy includes a segment that the WAL no longer has.
    written(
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
fn the_same_place_by_another_name_is_the_same_place() {
    let disk = tempfile::tempdir().expect("a temporary directory");
    let (data, first) = (disk.path().join("data"), disk.path().join("first"));
    written(&data.join(LOG), &[("1.wal", "one")]);
    place(&data, &first, &Notices::default()).expect("moved");
    let alias = disk.path().join("alias");
    symlink(&first, &alias).expect("writable");
    place(&data, &alias, &Notices::default()).expect("it is there");
    assert_eq!(names(&first).expect("readable"), ["1.wal"]);
}

#[test]
fn a_strangers_directory_is_refused_and_nothing_moved() {
    let disk = tempfile::tempdir().expect("a temporary directory");
    let (data, wanted) = (disk.path().join("data"), disk.path().join("log"));
    written(&data.join(LOG), &[("1.wal", "one")]);
    written(&wanted, &[("1.wal", "another's")]);
    let refused = place(&data, &wanted, &Notices::default()).expect_err("not empty");
    assert!(said(refused).contains("contains \"1.wal\""));
    let inside = place(&data, &data.join("wal/x"), &Notices::default());
    assert!(said(inside.expect_err("inside")).contains("must not be the data directory"));
    assert_eq!(fs::read(data.join("wal/1.wal")).expect("there"), b"one");
    assert_eq!(fs::read(wanted.join("1.wal")).expect("there"), b"another's");
}

/// Creates a data directory and moves its WAL. Returns the data directory and the WAL directory.
fn moved(disk: &Path) -> (PathBuf, PathBuf) {
    let (data, log) = (disk.join("data"), disk.join("log"));
    written(&data.join(LOG), &[("1.wal", "one")]);
    place(&data, &log, &Notices::default()).expect("moved");
    (data, log)
}

#[test]
fn a_copy_leaves_the_log_of_its_original_alone() {
    let disk = tempfile::tempdir().expect("a temporary directory");
    let (data, log) = moved(disk.path());
    let copy = disk.path().join("copy");
    written(&copy, &[]);
    symlink(&log, copy.join(LOG)).expect("writable");
    for refused in [
        check_owner(&copy),
        place(&copy, &log, &Notices::default()),
        place(&copy, &disk.path().join("other"), &Notices::default()),
    ] {
        assert!(said(refused.expect_err("a copy")).contains("cp -aL"));
    }
    assert_eq!(names(&log).expect("readable"), ["1.wal"]);

    let retired = disk.path().join("retired");
    fs::rename(&data, &retired).expect("renamed");
    check_owner(&copy).expect("it takes the original's place");
    check_owner(&retired).expect_err("the log is the copy's");
}

#[test]
fn a_disk_that_is_mounted_elsewhere_is_found_and_a_bare_mount_point_stays_empty() {
    let disk = tempfile::tempdir().expect("a temporary directory");
    let (data, log) = moved(disk.path());
    let elsewhere = disk.path().join("elsewhere");
    fs::rename(&log, &elsewhere).expect("renamed");
    written(&log, &[]);
    place(&data, &log, &Notices::default()).expect("the node waits");
    assert_eq!(all_names(&log).expect("readable"), [""; 0]);
    place(&data, &elsewhere, &Notices::default()).expect("found");
    assert_eq!(fs::read(data.join("wal/1.wal")).expect("there"), b"one");
}

#[test]
fn a_log_is_kept_while_its_data_are_missing() {
    let disk = tempfile::tempdir().expect("a temporary directory");
    let (data, log) = moved(disk.path());
    fs::remove_dir_all(&data).expect("removed");
    let refused = place(&data, &log, &Notices::default()).expect_err("no data");
    assert!(said(refused).contains("check that the data disk is mounted"));
    assert_eq!(all_names(&log).expect("readable"), ["1.wal", OWNER]);
}

#[test]
fn the_log_of_another_program_is_not_moved() {
    let disk = tempfile::tempdir().expect("a temporary directory");
    let data = disk.path().join("data");
    written(&data.join(LOG), &[("00000001", "theirs")]);
    written(&data, &[("queries.active", "")]);
    place(&data, &disk.path().join("log"), &Notices::default()).expect("the node refuses");
    assert_eq!(all_names(disk.path()).expect("readable"), ["data"]);
    assert_eq!(all_names(&data).expect("readable"), ["queries.active", LOG]);
}
