//! Caches the matches of a `$lookup` by the values that they depend on, so that a repeated local
//! value, or a sub-pipeline without variables, is queried only once.
//!
//! The cache uses only memory that the pool can spare, and evicts nothing. If it fills up with too
//! few hits, it frees its memory and disables itself.

use std::sync::{Arc, Mutex, MutexGuard};

use bson::raw::RawDocument;
use bson::{RawArrayBuf, RawDocumentBuf};
use document::DocumentError;

use crate::key_table::KeyTable;
use crate::resources::{MemoryShare, QueryResources};

/// The maximum size of one stage's cache.
const CACHE_BYTES_MAX: usize = 16 << 20;
/// The memory overhead of an entry, in addition to its key and its matches.
const ENTRY_BYTES: usize = 64;
/// A full cache is kept only if it has fewer than this many entries per hit.
const ENTRIES_PER_HIT_MAX: usize = 16;

/// The cache of one stage; `None` once it has disabled itself.
#[derive(Debug)]
pub(super) struct JoinCache(Mutex<Option<Entries>>);

#[derive(Debug)]
struct Entries {
    keys: KeyTable,
    matches: Vec<Arc<RawArrayBuf>>,
    matches_bytes: usize,
    hits: usize,
    share: MemoryShare,
}

/// The result of a cache lookup.
pub(super) enum Cached {
    Hit(Arc<RawArrayBuf>),
    /// The key is not cached; the caller should pass the matches to `JoinCache::offer`.
    Miss,
    Disabled,
}

impl JoinCache {
    pub fn new(resources: &QueryResources) -> JoinCache {
        JoinCache(Mutex::new(Some(Entries {
            keys: KeyTable::default(),
            matches: Vec::new(),
            matches_bytes: 0,
            hits: 0,
            share: resources.optional_share(CACHE_BYTES_MAX),
        })))
    }

    pub fn get(&self, key: &[u8]) -> Cached {
        let mut entries = self.lock();
        let Some(entries) = entries.as_mut() else {
            return Cached::Disabled;
        };
        entries.keys.find(key).map_or(Cached::Miss, |number| {
            entries.hits += 1;
            Cached::Hit(Arc::clone(&entries.matches[number]))
        })
    }

    /// Stores a copy of the matches for a key that missed, if there is room.
    pub fn offer(&self, key: &[u8], matches: &RawArrayBuf) {
        let mut guard = self.lock();
        let Some(entries) = guard.as_mut() else {
            return;
        };
        let held = entries.matches_bytes + entries.keys.bytes();
        let added = matches.as_bytes().len() + ENTRY_BYTES;
        if entries.share.hold(held + added + key.len()) {
            entries.keys.insert(key);
            entries.matches.push(Arc::new(matches.clone()));
            entries.matches_bytes += added;
        } else if entries.hits * ENTRIES_PER_HIT_MAX <= entries.matches.len() {
            *guard = None;
        } else {
            entries.share.hold(held);
        }
    }

    fn lock(&self) -> MutexGuard<'_, Option<Entries>> {
        self.0.lock().expect("a panic ends the pipeline")
    }
}

/// Streams cached matches, copying each one that is not skipped.
pub(super) struct Replay {
    matches: Arc<RawArrayBuf>,
    offset: usize,
}

impl Replay {
    pub fn new(matches: Arc<RawArrayBuf>) -> Replay {
        let offset = size_of::<i32>();
        Replay { matches, offset }
    }

    fn next_bytes(&mut self) -> Option<&[u8]> {
        // An element is a type byte, a name that ends with a zero, and the document.
        let element = self.matches.as_bytes().get(self.offset + 1..)?;
        let start = element.iter().position(|byte| *byte == 0)? + 1;
        let length = u32::from_le_bytes(*element[start..].first_chunk()?) as usize;
        self.offset += 1 + start + length;
        Some(&element[start..start + length])
    }
}

impl Iterator for Replay {
    type Item = Result<RawDocumentBuf, DocumentError>;

    fn next(&mut self) -> Option<Self::Item> {
        let document = RawDocument::from_bytes(self.next_bytes()?);
        Some(document.map(RawDocument::to_owned).map_err(Into::into))
    }

    fn nth(&mut self, skipped: usize) -> Option<Self::Item> {
        for _ in 0..skipped {
            self.next_bytes()?;
        }
        self.next()
    }
}
