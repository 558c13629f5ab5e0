//! `$addToSet`: the distinct values, sorted so that every replica returns the same array.

use std::collections::BTreeMap;

use bson::raw::{RawBson, RawBsonRef};
use document::value_order::ValueOrder;
use document::{DocumentError, raw};

use super::accumulator::{Accumulator, value_bytes};

struct AddToSet {
    order: ValueOrder,
    values: BTreeMap<Vec<u8>, RawBson>,
    bytes: usize,
}

pub(super) fn start(order: &ValueOrder) -> Box<dyn Accumulator> {
    Box::new(AddToSet {
        order: order.clone(),
        values: BTreeMap::new(),
        bytes: 0,
    })
}

impl Accumulator for AddToSet {
    fn add(&mut self, value: Option<RawBsonRef<'_>>) -> Result<(), DocumentError> {
        let Some(value) = value else {
            return Ok(());
        };
        let key = self.order.key(value);
        if !self.values.contains_key(&key) {
            self.bytes += key.len() + value_bytes(value);
            self.values.insert(key, raw::owned(value));
        }
        Ok(())
    }

    fn finish(self: Box<Self>) -> RawBson {
        let values = self.values.values().map(RawBson::as_raw_bson_ref);
        RawBson::Array(raw::array_of(values))
    }

    fn bytes(&self) -> usize {
        size_of::<Self>() + self.bytes
    }
}
