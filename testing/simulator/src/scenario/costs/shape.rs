//! The collection of a cost run.
//!
//! *Counted* documents have the `_id`s from 0 and the groups `k` from 0. Only eviction deletes them, so
//! the sum of their `n` shows each increment. Other documents have negative `_id`s and the group -1.

use std::time::Duration;

use bson::{DateTime, RawDocumentBuf, rawdoc};

use crate::Random;
use crate::preemption::Pace;
use crate::workload::clustered_options;

/// Small operations often choose among this many documents.
pub(super) const HOT_DOCUMENTS: i64 = 3;
/// The size of the collection, unless its documents are tiny.
const DATA_BYTES: usize = 3 << 20;
const DOCUMENTS_MAX: u64 = 1_200;

#[derive(Clone, Debug)]
pub(super) struct Shape {
    pub documents: i64,
    pub groups: i64,
    /// The length of each counted document's text.
    pub padding: usize,
    pub pace: Pace,
    /// Whether all small operations are transactions on the first document.
    pub is_focused: bool,
    pub is_capped: bool,
    /// Whether a `$merge` exceeds the query pool, and some updates need memory from it.
    pub is_short_of_memory: bool,
    is_clustered: bool,
    is_unique: bool,
    is_collated: bool,
    is_validated: bool,
    is_numbered: bool,
    expires: bool,
}

impl Shape {
    pub fn draw(random: &mut Random) -> Shape {
        let padding = [0, 0, 100, 100, 3_000, 40_000, 1 << 20][random.index(7)];
        let documents = (DATA_BYTES / (padding + 1)) as u64;
        let documents = documents.clamp(4, random.within(100..DOCUMENTS_MAX)) as i64;
        let is_capped = random.chance(1, 6);
        let micros = random.within(2..100) + padding as u64 / 1_000;
        Shape {
            documents,
            groups: (documents / [1, 4, 200][random.index(3)]).max(1),
            padding,
            pace: Pace {
                evaluation: Duration::from_micros(micros),
                slice: [1, 7, 50][random.index(3)].min(documents as u32 / 2),
            },
            is_focused: !is_capped && random.chance(1, 4),
            is_capped,
            is_clustered: !is_capped && random.chance(1, 4),
            is_unique: random.chance(1, 2),
            is_collated: random.chance(1, 4),
            is_validated: random.chance(1, 4),
            is_numbered: random.chance(1, 5),
            expires: !is_capped && random.chance(1, 4),
            is_short_of_memory: random.chance(1, 8),
        }
    }

    /// Groups of documents that together far exceed the memory for writes.
    pub fn enlarge(self, groups: i64, group_bytes: usize) -> Shape {
        let padding = self.padding.max(40_000);
        Shape {
            documents: groups * (group_bytes / padding) as i64,
            groups,
            padding,
            is_capped: false,
            ..self
        }
    }

    pub fn options(&self) -> RawDocumentBuf {
        let mut options = match (self.is_clustered, self.is_capped) {
            (true, _) => clustered_options(),
            (_, true) => rawdoc! { "capped": true, "size": 1 << 30, "max": self.documents / 2 },
            _ => rawdoc! {},
        };
        let rules = [
            (self.is_collated).then(|| rawdoc! { "collation": { "locale": "en", "strength": 2 } }),
            (self.is_validated).then(|| rawdoc! { "validator": { "u": { "$ne": 1 } } }),
            (self.is_numbered).then(|| rawdoc! { "cstore": { "autoIncrement": { "field": "i" } } }),
        ];
        for (name, value) in rules.iter().flatten().flatten().flatten() {
            options.append(name, value);
        }
        options
    }

    pub fn indexes(&self) -> Vec<RawDocumentBuf> {
        let unique = rawdoc! { "name": "u", "key": { "u": 1 }, "unique": true, "sparse": true };
        let expiring = rawdoc! { "name": "end", "key": { "end": 1 }, "expireAfterSeconds": 0 };
        let indexes = [
            Some(rawdoc! { "name": "k", "key": { "k": 1 } }),
            Some(rawdoc! { "name": "flag", "key": { "flag": 1 } }),
            self.is_unique.then_some(unique),
            self.expires.then_some(expiring),
        ];
        indexes.into_iter().flatten().collect()
    }

    pub fn counted(&self, id: i64) -> RawDocumentBuf {
        let (small, group) = (id as i32, (id % self.groups) as i32);
        match self.padding {
            0 => rawdoc! { "_id": small, "k": group },
            length => rawdoc! { "_id": small, "k": group, "text": "x".repeat(length) },
        }
    }

    /// A document that has already expired, if the collection has a TTL index.
    pub fn uncounted(id: i64) -> RawDocumentBuf {
        rawdoc! { "_id": id, "k": -1, "end": DateTime::from_millis(0) }
    }

    /// The most counted documents in one group.
    pub fn group_size(&self) -> u64 {
        (self.documents as u64).div_ceil(self.groups as u64)
    }
}
