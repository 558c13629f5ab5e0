//! The values that a loop remembers. They can be borrowed while more are added.

use std::cell::{OnceCell, RefCell};

use bson::raw::{RawBson, RawBsonRef};
use document::{DocumentError, raw};

use super::budget;
use crate::resources::TransientMemory;

/// The name of the operator whose value a loop remembers. No request can name it.
pub(super) const INVARIANT: &str = "invariant";

/// A tree that only grows, and in which the bits of a key's hash select the branches.
#[derive(Default)]
pub(crate) struct LoopValues(OnceCell<Box<Entry>>);

struct Entry {
    key: usize,
    /// `None` is a missing value.
    value: Option<RawBson>,
    branches: [LoopValues; 2],
    /// In the root, the charge for all values.
    memory: RefCell<TransientMemory>,
}

impl LoopValues {
    pub fn get(&self, key: usize) -> Option<Option<RawBsonRef<'_>>> {
        let entry = self.cell(key).get()?;
        Some(entry.value.as_ref().map(RawBson::as_raw_bson_ref))
    }

    /// Stores the value of a new key.
    pub fn insert(
        &self,
        key: usize,
        value: Option<RawBson>,
    ) -> Result<Option<RawBsonRef<'_>>, DocumentError> {
        let entry = self.cell(key).get_or_init(|| {
            Box::new(Entry {
                key,
                value,
                branches: Default::default(),
                memory: RefCell::default(),
            })
        });
        let value = entry.value.as_ref().map(RawBson::as_raw_bson_ref);
        let root = self.0.get().unwrap_or(entry);
        root.memory
            .borrow_mut()
            .add(value.map_or(0, budget::bytes_of))?;
        Ok(value)
    }

    /// Whether `byte` lies in one of the documents or arrays.
    pub fn holds(&self, byte: *const u8) -> bool {
        self.0.get().is_some_and(|entry| {
            let value = entry.value.as_ref().map(RawBson::as_raw_bson_ref);
            let container = value.and_then(raw::as_container);
            container.is_some_and(|it| it.as_bytes().as_ptr_range().contains(&byte))
                || entry.branches.iter().any(|it| it.holds(byte))
        })
    }

    /// The cell that holds `key`, or else the empty one where it belongs.
    fn cell(&self, key: usize) -> &OnceCell<Box<Entry>> {
        let (mut cell, mut bits) = (&self.0, splitmix::number_at(key as u64, 0));
        while let Some(entry) = cell.get().filter(|it| it.key != key) {
            cell = &entry.branches[(bits & 1) as usize].0;
            bits >>= 1;
        }
        cell
    }
}

impl std::fmt::Debug for LoopValues {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("LoopValues")
    }
}
