//! A segment's bytes as blocks, each followed by a CRC-32C of its offset and contents, and their cache.

use std::hash::{BuildHasherDefault, Hasher};
use std::io::{self, Write};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use parking_lot::Mutex;
use quick_cache::{OptionsBuilder, Weighter};

use crate::encoding::{Reader, put_varint};

pub(crate) const CHECKSUM_BYTES: usize = 4;
/// The memory of a cache entry besides its block.
const ENTRY_BYTES: u64 = 160;
const SHARD_BYTES_MIN: u64 = 16 << 20;

/// The file of a segment.
pub trait ReadAt: Send + Sync {
    /// Fills `buffer`, or fails.
    fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()>;
}

/// The recently read blocks of any number of segments.
pub struct Cache {
    blocks: quick_cache::sync::Cache<(u64, u64), Bytes, Weight, BuildHasherDefault<Multiply>>,
    next_file: AtomicU64,
    closed: Mutex<Vec<u64>>,
}

#[derive(Clone)]
struct Weight;

/// Has no random seed, so that the simulator evicts the same blocks in each run.
#[derive(Default)]
struct Multiply(u64);

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Address {
    pub offset: u64,
    /// Without the checksum.
    pub len: u32,
}

pub(crate) struct Source {
    place: Place,
    pub len: u64,
    pub fault: OnceLock<String>,
}

enum Place {
    Memory(Bytes),
    File {
        file: Arc<dyn ReadAt>,
        cache: Arc<Cache>,
        id: u64,
        is_cached: AtomicBool,
    },
}

#[derive(Clone, Copy)]
pub(crate) struct Blocks<'a> {
    pub source: &'a Source,
    /// False for merges, which would displace the blocks that searches need.
    pub fills_cache: bool,
    /// The segment's number of rows.
    pub rows: u32,
}

/// Keeps the first error, and writes nothing after it.
pub(crate) struct BlockWriter<'a> {
    out: &'a mut dyn Write,
    offset: u64,
    /// A checksum of the checksums so far.
    pub digest: u32,
    pub error: Option<io::Error>,
}

impl Cache {
    /// A cache whose capacity will not exceed `bytes`.
    pub fn new(bytes: u64) -> Arc<Cache> {
        let options = OptionsBuilder::new()
            .weight_capacity(bytes)
            .estimated_items_capacity((bytes >> 12).clamp(64, 1 << 20) as usize)
            .hot_allocation(0.8)
            .shards(1 << (bytes / SHARD_BYTES_MIN).clamp(1, 16).ilog2())
            .build()
            .expect("both capacities are given");
        let (hasher, lifecycle) = Default::default();
        Arc::new(Cache {
            blocks: quick_cache::sync::Cache::with_options(options, Weight, hasher, lifecycle),
            next_file: AtomicU64::new(0),
            closed: Mutex::default(),
        })
    }

    /// Evicts blocks if needed.
    pub fn set_capacity(&self, bytes: u64) {
        self.blocks.set_capacity(bytes);
    }

    /// Frees the blocks of dropped segments, in one pass over the cache if there are any.
    pub fn evict_closed_files(&self) {
        let closed = std::mem::take(&mut *self.closed.lock());
        if !closed.is_empty() {
            self.blocks.retain(|key, _| !closed.contains(&key.0));
        }
    }

    /// The memory in use.
    pub fn bytes(&self) -> u64 {
        self.blocks.weight()
    }
}

impl Weighter<(u64, u64), Bytes> for Weight {
    fn weight(&self, _: &(u64, u64), block: &Bytes) -> u64 {
        // The allocator rounds sizes up.
        ENTRY_BYTES + block.len() as u64 * 9 / 8
    }
}

impl Hasher for Multiply {
    fn write(&mut self, bytes: &[u8]) {
        bytes.iter().for_each(|it| self.write_u64((*it).into()));
    }

    fn write_u64(&mut self, value: u64) {
        let product = u128::from(self.0 ^ value) * 0x9e37_79b9_7f4a_7c15;
        self.0 = product as u64 ^ (product >> 64) as u64;
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

impl Address {
    pub fn write(self, out: &mut Vec<u8>) {
        put_varint(out, self.offset);
        put_varint(out, self.len);
    }

    #[inline]
    pub fn read(reader: &mut Reader<'_>) -> Address {
        let (offset, len) = (reader.varint(), reader.u32());
        Address { offset, len }
    }

    /// The offset of the next block.
    pub fn end(self) -> u64 {
        (self.offset).saturating_add(u64::from(self.len) + CHECKSUM_BYTES as u64)
    }
}

impl Source {
    pub fn memory(bytes: Vec<u8>) -> Source {
        Source {
            len: bytes.len() as u64,
            place: Place::Memory(bytes.into_boxed_slice().into()),
            fault: OnceLock::new(),
        }
    }

    pub fn file(file: Arc<dyn ReadAt>, len: u64, cache: &Arc<Cache>) -> Source {
        let place = Place::File {
            file,
            cache: cache.clone(),
            id: cache.next_file.fetch_add(1, Relaxed),
            is_cached: AtomicBool::new(false),
        };
        let fault = OnceLock::new();
        Source { place, len, fault }
    }

    pub fn resident(&self) -> Option<&[u8]> {
        match &self.place {
            Place::Memory(bytes) => Some(bytes),
            Place::File { .. } => None,
        }
    }

    pub fn read(&self, address: Address, fills_cache: bool) -> io::Result<Bytes> {
        let (Address { offset, .. }, len) = (address, address.len as usize);
        if address.end() > self.len {
            return Err(invalid("a block is beyond the end of the file"));
        }
        match &self.place {
            Place::Memory(bytes) => Ok(bytes.slice(offset as usize..offset as usize + len)),
            Place::File {
                file,
                cache,
                id,
                is_cached,
            } => {
                if fills_cache && let Some(block) = cache.blocks.get(&(*id, offset)) {
                    return Ok(block);
                }
                let mut block = vec![0; len + CHECKSUM_BYTES];
                file.read_exact_at(&mut block, offset)?;
                if block[len..] != checksum(offset, &block[..len]) {
                    return Err(invalid(format!("checksum mismatch at offset {offset}")));
                }
                block.truncate(len);
                let block = Bytes::from(block);
                if fills_cache {
                    is_cached.store(true, Relaxed);
                    cache.blocks.insert((*id, offset), block.clone());
                }
                Ok(block)
            }
        }
    }
}

impl Drop for Source {
    fn drop(&mut self) {
        if let Place::File {
            cache,
            id,
            is_cached,
            ..
        } = &self.place
            && is_cached.load(Relaxed)
        {
            cache.closed.lock().push(*id);
        }
    }
}

impl Blocks<'_> {
    pub fn read(self, address: Address) -> Bytes {
        let block = self.source.read(address, self.fills_cache);
        block.unwrap_or_else(|error| {
            self.source.fault.get_or_init(|| error.to_string());
            Bytes::new()
        })
    }

    /// Records a fault unless `is_valid`, which it returns.
    #[inline]
    pub fn check(self, is_valid: bool, what: &str) -> bool {
        if !is_valid {
            self.source.fault.get_or_init(|| format!("invalid {what}"));
        }
        is_valid
    }
}

impl<'a> BlockWriter<'a> {
    pub fn new(out: &'a mut dyn Write) -> Self {
        BlockWriter {
            out,
            offset: 0,
            digest: 0,
            error: None,
        }
    }

    pub fn write(&mut self, block: &[u8]) -> Address {
        let (offset, len) = (self.offset, block.len() as u32);
        let checksum = checksum(offset, block);
        if self.error.is_none() {
            let written = self.out.write_all(block);
            self.error = written.and_then(|()| self.out.write_all(&checksum)).err();
        }
        self.digest = crc32c::crc32c_append(self.digest, &checksum);
        let address = Address { offset, len };
        self.offset = address.end();
        address
    }
}

fn checksum(offset: u64, block: &[u8]) -> [u8; CHECKSUM_BYTES] {
    crc32c::crc32c_append((offset ^ offset >> 32) as u32, block).to_le_bytes()
}

pub(crate) fn invalid(cause: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, cause.into())
}
