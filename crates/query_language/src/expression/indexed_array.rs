//! Access to the members of an array by position or by value.
//!
//! BSON has no offset table, so each access walks the array, and a loop over its positions would be
//! quadratic. An array that is walked repeatedly therefore gets a table, or a set if it is searched.
//! The table belongs to the
//! document or variable that holds the array, so the array's address identifies it.

use std::cell::{RefCell, RefMut};
use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;

use bson::raw::{RawArray, RawBsonRef, RawDocument};
use document::value_order::{ValueOrder, ValueSet};
use document::{DocumentError, raw, work};

use super::loop_values::LoopValues;
use crate::resources::TransientMemory;

/// A smaller array is walked, and so is the start of any array.
const INDEXED_BYTES_MIN: usize = 256;
const WALKED_MEMBERS_MAX: usize = 8;
/// The number of walks after which an array gets a table.
const WALKS_MAX: u32 = 2;
/// The number of searches that cost about as much as building a set.
const SEARCHES_MAX: u32 = 24;
/// The size of a set, relative to that of an array of small numbers.
const SET_GROWTH: usize = 6;
/// The bytes charged to the [`work`] meter for each skipped element, in addition to its name.
const ELEMENT_BYTES: usize = 6;

/// The offset tables of the arrays in one value, by their addresses. It must not outlive that value.
#[derive(Debug, Default)]
pub(crate) struct OffsetTables {
    #[expect(
        clippy::box_collection,
        reason = "each evaluation and iteration creates and drops an empty one"
    )]
    arrays: RefCell<Option<Box<BTreeMap<usize, Table>>>>,
    /// The invariants of the loop that provides these tables, which serve their arrays too.
    pub values: LoopValues,
}

#[derive(Debug, Default)]
struct Table {
    searches: u32,
    set: Option<(Rc<ValueSet>, TransientMemory)>,
    walks: u32,
    /// Where each element starts, and where the last one ends.
    offsets: Vec<u32>,
}

/// An array, and the tables of the value that holds it, if that outlasts the operator.
#[derive(Clone, Copy)]
pub(crate) struct IndexedArray<'a> {
    pub array: &'a RawArray,
    pub tables: Option<&'a OffsetTables>,
}

impl<'a> IndexedArray<'a> {
    pub fn len(self) -> usize {
        self.with_offsets(|it| it.len() - 1)
            .unwrap_or_else(|| skip(&mut self.elements(), usize::MAX))
    }

    /// Passes the members at `positions`, as far as they exist, to `take`.
    pub fn read<T>(
        self,
        positions: Range<usize>,
        take: impl FnOnce(&mut dyn Iterator<Item = RawBsonRef<'_>>) -> T,
    ) -> T {
        let extract = |offsets: &[u32]| {
            let offset = |position: usize| offsets[position.min(offsets.len() - 1)] as usize;
            let elements = &self.array.as_bytes()[offset(positions.start)..offset(positions.end)];
            [
                &(elements.len() as u32 + 5).to_le_bytes()[..],
                elements,
                &[0],
            ]
            .concat()
        };
        if positions.start > WALKED_MEMBERS_MAX
            && let Some(part) = self.with_offsets(extract)
        {
            let part = RawDocument::from_bytes(&part).expect("the length was just written");
            return take(&mut raw::elements(part).map(|it| it.value()));
        }
        let mut elements = self.elements();
        skip(&mut elements, positions.start);
        take(&mut elements.take(positions.len()).map(|it| it.value()))
    }

    fn elements(&self) -> raw::Elements<'_> {
        raw::elements(raw::array_as_document(self.array))
    }

    /// The set of the members, if the array is searched often. `would_build` says that the caller
    /// builds a set otherwise. All callers in one expression have the same `order`.
    pub fn set(
        self,
        order: &ValueOrder,
        would_build: bool,
    ) -> Result<Option<Rc<ValueSet>>, DocumentError> {
        let Some(mut table) = self.table() else {
            return Ok(None);
        };
        if table.set.is_none() && (would_build || table.searches >= SEARCHES_MAX) {
            let mut memory = TransientMemory::default();
            memory.add(self.array.as_bytes().len() * SET_GROWTH)?;
            table.set = Some((Rc::new(ValueSet::new(self.array, order)), memory));
        }
        table.searches = table.searches.saturating_add(1);
        Ok(table.set.as_ref().map(|(set, _)| Rc::clone(set)))
    }

    fn table(self) -> Option<RefMut<'a, Table>> {
        let bytes = self.array.as_bytes();
        // The charges of old log entries must not change.
        let tables = self
            .tables
            .filter(|_| bytes.len() >= INDEXED_BYTES_MIN && !work::is_metered())?;
        Some(RefMut::map(tables.arrays.borrow_mut(), |arrays| {
            arrays
                .get_or_insert_default()
                .entry(bytes.as_ptr().addr())
                .or_default()
        }))
    }

    fn with_offsets<T>(self, read: impl FnOnce(&[u32]) -> T) -> Option<T> {
        let mut table = self.table()?;
        if table.walks < WALKS_MAX {
            table.walks += 1;
            return None;
        }
        if table.offsets.is_empty() {
            let mut offset = size_of::<i32>() as u32;
            table.offsets.push(offset);
            for element in self.elements() {
                offset += element.bytes.len() as u32;
                table.offsets.push(offset);
            }
        }
        Some(read(&table.offsets))
    }
}

/// Skips up to `limit` elements without reading their values, and returns their number.
fn skip(elements: &mut raw::Elements<'_>, limit: usize) -> usize {
    let (mut skipped, mut bytes) = (0, 0);
    for element in elements.take(limit) {
        skipped += 1;
        bytes += ELEMENT_BYTES + element.name.len();
    }
    work::charge(bytes).ok();
    skipped
}
