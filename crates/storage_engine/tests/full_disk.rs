//! Fills a real file system under the engine: flushes and compactions must wait for free space,
//! leak no files, and resume. The tests report a skip if they cannot mount a small file system.

#![cfg(target_os = "linux")]
#![allow(clippy::unwrap_used)]

use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver};
use std::time::Duration;

use storage_engine::{Engine, LsmEngine, Options, StorageFault, verify};

const DISK_MIB: u64 = 8;
const VALUE_BYTES: usize = 4 << 10;
const TIMEOUT: Duration = Duration::from_secs(60);

/// A tmpfs mount; unmounted when dropped.
struct SmallDisk(PathBuf);

impl SmallDisk {
    fn mount(directory: &Path) -> Option<SmallDisk> {
        let size = format!("size={DISK_MIB}m");
        let mount = Command::new("mount")
            .args(["-t", "tmpfs", "-o", &size, "none"])
            .arg(directory)
            .output();
        match mount {
            Ok(mount) if mount.status.success() => Some(SmallDisk(directory.to_owned())),
            failed => {
                test_support::skip(format!("cannot mount a file system: {failed:?}"));
                None
            }
        }
    }

    fn engine(&self) -> PathBuf {
        self.0.join("engine")
    }

    /// Fills the disk, leaving `free_bytes` free.
    fn fill(&self, free_bytes: usize) {
        let mut file = File::create(self.0.join("filler")).unwrap();
        let mut block = vec![1; 64 << 10];
        while !block.is_empty() {
            if file.write_all(&block).is_err() {
                block.truncate(block.len() / 2);
            }
        }
        let full = file.metadata().unwrap().len();
        file.set_len(full.saturating_sub(free_bytes as u64))
            .unwrap();
    }

    fn free_space(&self) {
        std::fs::remove_file(self.0.join("filler")).unwrap();
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        Command::new("umount").arg("-l").arg(&self.0).status().ok();
    }
}

enum Event {
    Full(Option<String>),
    Fault(StorageFault),
}

fn open(disk: &SmallDisk) -> (Arc<LsmEngine>, Receiver<Event>) {
    let (told, hears) = mpsc::channel();
    let (full, fault) = (told.clone(), told);
    let options = Options {
        memtable_bytes: 1 << 20,
        table_bytes: 256 << 10,
        level_0_tables_max: 2,
        on_full: Box::new(move |what| drop(full.send(Event::Full(what.map(str::to_owned))))),
        on_fault: Box::new(move |what| drop(fault.send(Event::Fault(what)))),
        ..Options::default()
    };
    (LsmEngine::open(&disk.engine(), options).unwrap(), hears)
}

fn value(version: u64) -> Vec<u8> {
    let noise = |at: u64| ((at ^ version).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 56) as u8;
    (0..VALUE_BYTES as u64).map(noise).collect()
}

/// Writes one memtable and seals it.
fn write(engine: &LsmEngine, version: u64) {
    for key in 0..200_u64 {
        let key = (version << 32 | key).to_be_bytes().to_vec();
        engine.write(version, &[(key, Some(value(version)))]);
    }
    engine.rotate();
}

fn expect(engine: &LsmEngine, versions: std::ops::RangeInclusive<u64>) {
    for version in versions {
        let key = (version << 32 | 77).to_be_bytes();
        let found = engine.get(&key, u64::MAX - 1).unwrap();
        assert_eq!(found.unwrap().to_vec(), value(version));
    }
}

fn next_on_full_event(hears: &Receiver<Event>) -> Option<String> {
    match hears.recv_timeout(TIMEOUT).unwrap() {
        Event::Full(what) => what,
        Event::Fault(fault) => panic!("{fault}"),
    }
}

/// Waits until everything written is durable.
fn wait_flushed(engine: &LsmEngine, version: u64) {
    let start = std::time::Instant::now();
    while engine.durable_version() != Some(version) {
        assert!(start.elapsed() < TIMEOUT, "{:?}", engine.stats());
        std::thread::yield_now();
    }
}

#[test]
fn a_flush_on_a_full_disk_is_retried_and_leaks_no_files() {
    let directory = tempfile::tempdir().unwrap();
    let Some(disk) = SmallDisk::mount(directory.path()) else {
        return;
    };
    let (engine, hears) = open(&disk);
    write(&engine, 1);
    engine.flush_all().unwrap();
    disk.fill(300 << 10);
    write(&engine, 2);
    let what = next_on_full_event(&hears).expect("the disk is full");
    assert!(what.contains("No space left on device"), "{what}");
    let fault = engine.flush_all().unwrap_err();
    assert!(fault.is_disk_full(), "{fault}");
    write(&engine, 3);
    expect(&engine, 1..=3);
    assert_eq!(engine.durable_version(), Some(1));
    // The flush is retried, and failed attempts must not leak space.
    disk.free_space();
    assert_eq!(next_on_full_event(&hears), None);
    wait_flushed(&engine, 3);
    expect(&engine, 1..=3);
    engine.compact_all().unwrap();
    let listed = verify(&disk.engine()).unwrap().tables;
    let tables = std::fs::read_dir(disk.engine().join("tables")).unwrap();
    assert_eq!(tables.count() as u64, listed, "no table is left over");
    drop(engine);
    let (engine, _hears) = open(&disk);
    assert_eq!(engine.durable_version(), Some(3));
    expect(&engine, 1..=3);
}

#[test]
fn a_crash_on_a_full_disk_preserves_the_durable_state() {
    let directory = tempfile::tempdir().unwrap();
    let Some(disk) = SmallDisk::mount(directory.path()) else {
        return;
    };
    let (engine, hears) = open(&disk);
    write(&engine, 1);
    engine.flush_all().unwrap();
    disk.fill(100 << 10);
    write(&engine, 2);
    assert!(next_on_full_event(&hears).is_some());
    // Sealed but unflushed memtables are lost, as after `kill -9`.
    drop(engine);
    let (engine, hears) = open(&disk);
    assert_eq!(engine.durable_version(), Some(1));
    expect(&engine, 1..=1);
    write(&engine, 2);
    assert!(next_on_full_event(&hears).is_some(), "it is still full");
    disk.free_space();
    wait_flushed(&engine, 2);
    expect(&engine, 1..=2);
    verify(&disk.engine()).unwrap();
}

#[test]
fn a_compaction_on_a_full_disk_loses_nothing_and_blocks_no_flush() {
    let directory = tempfile::tempdir().unwrap();
    let Some(disk) = SmallDisk::mount(directory.path()) else {
        return;
    };
    let (engine, hears) = open(&disk);
    write(&engine, 1);
    engine.flush_all().unwrap();
    // Leave enough space to flush another memtable, but not to compact all tables.
    disk.fill(1 << 20);
    write(&engine, 2);
    wait_flushed(&engine, 2);
    let fault = engine.compact_all().unwrap_err();
    assert!(fault.to_string().contains("No space left"), "{fault}");
    expect(&engine, 1..=2);
    disk.free_space();
    write(&engine, 3);
    wait_flushed(&engine, 3);
    engine.compact_all().unwrap();
    expect(&engine, 1..=3);
    assert!(hears.try_iter().all(|told| matches!(told, Event::Full(_))));
    drop(engine);
    verify(&disk.engine()).unwrap();
}
