//! Operations on the engine's files: holding them for a copy, and full compaction on request.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use super::*;

/// The contents of every file, by path.
fn files(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    for entry in std::fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        match path.is_dir() {
            true => found.extend(files(&path)),
            false => drop(found.insert(path.clone(), std::fs::read(path).unwrap())),
        }
    }
    found
}

fn write(engine: &LsmEngine, versions: std::ops::Range<Version>) {
    for version in versions {
        put(engine, version, &version.to_be_bytes(), &[7; 100]);
        if engine.wants_rotation() {
            engine.rotate();
        }
    }
}

#[test]
fn held_files_stay_as_they_are_and_a_copy_of_them_can_be_opened() {
    let (held, free) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (engine, other) = (open(held.path()), open(free.path()));
    write(&engine, 1..500);
    engine.flush_all().unwrap();
    engine.hold_files();
    let before = files(held.path());
    // As a control, the engine whose files are not held gets the same writes and flushes them.
    write(&engine, 500..1_000);
    write(&other, 1..1_000);
    other.flush_all().unwrap();
    assert_eq!(engine.durable_version(), Some(499));
    assert!(files(held.path()) == before, "nothing was written");
    assert_eq!(all(&*engine, 999).len(), 999);

    let copy = tempfile::tempdir().unwrap();
    for (path, content) in &before {
        let path = copy.path().join(path.strip_prefix(held.path()).unwrap());
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, content).unwrap();
    }
    assert_eq!(all(&*open(copy.path()), 499).len(), 499);

    engine.release_files();
    engine.flush_all().unwrap();
    assert_eq!(engine.durable_version(), Some(999));
}

#[test]
fn an_engine_with_held_files_can_be_closed() {
    let dir = tempfile::tempdir().unwrap();
    let engine = open(dir.path());
    engine.hold_files();
    write(&engine, 1..500);
    drop(engine);
    assert!(open(dir.path()).durable_version() < Some(499));
}

#[test]
fn a_requested_full_compaction_drops_all_garbage() {
    let dir = tempfile::tempdir().unwrap();
    let engine = open(dir.path());
    write(&engine, 1..2_000);
    // Too little garbage to trigger an automatic compaction.
    for version in 2_000..2_200_u64 {
        engine.write(version, &[((version - 1_500).to_be_bytes().to_vec(), None)]);
    }
    engine.flush_all().unwrap();
    engine.set_oldest_reader(2_199);
    for _ in 0..2 {
        let wanted = engine.request_full_compaction();
        while engine.stats().full_compactions < wanted {
            std::thread::sleep(Duration::from_millis(1));
        }
    }
    // The extra entry is the durable-version marker.
    assert_eq!(engine.stats().entries, 1_999 - 200 + 1);
    assert_eq!(all(&*engine, 2_199).len(), 1_999 - 200);
}

#[test]
fn foreign_files_are_ignored_and_kept() {
    let dir = tempfile::tempdir().unwrap();
    let names = [
        ".nfs0001",
        ".DS_Store",
        "version",
        "v1.bak",
        "007",
        "+1",
        "lost+found/#12",
    ];
    let mut foreign = Vec::new();
    for place in [dir.path().to_owned(), dir.path().join("tables")] {
        std::fs::create_dir_all(place.join("lost+found")).unwrap();
        foreign.extend(names.map(|name| place.join(name)));
    }
    for path in &foreign {
        std::fs::write(path, "foreign").unwrap();
    }
    let engine = open(dir.path());
    write(&engine, 1..100);
    engine.flush_all().unwrap();
    drop(engine);
    let leftovers = ["tables/99999", "v99999", "current.new"].map(|name| dir.path().join(name));
    for path in &leftovers {
        std::fs::write(path, "interrupted").unwrap();
    }
    assert_eq!(all(&*open(dir.path()), 99).len(), 99);
    crate::verify(dir.path()).unwrap();
    assert!(foreign.iter().all(|path| path.exists()));
    assert!(!leftovers.iter().any(|path| path.exists()));
}
