//! Accumulators that keep the first, last, least or greatest N values, by value or by `sortBy`.

use bson::raw::{RawBson, RawBsonRef};
use document::value_order::ValueOrder;
use document::{DocumentError, raw};

use super::accumulator::{Accumulator, value_bytes};

/// Which values are kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Which {
    /// The values that arrive first.
    First,
    Last,
    /// The values with the least keys, in ascending order.
    Least,
    /// The greatest values: descending if ordered by value, in sort order under `sortBy`.
    Greatest,
}

struct SomeOf {
    order: ValueOrder,
    which: Which,
    n: usize,
    sorted: bool,
    single: bool,
    /// The retained values with their keys, ordered by key and then by arrival.
    kept: Vec<(Vec<u8>, RawBson)>,
    bytes: usize,
}

/// Creates an accumulator whose argument is `{n, input}`.
pub(super) fn start(order: &ValueOrder, which: Which, n: usize) -> Box<dyn Accumulator> {
    Box::new(SomeOf {
        order: order.clone(),
        which,
        n,
        sorted: false,
        single: false,
        kept: Vec::new(),
        bytes: 0,
    })
}

/// Creates an accumulator whose argument is `{n, sortBy, output}`, or `{sortBy, output}` if
/// `single` is set.
pub(super) fn start_sorted(which: Which, n: usize, single: bool) -> Box<dyn Accumulator> {
    Box::new(SomeOf {
        // Unused: the caller supplies the sort keys.
        order: ValueOrder::default(),
        which,
        n,
        sorted: true,
        single,
        kept: Vec::new(),
        bytes: 0,
    })
}

impl SomeOf {
    fn remove(&mut self, position: usize) {
        let (key, value) = self.kept.remove(position);
        self.bytes -= key.len() + value_bytes(value.as_raw_bson_ref());
    }

    fn insert(&mut self, key: Vec<u8>, value: RawBsonRef<'_>) {
        let position = match self.which {
            Which::First | Which::Last => self.kept.len(),
            Which::Least | Which::Greatest => self.kept.partition_point(|(known, _)| *known <= key),
        };
        let full = self.kept.len() == self.n;
        match self.which {
            Which::First | Which::Least if full && position == self.n => return,
            Which::Greatest if full && position == 0 => return,
            // Unlike `$bottomN`, `$maxN` keeps the earlier of equal values.
            Which::Greatest if full && !self.sorted && self.kept[0].0 == key => return,
            _ => {}
        }
        self.bytes += key.len() + value_bytes(value);
        self.kept.insert(position, (key, raw::owned(value)));
        if full {
            match self.which {
                Which::First | Which::Least => self.remove(self.n),
                Which::Last | Which::Greatest => self.remove(0),
            }
        }
    }
}

impl Accumulator for SomeOf {
    fn add(&mut self, value: Option<RawBsonRef<'_>>) -> Result<(), DocumentError> {
        let value = match (self.which, value) {
            (Which::First | Which::Last, value) => value.unwrap_or(RawBsonRef::Null),
            // `$minN` and `$maxN` ignore null and missing values.
            (_, None | Some(RawBsonRef::Null | RawBsonRef::Undefined)) => return Ok(()),
            (_, Some(value)) => value,
        };
        let mut key = Vec::new();
        if matches!(self.which, Which::Least | Which::Greatest) {
            self.order.encode(value, &mut key);
        }
        self.insert(key, value);
        Ok(())
    }

    fn add_at(&mut self, key: Vec<u8>, value: Option<RawBsonRef<'_>>) -> Result<(), DocumentError> {
        self.insert(key, value.unwrap_or(RawBsonRef::Null));
        Ok(())
    }

    fn finish(mut self: Box<Self>) -> RawBson {
        if self.which == Which::Greatest && !self.sorted {
            self.kept.reverse();
        }
        if self.single {
            return match self.kept.pop() {
                Some((_, value)) => value,
                None => RawBson::Null,
            };
        }
        let values = self.kept.iter().map(|(_, value)| value.as_raw_bson_ref());
        RawBson::Array(raw::array_of(values))
    }

    fn bytes(&self) -> usize {
        size_of::<Self>() + self.bytes
    }
}
