//! The documents that a scan has returned, where several index entries can point to one document.

use std::collections::{BTreeMap, BTreeSet};

use query_language::resources::MemoryShare;

/// The set is charged to the query memory whenever it has grown by this much.
const CHARGE_STEP_BYTES: usize = 256 << 10;

/// A set of the id parts of document keys.
#[derive(Default)]
pub(super) struct SeenIds {
    /// Ids of eight bytes, as bitmaps of 64 each. Record ids are dense, so they take under a byte.
    bitmaps: BTreeMap<u64, u64>,
    others: BTreeSet<Vec<u8>>,
    other_bytes: usize,
    memory: Option<MemoryShare>,
    charged_bytes: usize,
}

impl SeenIds {
    /// Returns whether the id is new. May wait for query memory.
    pub fn insert(&mut self, id: &[u8]) -> bool {
        while self.uncharged_bytes() >= CHARGE_STEP_BYTES {
            self.charged_bytes += CHARGE_STEP_BYTES;
            let memory = self.memory.get_or_insert_with(MemoryShare::of_operation);
            memory.insist(self.charged_bytes);
        }
        let Some((number, bit)) = place_of(id) else {
            let is_new = self.others.insert(id.to_vec());
            self.other_bytes += if is_new { id.len() } else { 0 };
            return is_new;
        };
        let bitmap = self.bitmaps.entry(number).or_default();
        std::mem::replace(bitmap, *bitmap | bit) & bit == 0
    }

    pub fn contains(&self, id: &[u8]) -> bool {
        match place_of(id) {
            Some((number, bit)) => self.bitmaps.get(&number).is_some_and(|it| it & bit != 0),
            None => self.others.contains(id),
        }
    }

    /// The estimated memory that is not charged yet. B-tree nodes are about half full.
    pub fn uncharged_bytes(&self) -> usize {
        let nodes =
            self.bitmaps.len() * size_of::<[u64; 2]>() + self.others.len() * size_of::<Vec<u8>>();
        2 * nodes + self.other_bytes - self.charged_bytes
    }
}

fn place_of(id: &[u8]) -> Option<(u64, u64)> {
    let id = u64::from_be_bytes(id.try_into().ok()?);
    Some((id / 64, 1 << (id % 64)))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use document::DocumentError;
    use query_language::resources::{MemoryPool, OperationMemory, Overdraft, Permit};

    use super::*;

    #[test]
    fn it_is_a_set_in_which_dense_record_ids_take_under_a_byte() {
        for skipped in [0, 1] {
            let (mut seen, mut model) = (SeenIds::default(), BTreeSet::new());
            for number in 0..15_000_u64 {
                let id = &(number * 7_919 % 10_000).to_be_bytes()[skipped..];
                assert_eq!(seen.contains(id), model.contains(id));
                assert_eq!(seen.insert(id), model.insert(id.to_vec()));
            }
            let bytes = seen.charged_bytes + seen.uncharged_bytes();
            assert_eq!(bytes < model.len(), skipped == 0);
        }
    }

    struct Unlimited(Arc<MemoryPool>);

    impl Overdraft for Unlimited {
        fn pool(&self) -> &Arc<MemoryPool> {
            &self.0
        }

        fn acquire(&self) -> Result<Option<Permit>, DocumentError> {
            Ok(None)
        }
    }

    #[test]
    fn a_large_set_is_charged_to_its_operation_until_it_is_dropped() {
        let (pool, mut seen) = (MemoryPool::new(1 << 30), SeenIds::default());
        OperationMemory::new(Arc::new(Unlimited(pool.clone())))
            .during(|| assert!((0..20_000_u128).all(|id| seen.insert(&id.to_be_bytes()))));
        assert!(seen.uncharged_bytes() <= CHARGE_STEP_BYTES);
        assert_eq!(pool.held_bytes() + seen.uncharged_bytes(), 20_000 * 64);
        drop(seen);
        assert_eq!(pool.held_bytes(), 0);
    }
}
