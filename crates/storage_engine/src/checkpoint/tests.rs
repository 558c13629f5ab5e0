use std::collections::BTreeMap;
use std::ops::Bound::Unbounded;
use std::path::Path;

use parking_lot::Mutex;
use platform::{SimulatedDisk, mix64};

use super::*;
use crate::{Engine, LsmEngine, Options};

const SOURCE: &str = "/source";
const INCOMING: &str = "/incoming";
const COPY: &str = "/copy";

type State = BTreeMap<Vec<u8>, Vec<u8>>;

fn state_of(engine: &dyn Engine, version: Version) -> State {
    let entries = engine.range(Unbounded, Unbounded, version);
    let owned = |(key, value): (Slice, Slice)| (key.to_vec(), value.to_vec());
    entries.map(|entry| owned(entry.unwrap())).collect()
}

struct Source {
    disk: SimulatedDisk,
    engine: Arc<LsmEngine>,
    version: Version,
    faults: Arc<Mutex<Vec<StorageFault>>>,
}

impl Source {
    /// Builds a tree with several tiers and tables, in both formats.
    fn new() -> Self {
        let (disk, faults) = (SimulatedDisk::new(1), Arc::new(Mutex::new(Vec::new())));
        let reported = faults.clone();
        let options = Options {
            table_bytes: 2 << 10,
            level_0_tables_max: 2,
            on_fault: Box::new(move |fault| reported.lock().push(fault)),
            ..Options::default()
        };
        let engine = LsmEngine::open_stepped(disk.clone(), Path::new(SOURCE), options).unwrap();
        let mut source = Source {
            disk,
            engine,
            version: 0,
            faults,
        };
        source.write(20);
        source.engine.upgrade_format();
        source.write(2);
        source
    }

    /// Overwrites and deletes keys, and flushes and compacts after each round.
    fn write(&mut self, rounds: u64) {
        for _ in 0..rounds {
            for _ in 0..100 {
                self.version += 1;
                let random = mix64(self.version);
                let key = format!("k{}", random % 1500).into_bytes();
                let value = (0..10).flat_map(|it| mix64(random ^ it).to_le_bytes());
                let value = (!random.is_multiple_of(11)).then(|| value.collect());
                self.engine.write(self.version, &[(key, value)]);
            }
            self.engine.set_oldest_reader(self.version);
            self.engine.flush_all().unwrap();
            while self.engine.compaction_step(4 << 10).unwrap() {}
        }
    }

    fn chunks(&self, receiver: &CheckpointReceiver) -> CheckpointChunks {
        let checkpoint = self.engine.checkpoint().unwrap();
        checkpoint.into_chunks(&receiver.progress())
    }

    fn table_files(&self) -> u64 {
        self.disk.files(&Path::new(SOURCE).join("tables")).len() as u64
    }
}

fn receiver(disk: &SimulatedDisk) -> CheckpointReceiver {
    CheckpointReceiver::open(disk.clone(), Path::new(INCOMING)).unwrap()
}

/// Receives the remaining chunks, simulates a power loss, and opens the copy.
fn complete(
    disk: &SimulatedDisk,
    mut receiver: CheckpointReceiver,
    chunks: CheckpointChunks,
) -> (Version, State) {
    chunks.for_each(|chunk| receiver.chunk(&chunk.unwrap()).unwrap());
    receiver.finish(Path::new(COPY)).unwrap();
    disk.crash();
    assert_eq!(disk.files(Path::new(INCOMING)), []);
    crate::verify_on(disk.clone(), Path::new(COPY)).unwrap();
    let copy = LsmEngine::open_stepped(disk.clone(), Path::new(COPY), Options::default()).unwrap();
    let version = copy.durable_version().unwrap();
    (version, state_of(&*copy, version))
}

#[test]
fn a_copy_has_the_durable_state_although_compaction_replaces_the_files() {
    let (mut source, disk) = (Source::new(), SimulatedDisk::new(2));
    let expected = (source.version, state_of(&*source.engine, source.version));
    source.version += 1;
    let unflushed = (b"new".to_vec(), Some(vec![1]));
    source.engine.write(source.version, &[unflushed]);
    let checkpoint = source.engine.checkpoint().unwrap();
    assert_eq!(checkpoint.version(), expected.0);
    assert_eq!(checkpoint.get(b"new").unwrap(), None);

    let chunks = checkpoint.into_chunks(&[]);
    source.write(10);
    source.engine.compact_all().unwrap();
    assert!(source.table_files() > source.engine.stats().tables);
    assert_eq!(complete(&disk, receiver(&disk), chunks), expected);
    assert_eq!(source.table_files(), source.engine.stats().tables);
}

#[test]
fn a_deleted_prefix_stays_deleted_in_a_copy() {
    let (source, disk) = (Source::new(), SimulatedDisk::new(2));
    source.engine.delete_prefix(source.version + 1, b"k1");
    source.engine.flush_all().unwrap();
    let receiver = receiver(&disk);
    let chunks = source.chunks(&receiver);
    let (_, state) = complete(&disk, receiver, chunks);
    assert!(!state.is_empty() && !state.keys().any(|key| key.starts_with(b"k1")));
}

#[test]
fn after_a_power_loss_at_any_chunk_only_incomplete_tables_are_sent_again() {
    let source = Source::new();
    let expected = (source.version, state_of(&*source.engine, source.version));
    let count = source.engine.checkpoint().unwrap().into_chunks(&[]).count();
    assert!(count > 30, "{count} chunks");
    for received in 0..=count {
        let disk = SimulatedDisk::new(received as u64);
        let mut first = receiver(&disk);
        for chunk in source.chunks(&first).take(received) {
            first.chunk(&chunk.unwrap()).unwrap();
        }
        let files = disk.files(Path::new(INCOMING));
        let files = files.iter().filter(|(path, _)| !path.ends_with("partial"));
        let complete_bytes: u64 = files.map(|(_, bytes)| bytes).sum();
        disk.crash();
        let second = receiver(&disk);
        let chunks = source.chunks(&second);
        assert_eq!(chunks.done_bytes(), complete_bytes);
        assert_eq!(complete(&disk, second, chunks), expected);
    }
}

#[test]
fn a_later_checkpoint_reuses_the_tables_that_it_still_has() {
    let (mut source, disk) = (Source::new(), SimulatedDisk::new(2));
    let mut first = receiver(&disk);
    for chunk in source.chunks(&first) {
        first.chunk(&chunk.unwrap()).unwrap();
    }
    source.write(1);
    let second = receiver(&disk);
    let chunks = source.chunks(&second);
    assert!(chunks.done_bytes() > first.bytes() / 2);
    let expected = (source.version, state_of(&*source.engine, source.version));
    assert_eq!(complete(&disk, second, chunks), expected);
}

#[test]
fn the_tables_of_another_checkpoint_are_deleted() {
    let (mut source, disk) = (Source::new(), SimulatedDisk::new(2));
    let mut first = receiver(&disk);
    for chunk in source.chunks(&first) {
        first.chunk(&chunk.unwrap()).unwrap();
    }
    source.write(1);
    source.engine.compact_all().unwrap();
    let second = receiver(&disk);
    let chunks = source.chunks(&second);
    assert_eq!(chunks.done_bytes(), 0);
    assert_eq!(complete(&disk, second, chunks).0, source.version);
}

#[test]
fn the_sender_reports_its_corrupt_table_instead_of_sending_it() {
    let (source, disk) = (Source::new(), SimulatedDisk::new(2));
    let (path, bytes) = &source.disk.files(&Path::new(SOURCE).join("tables"))[3];
    source.disk.corrupt(path, bytes / 2, 4);
    let mut receiver = receiver(&disk);
    let mut chunks: Vec<_> = source.chunks(&receiver).collect();
    let fault = chunks.pop().unwrap().unwrap_err();
    assert!(fault.is_damage() && fault.to_string().contains(path.to_str().unwrap()));
    assert!(source.faults.lock()[0].is_damage());
    for chunk in chunks {
        receiver.chunk(&chunk.unwrap()).unwrap();
    }
    let finished = receiver.finish(Path::new(COPY));
    assert!(matches!(finished, Err(ReceiveError::Invalid(_))));
}

#[test]
fn a_changed_or_missing_chunk_is_rejected_and_the_next_stream_succeeds() {
    let source = Source::new();
    let expected = (source.version, state_of(&*source.engine, source.version));
    let chunks = source.engine.checkpoint().unwrap().into_chunks(&[]);
    let chunks: Vec<Vec<u8>> = chunks.map(Result::unwrap).collect();
    for case in 0..3 * chunks.len() {
        let (mut stream, at) = (chunks.clone(), case / 3);
        let random = mix64(case as u64) as usize;
        let length = stream[at].len();
        match case % 3 {
            0 => drop(stream.remove(at)),
            1 => stream[at][random % length] ^= 1 << (random >> 32 & 7),
            _ => stream[at].truncate(random % length),
        }
        let disk = SimulatedDisk::new(2);
        let mut first = receiver(&disk);
        let outcome = stream.iter().try_for_each(|chunk| first.chunk(chunk));
        let outcome = outcome.and_then(|()| first.finish(Path::new(COPY)));
        assert!(outcome.is_err(), "case {case}");
        let second = receiver(&disk);
        let chunks = source.chunks(&second);
        assert_eq!(complete(&disk, second, chunks), expected, "case {case}");
    }
}
