//! Turns a matching document into a result row: its projection or its index key.

use std::sync::Arc;

use bson::raw::cstr;
use bson::{RawBsonRef, RawDocument, RawDocumentBuf};
use query_language::filter::Filter;
use query_language::projection::Projection;
use state_machine::{CollectionEntry, IdKey, Layout, ReadableState, keyspace};

use super::returned_key::ReturnedKey;
use crate::error::QueryError;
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
