//! `returnKey`: the index key through which a plan finds a document. It is computed from the
//! document, because rows do not carry their entries and stored keys do not preserve types.

use bson::raw::{CString, cstr};
use bson::{RawBsonRef, RawDocument, RawDocumentBuf};
use document::collation::collated;
use document::path::{Path, index_tuples};
use document::{hashing, key_encoding};
use state_machine::IndexEntry;
use state_machine::keyspace::PREFIX_BYTES;

use crate::error::QueryError;
use crate::plan::bounds::{self, KeyRange};
use crate::plan::key_check::KeyCheck;
use crate::plan::{Access, IndexScan, index_kind};
use crate::request::ScanDirection;

/// The source of the keys that `returnKey` returns.
pub(crate) enum ReturnedKey {
    /// No index was used.
    Nothing,
    Id,
    /// The plan's scans, each with a check of all its bounds.
    Scans(Vec<(IndexScan, KeyCheck)>),
}

impl ReturnedKey {
    pub fn access(access: &Access) -> ReturnedKey {
        let scans = match access {
            Access::Nothing | Access::Collection(_) | Access::Series(_) => {
                return ReturnedKey::Nothing;
            }
            Access::Id(_) => return ReturnedKey::Id,
            Access::Index(scan) => std::slice::from_ref(scan),
            Access::Union(union) => &union.branches[..],
            Access::Intersection(both) => &both.sides[..],
        };
        let mut scans: Vec<_> = scans.iter().map(|it| (it.clone(), check_of(it))).collect();
        // Terms, cells and paths are not checked, so such a scan gets only the remaining documents.
        scans.sort_by_key(|(scan, _)| !scan.index.kind.is_ordered());
        ReturnedKey::Scans(scans)
    }

    /// The first key of `document` in the first scan that finds it, with one field per indexed
    /// path.
    pub(super) fn of(&self, document: &RawDocument) -> Result<RawDocumentBuf, QueryError> {
        let mut key = RawDocumentBuf::new();
        match self {
            ReturnedKey::Nothing => {}
            ReturnedKey::Id => {
                if let Ok(Some(id)) = document.get("_id") {
                    key.append(cstr!("_id"), id);
                }
            }
            ReturnedKey::Scans(scans) => {
                for (position, (scan, check)) in scans.iter().enumerate() {
                    let is_last = position + 1 == scans.len();
                    if !is_last && scan.index.omits(document) {
                        continue;
                    }
                    let paths: Vec<&Path> =
                        scan.index.fields.iter().map(|(path, _)| path).collect();
                    let (tuples, _) = index_tuples(document, &paths)?;
                    let first = match &tuples[..] {
                        [only] if is_last => Some(only),
                        _ => first_scanned(scan, check, &tuples)
                            .or(tuples.first().filter(|_| is_last)),
                    };
                    if let Some(values) = first {
                        return Ok(key_document(&scan.index, values));
                    }
                }
            }
        }
        Ok(key)
    }
}

/// Whether the field stores terms or cells, no single one of which represents the document.
fn is_hidden(index: &IndexEntry, position: usize) -> bool {
    index_kind::is_terms(index, position) || index_kind::is_cells(index, position)
}

fn check_of(scan: &IndexScan) -> KeyCheck {
    let (index, everything) = (&scan.index, bounds::everything());
    let fields = index.fields.iter().zip(&scan.bounds).enumerate();
    let fields = fields.map(|(at, ((_, direction), intervals))| {
        let intervals = if is_hidden(index, at) {
            &everything
        } else {
            intervals
        };
        (*direction, &intervals[..])
    });
    KeyCheck::new(&fields.collect::<Vec<_>>(), 0).unwrap_or_default()
}

/// The tuple of values that `scan` reaches first, if any is within its bounds.
fn first_scanned<'t, 'd>(
    scan: &IndexScan,
    check: &KeyCheck,
    tuples: &'t [Vec<RawBsonRef<'d>>],
) -> Option<&'t Vec<RawBsonRef<'d>>> {
    let is_scanned = |key: &[u8]| match &scan.ranges[..] {
        [KeyRange::Span(from, to)] if scan.has_key_limits => {
            let key = [&from[..PREFIX_BYTES], key].concat();
            *from <= key && to.as_ref().is_none_or(|to| key < *to)
        }
        // The scan's own check adds regular expressions.
        _ => {
            check.accepts(key)
                && scan
                    .check
                    .as_ref()
                    .is_none_or(|it| it.passes(key).unwrap_or(true))
        }
    };
    let keys = tuples
        .iter()
        .map(|it| encoded(&scan.index, it))
        .zip(0..tuples.len());
    let scanned = keys.filter(|(key, _)| is_scanned(key));
    let (_, first) = match scan.direction {
        ScanDirection::Forward => scanned.min()?,
        ScanDirection::Backward => scanned.max()?,
    };
    Some(&tuples[first])
}

fn encoded(index: &IndexEntry, values: &[RawBsonRef<'_>]) -> Vec<u8> {
    let mut key = Vec::new();
    for (position, ((_, direction), value)) in index.fields.iter().zip(values).enumerate() {
        let value = collated(index.collation.as_ref(), *value);
        key_encoding::encode(
            stored(index, position, value.as_ref()),
            *direction,
            &mut key,
        );
    }
    key
}

/// The value that the index stores at `position`, given the document's value.
fn stored<'a>(index: &'a IndexEntry, position: usize, value: RawBsonRef<'a>) -> RawBsonRef<'a> {
    match index_kind::constant_path(index, position) {
        Some(path) => RawBsonRef::String(path),
        None if index_kind::is_hashed(index, position) => RawBsonRef::Int64(hashing::hash(value)),
        None => value,
    }
}

fn key_document(index: &IndexEntry, values: &[RawBsonRef<'_>]) -> RawDocumentBuf {
    let mut key = RawDocumentBuf::new();
    for (position, ((path, _), value)) in index.fields.iter().zip(values).enumerate() {
        let name = index_kind::constant_path(index, position).map_or(path.as_str(), |_| "$_path");
        // The conversion cannot fail: BSON field names contain no zero byte.
        if !is_hidden(index, position)
            && let Ok(name) = CString::try_from(name)
        {
            key.append(name, stored(index, position, *value));
        }
    }
    key
}
