//! Turns a matching document into a result row: its projection or its index key.

use std::sync::Arc;

use bson::raw::{CString, cstr};
use bson::{RawBsonRef, RawDocument, RawDocumentBuf};
use document::hashing;
use document::path::{Path, index_tuples};
use query_language::filter::Filter;
use query_language::projection::Projection;
use state_machine::{CollectionEntry, IdKey, IndexEntry, Layout, ReadableState, keyspace};

use crate::error::QueryError;
use crate::plan::{Access, index_kind};
use crate::row::Row;

/// The request's output options other than the projection.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct RowOptions {
    pub return_key: bool,
    pub show_record_id: bool,
}

/// Builds result rows.
pub(crate) struct RowTransform {
    /// The projection, and the filter that its positional operator needs.
    pub projection: Option<(Projection, Filter)>,
    /// Set for `returnKey`, which returns index keys instead of documents.
    pub key: Option<ReturnedKey>,
    /// Set to add `$recordId`; holds the state and collection to look it up in.
    pub record_id: Option<(Arc<dyn ReadableState>, Arc<CollectionEntry>)>,
}

/// The index whose keys `returnKey` returns.
pub(crate) enum ReturnedKey {
    /// No index was used.
    Nothing,
    Id,
    Index(Arc<IndexEntry>),
}

impl ReturnedKey {
    pub fn access(access: &Access) -> ReturnedKey {
        match access {
            Access::Nothing
            | Access::Collection(_)
            | Access::Series(_)
            | Access::Union(_)
            | Access::Intersection(_) => ReturnedKey::Nothing,
            Access::Id(_) => ReturnedKey::Id,
            Access::Index(scan) => ReturnedKey::Index(Arc::clone(&scan.index)),
        }
    }

    /// The first index key of `document`, as a document with one field per indexed path.
    fn of(&self, document: &RawDocument) -> Result<RawDocumentBuf, QueryError> {
        let mut key = RawDocumentBuf::new();
        match self {
            ReturnedKey::Nothing => {}
            ReturnedKey::Id => {
                if let Ok(Some(id)) = document.get("_id") {
                    key.append(cstr!("_id"), id);
                }
            }
            ReturnedKey::Index(index) => {
                let paths: Vec<&Path> = index.fields.iter().map(|(path, _)| path).collect();
                let (tuples, _) = index_tuples(document, &paths)?;
                let first = tuples.into_iter().next().unwrap_or_default();
                for (position, (path, value)) in paths.into_iter().zip(first).enumerate() {
                    if index_kind::is_terms(index, position)
                        || index_kind::is_cells(index, position)
                    {
                        continue; // no single term or cell represents the document
                    }
                    if let Some(path) = index_kind::constant_path(index, position) {
                        append(&mut key, "$_path", RawBsonRef::String(path));
                        continue;
                    }
                    let held = match index_kind::is_hashed(index, position) {
                        true => RawBsonRef::Int64(hashing::hash(value)),
                        false => value,
                    };
                    append(&mut key, path.as_str(), held);
                }
            }
        }
        Ok(key)
    }
}

fn append(document: &mut RawDocumentBuf, name: &str, value: RawBsonRef<'_>) {
    // The conversion cannot fail: the path came from BSON field names, which contain no zero byte.
    if let Ok(name) = CString::try_from(name) {
        document.append(name, value);
    }
}

impl RowTransform {
    /// The projection, if it is the only transformation.
    pub fn only_projection(&self) -> Option<&(Projection, Filter)> {
        let is_alone = self.key.is_none() && self.record_id.is_none();
        self.projection.as_ref().filter(|_| is_alone)
    }

    /// The row for `document`.
    pub fn row(&self, document: Row) -> Result<Row, QueryError> {
        // As in MongoDB, `returnKey` overrides all other output options.
        if let Some(key) = &self.key {
            return key.of(&document).map(Row::from);
        }
        let projected = match &self.projection {
            Some((projection, filter)) => projection.apply_to_match(&document, Some(filter))?,
            None if self.record_id.is_some() => (*document).to_owned(),
            None => return Ok(document),
        };
        self.with_record_id(projected, &document).map(Row::from)
    }

    fn with_record_id(
        &self,
        mut row: RawDocumentBuf,
        document: &RawDocument,
    ) -> Result<RawDocumentBuf, QueryError> {
        if let Some((state, collection)) = &self.record_id
            && let Some(id) = document.get("_id").map_err(document::DocumentError::from)?
        {
            let record_id = match collection.layout {
                Layout::Clustered | Layout::TimeSeries => None,
                Layout::RecordId { .. } => collection
                    .locate(&IdKey::of(id), |key| state.get_key(key))?
                    .and_then(|key| keyspace::record_id(&key))
                    .map(|record_id| RawBsonRef::Int64(record_id.cast_signed())),
            };
            row.append(cstr!("$recordId"), record_id.unwrap_or(id));
        }
        Ok(row)
    }
}
