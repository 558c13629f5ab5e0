//! `collation` of collections and of indexes.

use bson::{RawBsonRef, RawDocument, RawDocumentBuf};
use document::collation::respelled;
use document::{Collation, DocumentError};

use super::{Catalog, Namespace};
use crate::CommandError;
use crate::command::DecodeError;

/// The option's name.
pub(super) const OPTION: &str = "collation";

impl Catalog {
    /// A client's collation for a command on `namespace`, [`respelled`] before it is used or logged.
    ///
    /// It remains as given if the collection, view or one of the indexes has it in that spelling.
    /// Queries then still use those indexes, and a repeated `create` or `createIndexes` succeeds.
    pub fn resolve_collation(
        &self,
        namespace: &Namespace,
        given: RawDocumentBuf,
    ) -> RawDocumentBuf {
        let Some(respelled) = respelled(&given) else {
            return given;
        };
        // An error is reported later, and should quote the client's spelling.
        let Ok(as_given) = Collation::parse(&given) else {
            return given;
        };
        let is_in_use = self.collection(namespace).is_some_and(|collection| {
            let mut indexes = collection.indexes.iter();
            collection.collation == as_given || indexes.any(|index| index.collation == as_given)
        });
        // `$lookup` and `$unionWith` require the collation of the view that they read.
        let mut views = self
            .collections_of(&namespace.database)
            .filter(|it| it.is_view());
        if is_in_use || views.any(|view| view.collation == as_given) {
            given
        } else {
            respelled
        }
    }

    /// The same for the collation in the specification of an index.
    pub fn resolve_index_collation(
        &self,
        namespace: &Namespace,
        spec: RawDocumentBuf,
    ) -> RawDocumentBuf {
        let Ok(given) = spec.get_document(OPTION) else {
            return spec;
        };
        let collation = self.resolve_collation(namespace, given.to_owned());
        let mut resolved = RawDocumentBuf::new();
        for field in &spec {
            match field {
                Ok((name, _)) if name == OPTION => {
                    resolved.append(name, RawBsonRef::Document(&collation))
                }
                Ok((name, value)) => resolved.append(name, value),
                Err(_) => return spec.clone(),
            }
        }
        resolved
    }
}

/// Reads the option's value; `None` is the simple collation.
pub(super) fn parse(value: RawBsonRef<'_>) -> Result<Option<Collation>, CommandError> {
    match value {
        RawBsonRef::Document(document) => Ok(Collation::parse(document)?),
        _ => Err(DocumentError::type_mismatch("The field 'collation' must be an object").into()),
    }
}

/// The collation among a collection's options, which were checked when they came.
pub(crate) fn of_options(options: &RawDocument) -> Option<Collation> {
    parse(options.get(OPTION).ok()??).ok()?
}

/// That of a stored index. Without its rules the index cannot be kept: better not to start.
pub(super) fn of_specification(spec: &RawDocument) -> Result<Option<Collation>, DecodeError> {
    const DAMAGED: DecodeError = DecodeError::Damaged("index collation");
    match spec.get(OPTION).map_err(|_| DAMAGED)? {
        Some(value) => parse(value).map_err(|_| DAMAGED),
        None => Ok(None),
    }
}
