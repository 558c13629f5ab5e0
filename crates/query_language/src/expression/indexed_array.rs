//! Access to the members of an array by position.
//!
//! BSON has no offset table, so each access walks the array, and a loop over its positions would be
//! quadratic. An array that is walked repeatedly therefore gets a table. The table belongs to the
//! document or variable that holds the array, so the array's address identifies it.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Range;

use bson::raw::{RawArray, RawBsonRef, RawDocument};
use document::{raw, work};

/// A smaller array is walked, and so is the start of any array.
const INDEXED_BYTES_MIN: usize = 256;
const WALKED_MEMBERS_MAX: usize = 8;
/// The number of walks after which an array gets a table.
const WALKS_MAX: u32 = 2;
/// The bytes charged to the [`work`] meter for each skipped element, in addition to its name.
const ELEMENT_BYTES: usize = 6;

/// The offset tables of the arrays in one value, by their addresses. It must not outlive that value.
#[derive(Debug, Default)]
#[expect(
    clippy::box_collection,
    reason = "each evaluation and iteration creates and drops an empty one"
)]
pub(crate) struct OffsetTables(RefCell<Option<Box<BTreeMap<usize, Table>>>>);

#[derive(Debug, Default)]
struct Table {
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

impl IndexedArray<'_> {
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

    fn with_offsets<T>(self, read: impl FnOnce(&[u32]) -> T) -> Option<T> {
        let bytes = self.array.as_bytes();
        // The charges of old log entries must not change.
        let tables = self
            .tables
            .filter(|_| bytes.len() >= INDEXED_BYTES_MIN && !work::is_metered())?;
        let mut tables = tables.0.borrow_mut();
        let table = tables
            .get_or_insert_default()
            .entry(bytes.as_ptr().addr())
            .or_default();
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
