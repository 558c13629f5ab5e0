//! Covered queries: builds rows from index entries alone.
//!
//! Not every value can be decoded from an index entry (`key_encoding::decode`): embedded documents
//! and decimals never, and numbers, null and missing fields only if the index stores types.
//! Covering is therefore decided per entry: if a value is ambiguous, the document is fetched and
//! yields a row with the same fields in the same order. As in MongoDB, rows have their fields in
//! index order; in a clustered collection `_id` is first.

use std::collections::BTreeSet;
use std::sync::Arc;

use bson::{RawBsonRef, RawDocument, RawDocumentBuf};
use document::key_encoding::{self, Direction, ValueType};
use document::path::split_first;
use document::raw::{self, DocumentWriter};
use query_language::filter::Filter;
use query_language::sort::SortSpec;
use state_machine::catalog::{IndexEntry, Layout, path_prefixes};
use state_machine::keyspace::{self, IndexEntryParts};
use state_machine::limits::INDEX_FIELDS_MAX;

use super::{IndexScan, bounds};

/// A field of a row takes at most this many bytes more than its name and its key.
const FIELD_OVERHEAD_BYTES: usize = 10;

/// How rows are built from the entries of one index.
#[derive(Debug, Clone)]
pub(crate) struct Covering {
    index: Arc<IndexEntry>,
    /// The fields of a row, apart from an `_id` that comes from the entry's suffix.
    members: Vec<Member>,
    /// The number of index fields up to the last needed one.
    read_fields: usize,
    /// Whether `_id` is read from the entry's suffix, where a clustered collection stores it.
    id: bool,
    /// The size of a row, beyond that of its entry's key.
    overhead_bytes: usize,
    /// Whether rows have fields that only the sort or the filter needs.
    has_more: bool,
    needs_filter: bool,
}

/// A field of a row, or of a document in it.
#[derive(Debug, Clone)]
struct Member {
    name: String,
    /// The position in the index of this field, or of the first field below it.
    position: usize,
    /// The fields of an embedded document; empty for a value.
    below: Vec<Member>,
}

impl Covering {
    /// Covers the paths of `needed` and `sort`, and those of a `filter` that the scan's bounds do
    /// not decide. `None` unless the index stores the full value of each, once per document.
    pub fn new(
        layout: Layout,
        scan: &IndexScan,
        needed: &BTreeSet<String>,
        sort: Option<&SortSpec>,
        filter: Option<&Filter>,
    ) -> Option<Covering> {
        let index = &scan.index;
        let is_suffix = |path: &str| path == "_id" && layout == Layout::Clustered;
        let is_there = |path: &str| is_suffix(path) || has_values_at(scan, path);
        // Without types, most rows would have to be fetched, and a filter could mistake a symbol
        // for a string.
        let needs_types = filter.is_some() || index.collation.is_some();
        if index.is_id() || !index.kind.is_ordered() || needs_types && !index.has_types() {
            return None;
        }
        if !outermost(needed).all(is_there) {
            return None;
        }
        let mut paths = needed.clone();
        let sorted = sort.iter().flat_map(|sort| sort.fields());
        paths.extend(sorted.map(|field| field.path.clone()));
        if filter.is_some_and(|it| !it.add_paths(&mut paths)) || !outermost(&paths).all(is_there) {
            return None;
        }
        let mut covering = Covering {
            index: Arc::clone(index),
            members: Vec::new(),
            read_fields: 0,
            id: is_suffix("_id") && paths.contains("_id"),
            overhead_bytes: FIELD_OVERHEAD_BYTES,
            has_more: paths.len() > needed.len(),
            needs_filter: filter.is_some(),
        };
        for (position, (path, _)) in index.fields.iter().enumerate() {
            let path = path.as_str();
            if !is_suffix(path) && outermost(&paths).any(|it| it == path) {
                Member::add(&mut covering.members, path, position);
                covering.read_fields = position + 1;
                covering.overhead_bytes +=
                    path.len() + FIELD_OVERHEAD_BYTES * path_prefixes(path).count();
            }
        }
        Some(covering)
    }

    /// Builds empty rows, from an index of any kind whose entries all belong to matches.
    pub fn for_count(scan: &IndexScan) -> Covering {
        Covering {
            index: Arc::clone(&scan.index),
            members: Vec::new(),
            read_fields: 0,
            id: false,
            overhead_bytes: 0,
            has_more: false,
            needs_filter: false,
        }
    }

    /// Gives a row that `other` has built for the same paths the field order of this covering.
    pub fn reordered(&self, row: RawDocumentBuf, other: &Covering) -> RawDocumentBuf {
        if self.index.id == other.index.id || self.read_fields <= 1 {
            row
        } else {
            self.of_document(&row)
        }
    }

    /// Whether rows have only the needed fields.
    pub fn is_all(&self) -> bool {
        !self.has_more
    }

    /// Whether the filter must be tested on each row, because the bounds do not decide it.
    pub fn needs_filter(&self) -> bool {
        self.needs_filter
    }

    /// The row for an entry; `None` if a value cannot be decoded exactly, or the row may not match.
    pub fn of_entry(&self, key: &[u8], value: &[u8]) -> Option<RawDocumentBuf> {
        if self.needs_filter {
            return None;
        }
        self.untested_row(key, value)
    }

    /// The row for an entry, to be tested if the covering [needs that](Self::needs_filter); `None`
    /// if a value cannot be decoded exactly.
    pub fn untested_row(&self, key: &[u8], value: &[u8]) -> Option<RawDocumentBuf> {
        if self.members.is_empty() && !self.id {
            return Some(RawDocumentBuf::new());
        }
        let parts = keyspace::index_entry_parts(self.index.unique, key, value)?;
        if keyspace::is_long(parts.fields) || (self.id && keyspace::is_long(parts.id)) {
            return None;
        }
        let mut entry = EntryReader {
            index: &self.index,
            parts,
            starts: [0; INDEX_FIELDS_MAX + 1],
            buffer: Vec::new(),
        };
        entry.find_fields(self.read_fields)?;
        let mut row = DocumentWriter::with_capacity(key.len() + self.overhead_bytes);
        if self.id {
            let id = key_encoding::decode(parts.id, Direction::Ascending, None, &mut entry.buffer);
            row.append("_id", id??);
        }
        entry.write(&self.members, 0, &mut row)?;
        Some(row.finish())
    }

    /// Builds a row from a fetched document, with the same fields as `of_entry` would give it.
    pub fn of_document(&self, document: &RawDocument) -> RawDocumentBuf {
        let mut row = DocumentWriter::new();
        if let Some(id) = raw::field(document, "_id").filter(|_| self.id) {
            row.append("_id", id);
        }
        Member::copy(&self.members, document, &mut row);
        row.finish()
    }
}

/// Whether the entries of `scan` have the only value at `path`, in a form that may be decoded.
fn has_values_at(scan: &IndexScan, path: &str) -> bool {
    let index = &scan.index;
    let mut fields = index.fields.iter().zip(&scan.bounds);
    fields.any(|((field, _), intervals)| {
        field.as_str() == path
            && !index.may_hold_arrays(path)
            && (index.has_types() || !path.contains('.'))
            && (index.collation.is_none() || bounds::exclude_strings(intervals))
    })
}

/// The paths that are not below another one.
fn outermost(paths: &BTreeSet<String>) -> impl Iterator<Item = &str> {
    let is_outermost =
        |path: &&str| path_prefixes(path).all(|it| it.len() == path.len() || !paths.contains(it));
    paths.iter().map(String::as_str).filter(is_outermost)
}

impl Member {
    fn add(mut members: &mut Vec<Member>, path: &str, position: usize) {
        let mut rest = Some(path);
        while let Some((name, below)) = rest.map(split_first) {
            let at = members.iter().position(|it| it.name == name);
            let at = at.unwrap_or_else(|| {
                members.push(Member {
                    name: name.to_owned(),
                    position,
                    below: Vec::new(),
                });
                members.len() - 1
            });
            (members, rest) = (&mut members[at].below, below);
        }
    }

    /// The nesting of the document bounds the recursion.
    fn copy(members: &[Member], document: &RawDocument, row: &mut DocumentWriter) {
        for member in members {
            match raw::field(document, &member.name) {
                Some(value) if member.below.is_empty() => row.append(&member.name, value),
                Some(RawBsonRef::Document(inner)) => {
                    let start = row.begin_document(&member.name);
                    Member::copy(&member.below, inner, row);
                    row.end(start);
                }
                // Another branch of a union may find a document that this partial index omits.
                Some(array @ RawBsonRef::Array(_)) => row.append(&member.name, array),
                _ => {}
            }
        }
    }
}

/// Decodes the fields of one entry.
struct EntryReader<'a> {
    index: &'a IndexEntry,
    parts: IndexEntryParts<'a>,
    /// The offset of each field in `parts.fields`, and of its end.
    starts: [u16; INDEX_FIELDS_MAX + 1],
    buffer: Vec<u8>,
}

impl EntryReader<'_> {
    /// Finds the offsets of the first `count` fields.
    fn find_fields(&mut self, count: usize) -> Option<()> {
        let (fields, mut end) = (self.parts.fields, 0);
        for (position, (_, direction)) in self.index.fields[..count].iter().enumerate() {
            end = match position + 1 == self.index.fields.len() {
                true => fields.len(),
                false => end + key_encoding::skip(&fields[end..], *direction)?,
            };
            self.starts[position + 1] = u16::try_from(end).ok()?;
        }
        Some(())
    }

    fn value(&mut self, position: usize) -> Option<Option<RawBsonRef<'_>>> {
        let (start, end) = (self.starts[position], self.starts[position + 1]);
        let key = &self.parts.fields[start.into()..end.into()];
        let value_type = self.index.type_in(&self.parts, position);
        let direction = self.index.fields[position].1;
        key_encoding::decode(key, direction, value_type, &mut self.buffer)
    }

    /// Writes the fields of a document that has `depth` parents within the row. The nesting of the
    /// stored document bounds the recursion.
    fn write(&mut self, members: &[Member], depth: usize, row: &mut DocumentWriter) -> Option<()> {
        for member in members {
            if member.below.is_empty() {
                if let Some(value) = self.value(member.position)? {
                    row.append(&member.name, value);
                }
                continue;
            }
            let is_document = match self.index.type_in(&self.parts, member.position)? {
                ValueType::MissingBelow(parents) => depth < parents.into(),
                _ => self.value(member.position)?.is_some(),
            };
            if is_document {
                let start = row.begin_document(&member.name);
                self.write(&member.below, depth + 1, row)?;
                row.end(start);
            }
        }
        Some(())
    }
}
