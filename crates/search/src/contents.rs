//! The indexed documents of one index. Documents are numbered in insertion order, with the same
//! number in the text part and the vector part. A new version of a document gets a new number.

use std::collections::HashMap;
use std::io::{self, Read, Write};

use bson::RawDocument;

use crate::checkpoint::{invalid, read_key, read_u64, write_key, write_u64};
use crate::definition::Definition;
use crate::documents::Key;

/// The estimated memory per document in `entries` and `numbers`, excluding the key's bytes.
const DOCUMENT_OVERHEAD_BYTES: usize = 96;
/// A document that grows the index by more than this multiple of its size has only triggered the
/// reallocation of a table.
const EXPANSION_MAX: usize = 128;

pub(crate) struct Contents {
    pub text: Option<text_search::Index>,
    pub vector: Option<vector_search::Index>,
    /// One entry per inserted document, indexed by document number.
    entries: Vec<Entry>,
    numbers: HashMap<Key, u32>,
    key_bytes: usize,
    /// The sum of [`Entry::weight`] over the live entries; `total_weight` includes the removed
    /// ones.
    live_weight: usize,
    total_weight: usize,
    /// The document that was refused, or else the one that grew the index most since it was loaded or
    /// compacted.
    pub heaviest: Option<HeavyDocument>,
}

/// A document that may be the cause of a memory failure.
#[derive(Clone)]
pub(crate) struct HeavyDocument {
    pub key: Key,
    pub document_bytes: usize,
    /// See [`Entry::weight`]; `usize::MAX` if it was refused.
    pub weight: usize,
}

#[derive(Clone)]
struct Entry {
    /// `None` once removed.
    key: Option<Key>,
    fingerprint: u64,
    /// The number of bytes by which inserting this document grew the index. Tables reallocate in
    /// large steps, so only sums over many entries are meaningful.
    weight: usize,
}

impl Contents {
    pub fn new(definition: &Definition) -> Contents {
        let text = definition.text.clone().map(text_search::Index::new);
        let vector = definition.vector.clone().map(vector_search::Index::new);
        Contents::of(text, vector, Vec::new())
    }

    /// Creates empty contents with only a text part, for a text search's temporary index.
    pub fn without_vectors(definition: &Definition) -> Contents {
        let text = definition.text.clone().map(text_search::Index::new);
        Contents::of(text, None, Vec::new())
    }

    fn of(
        text: Option<text_search::Index>,
        vector: Option<vector_search::Index>,
        entries: Vec<Entry>,
    ) -> Contents {
        let numbered = entries.iter().zip(0..);
        let numbers = numbered.filter_map(|(entry, n)| Some((entry.key.clone()?, n)));
        let live = entries.iter().filter(|it| it.key.is_some());
        Contents {
            text,
            vector,
            numbers: numbers.collect(),
            key_bytes: entries
                .iter()
                .flat_map(|it| &it.key)
                .map(|it| it.len())
                .sum(),
            live_weight: live.map(|it| it.weight).sum(),
            total_weight: entries.iter().map(|it| it.weight).sum(),
            entries,
            heaviest: None,
        }
    }

    /// The number of documents, without the removed ones.
    pub fn live(&self) -> usize {
        self.numbers.len()
    }

    /// The number of removed documents that still take space.
    pub fn removed(&self) -> usize {
        self.entries.len() - self.live()
    }

    /// The number and fingerprint of a document.
    pub fn find(&self, key: &[u8]) -> Option<(u32, u64)> {
        let number = *self.numbers.get(key)?;
        Some((number, self.entries[number as usize].fingerprint))
    }

    /// `None` if the document was removed.
    pub fn key(&self, number: u32) -> Option<&Key> {
        self.entries.get(number as usize)?.key.as_ref()
    }

    /// Indexes a document in place of its previous version. Returns false, and indexes nothing, if
    /// `reserve` refuses the memory for its text or its vectors.
    #[must_use]
    pub fn put(
        &mut self,
        key: Key,
        fingerprint: u64,
        document: &RawDocument,
        reserve: text_search::Reserve<'_>,
    ) -> bool {
        let Some((terms, vectors)) = self.prepare(document, reserve) else {
            self.note_weight(&key, document, usize::MAX);
            return false;
        };
        self.remove(&key);
        let bytes_before = self.memory_bytes();
        let number = u32::try_from(self.entries.len()).expect("the memory limit is reached first");
        if let Some((text, prepared)) = self.text.as_mut().zip(terms) {
            text.insert(prepared);
        }
        if let Some((vector, prepared)) = self.vector.as_mut().zip(vectors) {
            vector.insert(prepared);
        }
        self.key_bytes += key.len();
        self.numbers.insert(key.clone(), number);
        let weight = self.memory_bytes().saturating_sub(bytes_before) + DOCUMENT_OVERHEAD_BYTES;
        let own_weight = weight.min(document.as_bytes().len() * EXPANSION_MAX);
        self.note_weight(&key, document, own_weight);
        self.live_weight += weight;
        self.total_weight += weight;
        self.entries.push(Entry {
            key: Some(key),
            fingerprint,
            weight,
        });
        true
    }

    fn prepare(
        &self,
        document: &RawDocument,
        reserve: text_search::Reserve<'_>,
    ) -> Option<(
        Option<text_search::Prepared>,
        Option<vector_search::Prepared>,
    )> {
        let terms = match &self.text {
            Some(text) => Some(text.prepare_within(document, reserve)?),
            None => None,
        };
        let vectors = match &self.vector {
            Some(vector) => Some(vector.prepare_within(document, reserve)?),
            None => None,
        };
        Some((terms, vectors))
    }

    fn note_weight(&mut self, key: &Key, document: &RawDocument, weight: usize) {
        if self.heaviest.as_ref().is_none_or(|it| it.weight < weight) {
            self.heaviest = Some(HeavyDocument {
                key: key.clone(),
                document_bytes: document.as_bytes().len(),
                weight,
            });
        }
    }

    /// Removes a document, if it is indexed.
    pub fn remove(&mut self, key: &[u8]) {
        let Some(number) = self.numbers.remove(key) else {
            return;
        };
        let entry = &mut self.entries[number as usize];
        entry.key = None;
        self.live_weight -= entry.weight;
        self.key_bytes -= key.len();
        if let Some(text) = &mut self.text {
            text.remove(number);
        }
        if let Some(vector) = &mut self.vector {
            vector.remove(number);
        }
    }

    /// A copy without the removed documents; `None` if `stop` returned true.
    pub fn compacted(&self, stop: &dyn Fn() -> bool) -> Option<Contents> {
        let text = match &self.text {
            Some(text) => Some(text.compacted(stop)?),
            None => None,
        };
        let vector = match &self.vector {
            Some(vector) => Some(vector.compacted(stop)?),
            None => None,
        };
        let live = self.entries.iter().filter(|it| it.key.is_some());
        Some(Contents::of(text, vector, live.cloned().collect()))
    }

    pub fn memory_bytes(&self) -> usize {
        self.text.as_ref().map_or(0, |it| it.memory_bytes())
            + self.vector.as_ref().map_or(0, |it| it.memory_bytes())
            + self.entries.len() * DOCUMENT_OVERHEAD_BYTES
            + self.key_bytes
    }

    /// An estimate of the share of its memory that a compaction would keep.
    pub fn live_share(&self) -> f64 {
        self.live_weight as f64 / self.total_weight.max(1) as f64
    }

    pub fn write(&self, out: &mut dyn Write) -> io::Result<()> {
        write_u64(out, self.entries.len() as u64)?;
        for entry in &self.entries {
            // An empty key marks a removed document; no `_id` has an empty encoding.
            write_key(out, entry.key.as_deref().unwrap_or_default())?;
            write_u64(out, entry.fingerprint)?;
            write_u64(out, entry.weight as u64)?;
        }
        self.text.iter().try_for_each(|it| it.write(out))?;
        self.vector.iter().try_for_each(|it| it.write(out))
    }

    pub fn read(definition: &Definition, input: &mut dyn Read) -> io::Result<Contents> {
        let count = u32::try_from(read_u64(input)?).map_err(|_| invalid("too many documents"))?;
        let mut entries = Vec::new();
        for _ in 0..count {
            let key = Some(read_key(input)?).filter(|it| !it.is_empty());
            let (fingerprint, weight) = (read_u64(input)?, read_u64(input)? as usize);
            entries.push(Entry {
                key,
                fingerprint,
                weight,
            });
        }
        let text = definition.text.clone();
        let text = text.map(|it| text_search::Index::read(it, input));
        let text = text.transpose()?;
        let vector = definition.vector.clone();
        let vector = vector.map(|it| vector_search::Index::read(it, input));
        Ok(Contents::of(text, vector.transpose()?, entries))
    }
}
