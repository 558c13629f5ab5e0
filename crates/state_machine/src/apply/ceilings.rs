//! Upper bounds on the keys of collections and indexes that receive bulk inserts. New `_id`s usually
//! ascend, and a key above the bound needs no lookup to show that it is free.
//!
//! This is a member-local cache: it only saves reads, and never changes an outcome. It must see
//! every batch that apply writes.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ops::Bound;

use storage_engine::{Batch, Engine, Slice, SortedEntries, StorageFault};

use super::write_buffer::prefix_of;
use crate::keyspace::{self, DOCUMENTS, INDEX_ENTRIES, PREFIX_BYTES};

/// The number of lookups in one log entry that must miss before a seek for the upper bound is
/// worthwhile.
const MISSES_MIN: usize = 128;
/// The cache is cleared when it reaches this size, because the bounds of dropped collections are
/// not removed otherwise.
const BOUNDS_MAX: usize = 4096;

/// The cached upper bounds; see the module documentation.
#[derive(Default)]
pub(crate) struct KeyCeilings {
    /// For each key prefix, an upper bound on the [`head`] of its stored keys.
    bounds: RefCell<BTreeMap<u64, u128>>,
    /// The number of lookups in the current log entry that missed under a prefix without a bound.
    misses: Cell<usize>,
}

impl KeyCeilings {
    /// Reads `key`, skipping the engine if the key is above its bound. `as_of` must be the last
    /// version written.
    pub(super) fn get(
        &self,
        engine: &dyn Engine,
        key: &[u8],
        as_of: u64,
    ) -> Result<Option<Slice>, StorageFault> {
        let Some(prefix @ [DOCUMENTS | INDEX_ENTRIES, ..]) = key.first_chunk::<PREFIX_BYTES>()
        else {
            return engine.get_ahead(key, as_of);
        };
        let bound = self.bounds.borrow().get(&prefix_of(key)).copied();
        if bound.is_some_and(|bound| head(key) > bound) {
            return Ok(None);
        }
        let value = engine.get_ahead(key, as_of)?;
        if value.is_none() && bound.is_none() {
            self.misses.set(self.misses.get() + 1);
            if self.misses.get() >= MISSES_MIN {
                self.learn(engine, prefix, as_of)?;
            }
        }
        Ok(value)
    }

    /// Raises the bounds to cover `batch`, which is in key order. Must be called after each log
    /// entry.
    pub(crate) fn cover(&mut self, batch: &Batch) {
        self.misses.set(0);
        let bounds = self.bounds.get_mut();
        let mut rest = batch;
        while let Some((last, _)) = rest.last() {
            let prefix = prefix_of(last);
            if let Some(bound) = bounds.get_mut(&prefix) {
                *bound = head(last).max(*bound);
            }
            rest = &rest[..rest.partition_point(|(key, _)| prefix_of(key) < prefix)];
        }
    }

    /// Like [`KeyCeilings::cover`], for the entries of a build step.
    pub(crate) fn cover_built(&mut self, built: &SortedEntries) {
        let mut end = built.len();
        while let Some(last) = end.checked_sub(1).and_then(|at| built.key(at)) {
            if let Some(bound) = self.bounds.get_mut().get_mut(&prefix_of(last)) {
                *bound = head(last).max(*bound);
            }
            end = built.rank(&last[..PREFIX_BYTES]);
        }
    }

    fn learn(&self, engine: &dyn Engine, prefix: &[u8], as_of: u64) -> Result<(), StorageFault> {
        let end = keyspace::prefix_end(prefix);
        let end = end.as_ref().map(Vec::as_slice);
        let last = engine
            .range(Bound::Included(prefix), end, as_of)
            .next_back();
        let bound = last.transpose()?.map_or(0, |(key, _)| head(&key));
        let mut bounds = self.bounds.borrow_mut();
        if bounds.len() == BOUNDS_MAX {
            bounds.clear();
        }
        bounds.insert(prefix_of(prefix), bound);
        Ok(())
    }
}

/// The first 16 bytes after the key's prefix, as a number. That is enough to distinguish ObjectIds,
/// numbers and dates.
fn head(key: &[u8]) -> u128 {
    keyspace::head(keyspace::id_part(key))
}

#[cfg(test)]
mod tests {
    use proptest::collection::{btree_map, vec};
    use proptest::prelude::*;
    use storage_engine::MemoryEngine;

    use super::*;

    fn any_key() -> impl Strategy<Value = Vec<u8>> {
        let id = (prop_oneof![Just(0), Just(15)], vec(0..3u8, 1..4));
        (0..3u32, id).prop_map(|(collection, (zeros, rest))| {
            keyspace::document_key_from_id_part(collection, &[vec![0; zeros], rest].concat())
        })
    }

    proptest! {
        #[test]
        fn lookups_agree_with_the_engine(entries in vec((
            vec(any_key(), 0..3 * MISSES_MIN),
            btree_map(any_key(), proptest::option::of(Just(vec![1])), 0..4),
        ), 1..8)) {
            let (engine, mut ceilings) = (MemoryEngine::new(), KeyCeilings::default());
            for (as_of, (lookups, batch)) in (0..).zip(entries) {
                for key in lookups {
                    let found = ceilings.get(&engine, &key, as_of).expect("no fault");
                    prop_assert_eq!(found, engine.get(&key, as_of).expect("no fault"));
                }
                let batch = Vec::from_iter(batch);
                ceilings.cover(&batch);
                engine.write(as_of + 1, &batch);
            }
        }
    }

    #[test]
    fn keys_above_the_bound_are_not_read() {
        let (engine, mut ceilings) = (MemoryEngine::new(), KeyCeilings::default());
        let put = |number| (keyspace::record_key(1, number), Some(vec![1]));
        for number in 0..MISSES_MIN as u64 {
            ceilings.get(&engine, &put(number).0, 0).expect("no fault");
        }
        // Write keys without updating the cache, so that only a lookup that reaches the engine
        // finds them.
        engine.write(1, &Vec::from_iter((0..1_000).map(put)));
        ceilings.cover(&[put(9)]);
        let found = |number: &u64| ceilings.get(&engine, &put(*number).0, 1).expect("no fault");
        assert_eq!((0..1_000).filter(|it| found(it).is_some()).count(), 10);
    }
}
