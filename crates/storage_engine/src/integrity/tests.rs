use std::ops::Bound;
use std::path::PathBuf;
use std::time::Duration;

use super::*;
use crate::{Engine, LsmEngine, Options, TableFormat};

fn options() -> Options {
    Options {
        memtable_bytes: 1 << 10,
        level_0_tables_max: 2,
        table_bytes: 4 << 10,
        ..Options::default()
    }
}

/// Creates an engine with several tables, and closes it.
fn filled(dir: &Path) {
    filled_in(dir, TableFormat::Legacy);
}

fn filled_in(dir: &Path, format: TableFormat) {
    let engine = LsmEngine::open(dir, options()).unwrap();
    if format == TableFormat::Current {
        engine.upgrade_format();
    }
    for version in 1..=200_u64 {
        let key = format!("key {:03}", version % 120).into_bytes();
        engine.write(version, &[(key, Some(vec![version as u8; 40]))]);
        if version % 50 == 0 {
            engine.flush_all().unwrap();
        }
    }
    engine.flush_all().unwrap();
}

fn flip(path: &Path, at: usize) {
    let mut bytes = std::fs::read(path).unwrap();
    bytes[at] ^= 0x20;
    std::fs::write(path, bytes).unwrap();
}

fn files(dir: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.extend(files(&path));
        } else {
            found.push(path);
        }
    }
    found.sort();
    found
}

fn copy(from: &Path, to: &Path) {
    for file in files(from) {
        let target = to.join(file.strip_prefix(from).unwrap());
        std::fs::create_dir_all(target.parent().unwrap()).unwrap();
        std::fs::copy(&file, target).unwrap();
    }
}

type Pairs = Vec<(Vec<u8>, Vec<u8>)>;

/// Reads all data by point lookups, by a reverse scan, and again after a full compaction.
fn read_all(engine: &Arc<LsmEngine>) -> Result<Pairs, StorageFault> {
    for version in 0..120 {
        engine.get(format!("key {version:03}").as_bytes(), 200)?;
    }
    for entry in engine.range(Bound::Unbounded, Bound::Unbounded, 200).rev() {
        entry?;
    }
    engine.compact_all()?;
    let entries = engine.range(Bound::Unbounded, Bound::Unbounded, 200);
    entries
        .map(|entry| entry.map(|(key, value)| (key.to_vec(), value.to_vec())))
        .collect()
}

#[test]
fn empty_and_intact_engines_pass_verification() {
    let dir = tempfile::tempdir().unwrap();
    assert_eq!(verify(dir.path()).unwrap(), VerifiedTables::default());
    filled(dir.path());
    let verified = verify(dir.path()).unwrap();
    assert!(verified.tables > 0 && verified.bytes > 1000, "{verified:?}");
}

#[test]
fn a_flipped_byte_is_found_wherever_it_is() {
    flip_bytes(TableFormat::Current);
}

#[test]
fn a_flipped_byte_is_found_in_format_3() {
    flip_bytes(TableFormat::Legacy);
}

/// Corrupts bytes of each file in turn. Reads must never panic or return wrong data.
fn flip_bytes(format: TableFormat) {
    let source = tempfile::tempdir().unwrap();
    filled_in(source.path(), format);
    let expected = {
        let dir = tempfile::tempdir().unwrap();
        copy(source.path(), dir.path());
        read_all(&LsmEngine::open(dir.path(), options()).unwrap()).unwrap()
    };
    for file in files(source.path()) {
        let name = file.strip_prefix(source.path()).unwrap();
        let len = std::fs::metadata(&file).unwrap().len() as usize;
        for at in (0..len)
            .step_by(len / 60 + 1)
            .chain(len.saturating_sub(150)..len)
        {
            let dir = tempfile::tempdir().unwrap();
            copy(source.path(), dir.path());
            flip(&dir.path().join(name), at);
            if let Ok(engine) = LsmEngine::open(dir.path(), options())
                && let Ok(found) = read_all(&engine)
            {
                assert_eq!(found, expected, "{} at {at}", name.display());
            }
            copy(source.path(), dir.path());
            flip(&dir.path().join(name), at);
            let error = verify(dir.path())
                .expect_err("a flipped byte is found")
                .to_string();
            assert!(error.contains(&*name.to_string_lossy()), "{error}");
        }
    }
}

#[test]
fn a_refused_open_changes_nothing() {
    let dir = tempfile::tempdir().unwrap();
    filled(dir.path());
    let list = files(dir.path())
        .into_iter()
        .find(|path| path.file_name().unwrap().to_string_lossy().starts_with('v'))
        .unwrap();
    flip(&list, 10);
    let before = files(dir.path());
    let error = LsmEngine::open(dir.path(), options()).err().unwrap();
    assert!(matches!(error, StorageFault::Damaged { .. }), "{error}");
    assert_eq!(files(dir.path()), before);
}

#[test]
fn a_truncated_or_missing_table_is_reported_with_its_path() {
    let formats = [TableFormat::Legacy, TableFormat::Current];
    for (format, remove) in formats.into_iter().flat_map(|it| [(it, false), (it, true)]) {
        let dir = tempfile::tempdir().unwrap();
        filled_in(dir.path(), format);
        let table = files(&dir.path().join("tables")).remove(0);
        if remove {
            std::fs::remove_file(&table).unwrap();
        } else {
            let bytes = std::fs::read(&table).unwrap();
            std::fs::write(&table, &bytes[..bytes.len() / 2]).unwrap();
        }
        let error = LsmEngine::open(dir.path(), options()).err().unwrap();
        assert!(matches!(error, StorageFault::Damaged { .. }), "{error}");
        assert!(
            error.to_string().contains(&*table.to_string_lossy()),
            "{error}"
        );
        assert!(verify(dir.path()).is_err());
    }
}

/// Writes a table of many blocks and corrupts one in the middle, because opening the engine reads
/// the first block and the index.
fn write_corrupt_table(dir: &Path) {
    let engine = LsmEngine::open(dir, Options::default()).unwrap();
    let noise = |version: u64| -> Vec<u8> {
        let mixed = |at: u64| (version * 1000 + at).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        (0..2000).map(|at| (mixed(at) >> 56) as u8).collect()
    };
    for version in 1..=200_u64 {
        let key = format!("key {version:03}").into_bytes();
        engine.write(version, &[(key, Some(noise(version)))]);
    }
    engine.flush_all().unwrap();
    drop(engine);
    for table in files(&dir.join("tables")) {
        let len = std::fs::metadata(&table).unwrap().len() as usize;
        flip(&table, len / 2);
    }
}

fn open_with_fault_channel(
    dir: &Path,
) -> (Arc<LsmEngine>, std::sync::mpsc::Receiver<StorageFault>) {
    let (told, faults) = std::sync::mpsc::channel();
    let options = Options {
        on_fault: Box::new(move |fault| told.send(fault).unwrap()),
        ..Options::default()
    };
    (LsmEngine::open(dir, options).unwrap(), faults)
}

#[test]
fn corruption_found_by_a_read_is_reported_once_with_the_file_path() {
    let dir = tempfile::tempdir().unwrap();
    write_corrupt_table(dir.path());
    let (engine, faults) = open_with_fault_channel(dir.path());
    let read = |version: u64| engine.get(format!("key {version:03}").as_bytes(), 200);
    let met = (1..=200).find_map(|version| read(version).err()).unwrap();
    assert!(
        met.is_damage() && met.to_string().contains("/tables/"),
        "{met}"
    );
    let told = faults.recv_timeout(Duration::from_secs(60)).unwrap();
    assert!(
        told.is_damage() && told.to_string().contains("/tables/"),
        "{told}"
    );
    drop(engine);
    assert!(faults.recv().is_err(), "told once");
}

#[test]
fn background_verification_finds_corruption_in_unread_blocks() {
    let dir = tempfile::tempdir().unwrap();
    write_corrupt_table(dir.path());
    let (_engine, faults) = open_with_fault_channel(dir.path());
    let fault = faults.recv_timeout(Duration::from_secs(60)).unwrap();
    assert!(fault.to_string().contains("verification"), "{fault}");
    assert!(fault.is_damage(), "{fault}");
}

/// A loop of symbolic links makes the open fail. Provoking `EMFILE` instead would affect the other
/// tests in the process.
#[test]
fn a_failure_to_open_a_table_is_an_io_error_not_corruption() {
    let dir = tempfile::tempdir().unwrap();
    write_corrupt_table(dir.path());
    let table = files(&dir.path().join("tables")).remove(0);
    std::fs::remove_file(&table).unwrap();
    std::os::unix::fs::symlink(&table, &table).unwrap();
    let fault = verify(dir.path()).unwrap_err();
    assert!(matches!(fault, StorageFault::Io { .. }), "{fault}");
}

#[test]
fn a_table_under_the_name_of_another_is_reported_and_nothing_is_removed() {
    let dir = tempfile::tempdir().unwrap();
    filled(dir.path());
    let store = TableStore::new(Arc::new(OsDisk), dir.path(), 0, None);
    let manifest = manifest::read(&store).unwrap().unwrap();
    let listed = &store.path(manifest.tables().next().unwrap().id);
    let other = tempfile::tempdir().unwrap();
    write_corrupt_table(other.path());
    let foreign = files(&other.path().join("tables")).remove(0);
    assert_ne!(foreign.file_name(), listed.file_name());
    std::fs::copy(foreign, listed).unwrap();
    let before = files(dir.path());
    let fault = LsmEngine::open(dir.path(), options()).err().unwrap();
    assert!(fault.is_damage(), "{fault}");
    let expected = format!("{}: this file holds SSTable", listed.display());
    assert!(fault.to_string().contains(&expected), "{fault}");
    assert_eq!(files(dir.path()), before);
}
