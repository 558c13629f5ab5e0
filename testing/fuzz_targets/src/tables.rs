//! The storage engine's manifest, SSTables and checkpoint chunks.
//!
//! The input of the first two targets is the manifest and the tables of one sample engine, concatenated. It is cut into files of the
//! sample's lengths, because the engine rejects any other length before it decodes a table.

use std::ops::{Bound, Range};
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock};

use platform::{Disk, DiskFile, OpenOptions, SimulatedDisk};
use storage_engine::{CheckpointReceiver, Engine, LsmEngine, Options, StorageFault, Version};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed, xxh3_128};

use crate::files;

const DIR: &str = "/engine";
const KEYS: u64 = 300;
const CHECKSUM_BYTES: usize = 8;
const FOOTER_BYTES: usize = 76;

struct Sample {
    manifest: Vec<u8>,
    tables: Vec<SampleTable>,
    chunks: Vec<u8>,
}

struct SampleTable {
    id: u64,
    bytes: Vec<u8>,
    /// Each ends with its checksum.
    blocks: Vec<Range<usize>>,
}

/// A compressed last level with partitioned indexes, an uncompressed level 0, tombstones and a deleted prefix.
static SAMPLE: LazyLock<Sample> = LazyLock::new(|| {
    let disk = SimulatedDisk::new(1);
    let engine = open(&disk, false).expect("an empty directory opens");
    engine.upgrade_format();
    for version in 1..=KEYS + 20 {
        let value = (version % 7 != 0).then(|| format!("value {version} ").repeat(3).into_bytes());
        engine.write(version, &[(key(version % KEYS), value)]);
        if version == KEYS {
            engine.flush_all().expect("the disk works");
            engine.compact_all().expect("the disk works");
        }
    }
    engine.delete_prefix(KEYS + 21, b"key 1");
    engine.flush_all().expect("the disk works");
    let mut sample = Sample {
        manifest: Vec::new(),
        tables: Vec::new(),
        chunks: Vec::new(),
    };
    for chunk in engine.checkpoint().expect("it is flushed").into_chunks(&[]) {
        crate::stored::put(&mut sample.chunks, &chunk.expect("the disk works"));
    }
    for (path, length) in disk.files(Path::new(DIR)) {
        let mut bytes = vec![0; length as usize];
        let file = disk.open(&path, OpenOptions::default());
        file.and_then(|it| it.read_at(&mut bytes, 0))
            .expect("it was listed");
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        if let Ok(id) = name.parse() {
            let blocks = find_blocks(id, &bytes);
            sample.tables.push(SampleTable { id, bytes, blocks });
        } else if name.starts_with('v') {
            sample.manifest = bytes;
        }
    }
    sample
});

fn key(number: u64) -> Vec<u8> {
    format!("key {number}").into_bytes()
}

fn open(disk: &SimulatedDisk, read_only: bool) -> Result<Arc<LsmEngine>, StorageFault> {
    let options = Options {
        memtable_bytes: 64 << 10,
        cache_bytes: 64 << 10,
        read_only,
        ..Options::default()
    };
    LsmEngine::open_stepped(disk.clone(), Path::new(DIR), options)
}

fn block_checksum(id: u64, table: &[u8], block: &Range<usize>) -> [u8; CHECKSUM_BYTES] {
    let covered = &table[block.start..block.end - CHECKSUM_BYTES];
    xxh3_64_with_seed(covered, id.rotate_left(32) ^ block.start as u64).to_le_bytes()
}

/// Blocks are contiguous, so each ends where its checksum is found.
fn find_blocks(id: u64, table: &[u8]) -> Vec<Range<usize>> {
    let (mut blocks, mut start) = (Vec::new(), 0);
    while start < table.len() - FOOTER_BYTES {
        let mut candidates = (start + CHECKSUM_BYTES..table.len()).map(|end| start..end);
        let block = candidates.find(|it| table[..it.end].ends_with(&block_checksum(id, table, it)));
        let block = block.expect("the sample is valid");
        start = block.end;
        blocks.push(block);
    }
    blocks
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let tables = SAMPLE.tables.iter().flat_map(|table| &table.bytes);
    vec![SAMPLE.manifest.iter().chain(tables).copied().collect()]
}

/// With the checksums that the input has.
pub(crate) fn engine(data: &[u8]) -> bool {
    read(&write(data, false)).is_ok()
}

/// With recomputed checksums.
pub(crate) fn engine_resealed(data: &[u8]) -> bool {
    read(&write(data, true)).is_ok()
}

fn write(data: &[u8], reseals: bool) -> SimulatedDisk {
    let mut input = data.iter().copied().chain(std::iter::repeat(0));
    let (disk, dir) = (SimulatedDisk::new(1), PathBuf::from(DIR));
    disk.create_dir_all(&dir.join("tables"))
        .expect("the disk works");
    let manifest: Vec<u8> = input.by_ref().take(SAMPLE.manifest.len()).collect();
    let checksum = xxh3_128(if reseals { &manifest } else { &SAMPLE.manifest });
    let current = [&1_u64.to_le_bytes()[..], &checksum.to_le_bytes(), &[0]].concat();
    files::write(&disk, &dir.join("v1"), &manifest);
    files::write(&disk, &dir.join("current"), &current);
    for sample in &SAMPLE.tables {
        let mut table: Vec<u8> = input.by_ref().take(sample.bytes.len()).collect();
        if reseals {
            for block in &sample.blocks {
                let checksum = block_checksum(sample.id, &table, block);
                table[block.end - CHECKSUM_BYTES..block.end].copy_from_slice(&checksum);
            }
            let footer = &mut table[sample.bytes.len() - FOOTER_BYTES..];
            let (covered, checksum) = footer.split_at_mut(FOOTER_BYTES - CHECKSUM_BYTES);
            checksum.copy_from_slice(&xxh3_64(covered).to_le_bytes());
        }
        files::write(&disk, &dir.join(format!("tables/{}", sample.id)), &table);
    }
    disk
}

fn read(disk: &SimulatedDisk) -> Result<(), StorageFault> {
    let engine = open(disk, true)?;
    let all = || engine.range(Bound::Unbounded, Bound::Unbounded, Version::MAX);
    for entry in all().chain(all().rev()) {
        entry?;
    }
    (0..KEYS)
        .step_by(9)
        .try_for_each(|number| engine.get(&key(number), KEYS).map(drop))
}

pub(crate) fn checkpoint_seeds() -> Vec<Vec<u8>> {
    vec![SAMPLE.chunks.clone()]
}

/// Chunks, each after its length as a u32. What a receiver accepts must be readable.
pub(crate) fn checkpoint(mut data: &[u8]) -> bool {
    let disk = SimulatedDisk::new(1);
    let receiver = CheckpointReceiver::open(disk.clone(), Path::new("/incoming"));
    let mut receiver = receiver.expect("the disk works");
    while let Some(length) = files::u32_at(data, 0) {
        let (chunk, rest) = data[4..].split_at(length.min(data.len() - 4));
        if receiver.chunk(chunk).is_err() {
            return false;
        }
        data = rest;
    }
    let is_accepted = receiver.finish(Path::new(DIR)).is_ok();
    assert!(
        !is_accepted || read(&disk).is_ok(),
        "an unreadable checkpoint is accepted"
    );
    is_accepted
}
