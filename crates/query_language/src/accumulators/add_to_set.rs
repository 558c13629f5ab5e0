//! `$addToSet`: the distinct values, sorted so that every replica returns the same array.

use bson::raw::{RawBson, RawBsonRef};
use document::value_order::ValueOrder;
use document::{DocumentError, raw};

use super::accumulator::{Accumulator, value_bytes};
use crate::key_table::KeyTable;

struct AddToSet {
    order: ValueOrder,
    keys: KeyTable,
    /// The first value with each of `keys`.
    values: Vec<RawBson>,
    /// The key of the last value.
    key: Vec<u8>,
    bytes: usize,
}

pub(super) fn start(order: &ValueOrder) -> Box<dyn Accumulator> {
    Box::new(AddToSet {
        order: order.clone(),
        keys: KeyTable::default(),
        values: Vec::new(),
        key: Vec::new(),
        bytes: 0,
    })
}

impl Accumulator for AddToSet {
    fn add(&mut self, value: Option<RawBsonRef<'_>>) -> Result<(), DocumentError> {
        let Some(value) = value else {
            return Ok(());
        };
        self.key.clear();
        self.order.encode(value, &mut self.key);
        if self.keys.find(&self.key).is_none() {
            self.bytes += self.key.len() + value_bytes(value);
            self.keys.insert(&self.key);
            self.values.push(raw::owned(value));
        }
        Ok(())
    }

    fn finish(self: Box<Self>) -> RawBson {
        let order = self.keys.in_key_order().into_iter();
        RawBson::Array(raw::array_of(
            order.map(|it| self.values[it].as_raw_bson_ref()),
        ))
    }

    fn bytes(&self) -> usize {
        size_of::<Self>() + self.bytes
    }
}
