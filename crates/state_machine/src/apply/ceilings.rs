//! Upper bounds on the keys of collections and indexes that receive bulk inserts. New `_id`s usually
//! ascend, and a key above the bound needs no lookup to show that it is free.
//!
//! A cache of this member: it never changes an outcome, and only saves reads. It must see every
//! batch that apply writes.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ops::Bound;

use storage_engine::{Batch, Engine, Slice, StorageFault};

use super::write_buffer::prefix_of;
use crate::keyspace::{self, DOCUMENTS, INDEX_ENTRIES, PREFIX_BYTES};

/// Lookups of one log entry that must find nothing before a bound is worth a seek.
const MISSES_MIN: usize = 128;
/// Bounds of dropped collections are not removed; the cache is cleared at this size.
const BOUNDS_MAX: usize = 4096;

/// See the module's documentation.
#[derive(Default)]
pub(crate) struct KeyCeilings {
    /// For a key prefix, a number that no [`head`] of its stored keys exceeds.
    bounds: RefCell<BTreeMap<u64, u128>>,
    /// Lookups of the current entry that found nothing and had no bound.
    misses: Cell<usize>,
}

impl KeyCeilings {
    /// The value of `key` as of the last version written.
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

    /// Ends a log entry: raises the bounds over its batch, which is in key order.
    pub(super) fn cover(&mut self, batch: &Batch) {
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

/// Long enough for an ObjectId, a number or a date.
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
        fn lookups_find_what_the_engine_has(entries in vec((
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
        // Only a lookup that reaches the engine can find the keys that the cache has not seen.
        engine.write(1, &Vec::from_iter((0..1_000).map(put)));
        ceilings.cover(&[put(9)]);
        let found = |number: &u64| ceilings.get(&engine, &put(*number).0, 1).expect("no fault");
        assert_eq!((0..1_000).filter(|it| found(it).is_some()).count(), 10);
    }
}
