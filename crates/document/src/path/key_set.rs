//! Collects the distinct index keys of one document in bounded memory.

use std::cell::Cell;

/// Duplicates are not removed until the keys take this many bytes.
const COMPACTION_BYTES_MIN: usize = 1 << 20;

/// A set of encoded keys that removes duplicates lazily. It uses at most about twice the size of
/// the distinct keys.
#[derive(Debug)]
pub struct KeySet {
    keys: Vec<Vec<u8>>,
    bytes: usize,
    bytes_max: usize,
    compact_at_bytes: usize,
    is_full: bool,
}

impl KeySet {
    /// A set that becomes full soon after its distinct keys exceed `bytes_max`.
    pub fn new(bytes_max: usize) -> KeySet {
        KeySet {
            keys: Vec::new(),
            bytes: 0,
            bytes_max,
            compact_at_bytes: COMPACTION_BYTES_MIN.min(bytes_max),
            is_full: false,
        }
    }

    /// Adds a key.
    pub fn insert(&mut self, key: Vec<u8>) {
        self.bytes += key.len();
        self.keys.push(key);
        if self.bytes > self.compact_at_bytes {
            self.compact();
        }
    }

    /// Whether the keys are known to exceed the limit, so that the caller should stop adding.
    pub fn is_full(&self) -> bool {
        self.is_full
    }

    /// Removes duplicates and returns the number of keys.
    pub fn compact(&mut self) -> usize {
        self.keys.sort();
        self.keys.dedup();
        self.bytes = self.keys.iter().map(Vec::len).sum();
        self.is_full = self.bytes > self.bytes_max;
        self.compact_at_bytes = self.compact_at_bytes.max(self.bytes.saturating_mul(2));
        self.keys.len()
    }

    /// The distinct keys in ascending order.
    pub fn into_sorted(mut self) -> Vec<Vec<u8>> {
        self.compact();
        self.keys
    }
}

/// Bounds the bytes of long keys that are generated for one document in one index. Duplicates count
/// too: every key of a large array may repeat a long value from another field.
#[derive(Debug)]
pub struct LongKeyBudget {
    bytes_max: usize,
    spent: Cell<usize>,
}

impl LongKeyBudget {
    /// A budget of `bytes_max`.
    pub fn new(bytes_max: usize) -> LongKeyBudget {
        LongKeyBudget {
            bytes_max,
            spent: Cell::new(0),
        }
    }

    /// Charges `bytes`; false once the budget is exceeded.
    pub fn spend(&self, bytes: usize) -> bool {
        self.spent.set(self.spent.get().saturating_add(bytes));
        !self.is_exceeded()
    }

    /// The bytes charged so far.
    pub fn spent(&self) -> usize {
        self.spent.get()
    }

    /// Whether key generation was cut short.
    pub fn is_exceeded(&self) -> bool {
        self.spent() > self.bytes_max
    }
}
