//! Window functions that select from the window's values in some order: `$push`, `$addToSet`, the
//! `$firstN`, `$minN` and `$top` families, and percentiles. As in MongoDB, the values must fit in
//! memory. A window that only grows keeps just the values that can still appear in a result.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use bson::raw::{RawBson, RawBsonRef};
use document::number::Numeric;
use document::{DocumentError, raw};

use super::partition::Partition;
use crate::accumulators::{Kind, Which, array_input};
use crate::aggregation::accumulated_field::AccumulatedField;
use crate::expression::bytes_of;
use crate::interruption;

/// The sort key of a value; `None` if values are ordered by position. An empty key would be slow:
/// `memcmp` stalls on its dangling pointer on CPUs with AVX-512.
type Key = Option<Vec<u8>>;
/// The key of a value, then its number in the order of arrival.
type Place = (Key, usize);

/// The values in a window, for all functions of this module except percentiles.
pub(super) struct OrderedValues {
    pick: Pick,
    n: usize,
    values: BTreeMap<Place, RawBson>,
    /// The keys of `values` with their documents' indexes, for removing those that leave the window.
    /// `None` if the window only grows.
    arrivals: Option<VecDeque<(usize, Place)>>,
    arrived: usize,
    /// Whether each document contributes the members of an array.
    is_flattening: bool,
    end: usize,
    bytes: usize,
}

#[derive(Clone, Copy)]
enum Pick {
    All,
    Distinct,
    /// `n` values, selected by position (`$firstN`, `$lastN`) or by value (`$minN`, `$maxN`).
    Some(Which),
    /// `n` values, selected by `sortBy` (the `$top` and `$bottom` families).
    Sorted(Which),
}

impl OrderedValues {
    pub fn new(field: &AccumulatedField, only_grows: bool) -> Result<Self, DocumentError> {
        let pick = match (field.kind(), field.name()) {
            (Kind::Some(which), _) => Pick::Some(which),
            (Kind::Top(which) | Kind::TopN(which), _) => Pick::Sorted(which),
            (_, "$push" | "$concatArrays") => Pick::All,
            (_, "$addToSet" | "$setUnion") => Pick::Distinct,
            (_, name) => {
                let message = format!("{name} is not supported over a moving window");
                return Err(DocumentError::location(5_461_500, message));
            }
        };
        Ok(OrderedValues {
            pick,
            n: field.n(RawBsonRef::Null)?,
            values: BTreeMap::new(),
            arrivals: (!only_grows).then(VecDeque::new),
            arrived: 0,
            is_flattening: matches!(field.name(), "$concatArrays" | "$setUnion"),
            end: 0,
            bytes: 0,
        })
    }

    /// The result for `window`. Neither end of the window may move backward between calls.
    pub fn over(
        &mut self,
        window: Range<usize>,
        field: &AccumulatedField,
        partition: &mut Partition,
    ) -> Result<RawBson, DocumentError> {
        while let Some(arrivals) = &mut self.arrivals
            && arrivals.front().is_some_and(|it| it.0 < window.start)
        {
            let (_, place) = arrivals.pop_front().expect("checked above");
            self.remove(&place);
        }
        for index in self.end.max(window.start)..window.end {
            match partition.evaluate(field.argument(), index)? {
                Some(array) if self.is_flattening => {
                    for member in raw::members(array_input(field.name(), array.as_raw_bson_ref())?)
                    {
                        self.add(Some(raw::owned(member)), field, partition, index)?;
                    }
                }
                value => self.add(value, field, partition, index)?,
            }
        }
        self.end = window.end;
        let picked = self.picked();
        interruption::count(picked.len())?;
        Ok(match field.kind() {
            Kind::Top(_) => picked.first().map_or(RawBson::Null, |&only| only.clone()),
            _ => RawBson::Array(raw::array_of(picked.iter().map(|it| it.as_raw_bson_ref()))),
        })
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }

    fn add(
        &mut self,
        value: Option<RawBson>,
        field: &AccumulatedField,
        partition: &mut Partition,
        index: usize,
    ) -> Result<(), DocumentError> {
        let Some((key, value)) = self.entry(value, field, partition, index)? else {
            return Ok(());
        };
        self.arrived += 1;
        self.insert(index, (key, self.arrived), value);
        field.check_memory(self.bytes)?;
        partition.charge_function(self.bytes)
    }

    /// A value of the document at `index`, with its key; `None` if the function ignores it.
    fn entry(
        &self,
        value: Option<RawBson>,
        field: &AccumulatedField,
        partition: &mut Partition,
        index: usize,
    ) -> Result<Option<(Key, RawBson)>, DocumentError> {
        let by_value = |value: RawBson| (Some(field.order().key(value.as_raw_bson_ref())), value);
        Ok(match self.pick {
            Pick::All => value.map(|value| (None, value)),
            Pick::Distinct => value.map(by_value),
            Pick::Some(Which::First | Which::Last) => Some((None, value.unwrap_or(RawBson::Null))),
            Pick::Some(_) => value
                .filter(|value| !matches!(value, RawBson::Null | RawBson::Undefined))
                .map(by_value),
            Pick::Sorted(_) => {
                let key = field.sort_key(partition.document(index)?)?;
                Some((Some(key), value.unwrap_or(RawBson::Null)))
            }
        })
    }

    fn insert(&mut self, index: usize, place: Place, value: RawBson) {
        if let Some(arrivals) = &mut self.arrivals {
            arrivals.push_back((index, place.clone()));
        } else if !self.make_room(&place.0) {
            return;
        }
        self.bytes += entry_bytes(&place, &value);
        self.values.insert(place, value);
    }

    /// For a window that only grows: whether a new value with this key belongs in the result. If
    /// so, the value that it displaces is removed.
    fn make_room(&mut self, key: &Key) -> bool {
        let mut places = self.values.keys();
        let displaced = match self.pick {
            Pick::All => return true,
            Pick::Distinct => {
                let equal = (key.clone(), 0)..(key.clone(), usize::MAX);
                return self.values.range(equal).next().is_none();
            }
            _ if self.values.len() < self.n => return true,
            Pick::Some(which) | Pick::Sorted(which) => match which {
                Which::First => None,
                Which::Last => places.next(),
                Which::Least => places.next_back().filter(|worst| *key < worst.0),
                Which::Greatest => places.next().filter(|worst| *key > worst.0),
            },
        };
        let displaced = displaced.cloned();
        displaced.inspect(|place| self.remove(place)).is_some()
    }

    fn remove(&mut self, place: &Place) {
        let value = self.values.remove(place).expect("it was inserted");
        self.bytes -= entry_bytes(place, &value);
    }

    fn picked(&self) -> Vec<&RawBson> {
        let values = self.values.values();
        match self.pick {
            Pick::All => values.collect(),
            Pick::Distinct => {
                let next = |(place, _): &(&Place, _)| {
                    self.values.range((place.0.clone(), usize::MAX)..).next()
                };
                let firsts = std::iter::successors(self.values.first_key_value(), next);
                firsts.map(|(_, value)| value).collect()
            }
            Pick::Some(Which::First | Which::Least) | Pick::Sorted(Which::First | Which::Least) => {
                values.take(self.n).collect()
            }
            Pick::Some(Which::Greatest) => values.rev().take(self.n).collect(),
            Pick::Some(Which::Last) | Pick::Sorted(_) => {
                let mut last: Vec<&RawBson> = values.rev().take(self.n).collect();
                last.reverse();
                last
            }
        }
    }
}

fn entry_bytes(place: &Place, value: &RawBson) -> usize {
    let places = 2 * (size_of::<Place>() + place.0.as_ref().map_or(0, Vec::len));
    places + size_of::<RawBson>() + bytes_of(value.as_raw_bson_ref())
}

/// The numbers of a window, for `$median` and `$percentile`.
pub(super) struct Percentiles {
    sorted: Vec<f64>,
    /// The numbers with their documents' indexes, for removing those that leave the window. `None`
    /// if the window only grows.
    arrivals: Option<VecDeque<(usize, f64)>>,
    end: usize,
}

impl Percentiles {
    pub fn new(only_grows: bool) -> Percentiles {
        Percentiles {
            sorted: Vec::new(),
            arrivals: (!only_grows).then(VecDeque::new),
            end: 0,
        }
    }

    /// The result for `window`. Neither end of the window may move backward between calls.
    pub fn over(
        &mut self,
        window: Range<usize>,
        field: &AccumulatedField,
        partition: &mut Partition,
    ) -> Result<RawBson, DocumentError> {
        while let Some(arrivals) = &mut self.arrivals
            && let Some(&(_, number)) = arrivals.front().filter(|it| it.0 < window.start)
        {
            arrivals.pop_front();
            let place = self.place_of(number)?;
            self.sorted.remove(place);
        }
        for index in self.end.max(window.start)..window.end {
            let value = partition.evaluate(field.argument(), index)?;
            let number = value.and_then(|value| Numeric::of(value.as_raw_bson_ref()));
            if let Some(number) = number.map(Numeric::as_double).filter(|it| !it.is_nan()) {
                let place = self.place_of(number)?;
                self.sorted.insert(place, number);
                if let Some(arrivals) = &mut self.arrivals {
                    arrivals.push_back((index, number));
                }
                field.check_memory(self.bytes())?;
                partition.charge_function(self.bytes())?;
            }
        }
        self.end = window.end;
        let at = |p: f64| {
            let rank = ((self.sorted.len() as f64 * p).ceil() as usize).saturating_sub(1);
            let found = self.sorted.get(rank);
            found.map_or(RawBsonRef::Null, |number| RawBsonRef::Double(*number))
        };
        Ok(match field.kind() {
            Kind::Median => raw::owned(at(0.5)),
            _ => RawBson::Array(raw::array_of(field.percentiles().iter().copied().map(at))),
        })
    }

    pub fn bytes(&self) -> usize {
        let arrivals = self.arrivals.as_ref().map_or(0, VecDeque::len);
        self.sorted.len() * size_of::<f64>() + arrivals * size_of::<(usize, f64)>()
    }

    /// The first position of `number` in `sorted`, or its insertion point. The cost of shifting the
    /// later numbers counts toward the next interruption check.
    fn place_of(&self, number: f64) -> Result<usize, DocumentError> {
        const NUMBERS_PER_STEP: usize = 64;
        let place = self
            .sorted
            .partition_point(|it| it.total_cmp(&number).is_lt());
        interruption::count((self.sorted.len() - place) / NUMBERS_PER_STEP)?;
        Ok(place)
    }
}
