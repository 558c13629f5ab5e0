//! Covered queries: builds rows from index entries alone.
//!
//! Only some values can be decoded exactly from an index entry (`key_encoding::exact`), and null
//! cannot be distinguished from a missing field. Covering is therefore decided per entry: if a
//! value is ambiguous, the document is fetched and yields a row with the same fields in the same
//! order. As in MongoDB, rows have their fields in index order; in a clustered collection `_id` is
//! first.

use std::collections::BTreeSet;

use bson::raw::{CString, cstr};
use bson::{RawDocument, RawDocumentBuf};
use document::key_encoding::{self, Direction};
use query_language::sort::SortSpec;
use state_machine::catalog::{IndexEntry, Layout};
use state_machine::keyspace;

/// How rows are built from the entries of one index.
#[derive(Debug, Clone)]
pub(crate) struct Covering {
    /// The index fields up to the last needed one, each with its direction and, if it is needed,
    /// its name.
    fields: Vec<(Direction, Option<CString>)>,
    /// Whether `_id` is read from the entry's suffix, where a clustered collection stores it.
    id: bool,
    unique: bool,
    /// Whether rows have fields that only the sort needs.
    has_more: bool,
}

impl Covering {
    /// Covers the fields of `needed` and `sort`. `None` unless the index stores the full value of
    /// each, once per document.
    pub fn new(
        layout: Layout,
        index: &IndexEntry,
        needed: &BTreeSet<String>,
        sort: Option<&SortSpec>,
    ) -> Option<Covering> {
        if index.is_id() || index.collation.is_some() || !index.kind.is_ordered() {
            return None;
        }
        let sorted = sort.iter().flat_map(|sort| sort.fields());
        let sorted: BTreeSet<&str> = sorted.map(|field| field.path.as_str()).collect();
        let wanted = |name: &str| needed.contains(name) || sorted.contains(name);
        let is_suffix = |name: &str| name == "_id" && layout == Layout::Clustered;
        let is_there = |name: &str| {
            let mut fields = index.fields.iter();
            is_suffix(name)
                || !name.contains('.')
                    && !index.may_hold_arrays(name)
                    && fields.any(|(path, _)| path.as_str() == name)
        };
        let mut all = needed
            .iter()
            .map(String::as_str)
            .chain(sorted.iter().copied());
        if !all.all(is_there) {
            return None;
        }
        let mut fields: Vec<(Direction, Option<CString>)> = Vec::new();
        for (path, direction) in &index.fields {
            let name = path.as_str();
            let name = match !is_suffix(name) && wanted(name) {
                true => Some(CString::try_from(name).ok()?),
                false => None,
            };
            fields.push((*direction, name));
        }
        while fields.last().is_some_and(|(_, name)| name.is_none()) {
            fields.pop();
        }
        Some(Covering {
            fields,
            id: is_suffix("_id") && wanted("_id"),
            unique: index.unique,
            has_more: sorted.iter().any(|name| !needed.contains(*name)),
        })
    }

    /// Whether rows have only the needed fields.
    pub fn is_all(&self) -> bool {
        !self.has_more
    }

    /// The row for an entry; `None` if a value cannot be decoded exactly.
    pub fn of_entry(&self, key: &[u8], value: &[u8]) -> Option<RawDocumentBuf> {
        let parts = keyspace::index_entry_parts(self.unique, key, value)?;
        if keyspace::is_long(parts.fields) || (self.id && keyspace::is_long(parts.id)) {
            return None;
        }
        let mut row = RawDocumentBuf::new();
        if self.id {
            row.append(
                cstr!("_id"),
                key_encoding::exact(parts.id, Direction::Ascending)?,
            );
        }
        let mut rest = parts.fields;
        for (direction, name) in &self.fields {
            let length = key_encoding::skip(rest, *direction)?;
            let (field, behind) = rest.split_at_checked(length)?;
            if let Some(name) = name {
                row.append(name, key_encoding::exact(field, *direction)?);
            }
            rest = behind;
        }
        Some(row)
    }

    /// Builds a row from a fetched document, with the same fields as `of_entry` would give it.
    pub fn of_document(&self, document: &RawDocument) -> RawDocumentBuf {
        let mut row = RawDocumentBuf::new();
        if self.id
            && let Ok(Some(id)) = document.get("_id")
        {
            row.append(cstr!("_id"), id);
        }
        for name in self.fields.iter().filter_map(|(_, name)| name.as_ref()) {
            if let Ok(Some(value)) = document.get(name.as_str()) {
                row.append(name, value);
            }
        }
        row
    }
}
