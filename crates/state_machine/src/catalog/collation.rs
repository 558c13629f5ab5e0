//! The `collation` option of collections and indexes.

use bson::{RawBsonRef, RawDocument, RawDocumentBuf};
use document::collation::respelled;
use document::{Collation, DocumentError};

use super::{Catalog, CollectionEntry, Namespace};
use crate::CommandError;
use crate::fields::DecodeError;

/// The option's name.
pub(super) const OPTION: &str = "collation";

impl Catalog {
    /// Chooses which form of a client's collation a command on `namespace` uses and logs: as given,
    /// or [`respelled`], that is, rewritten so that it sorts as in MongoDB.
    ///
    /// The form that the collection, the view or one of the indexes already uses takes precedence,
    /// so that queries use those indexes and a repeated `create` or `createIndexes` succeeds.
    /// Otherwise the given form is kept if any collection or index uses it, because a join must
    /// match the collation of the view that it reads, and `$merge` must match that of an index in
    /// any database.
    pub fn resolve_collation(
        &self,
        namespace: &Namespace,
        given: RawDocumentBuf,
    ) -> RawDocumentBuf {
        let Some(respelled) = respelled(&given) else {
            return given;
        };
        // Leave an invalid collation unchanged, so that the later error quotes what the client
        // sent.
        let Ok(as_given) = Collation::parse(&given) else {
            return given;
        };
        let has = |collection: &CollectionEntry, wanted: &Option<Collation>| {
            let mut indexes = collection.indexes.iter();
            collection.collation == *wanted || indexes.any(|index| index.collation == *wanted)
        };
        if let Some(target) = self.collection(namespace) {
            if has(target, &as_given) {
                return given;
            }
            if Collation::parse(&respelled).is_ok_and(|it| has(target, &it)) {
                return respelled;
            }
        }
        if self.collections().any(|it| has(it, &as_given)) {
            given
        } else {
            respelled
        }
    }

    /// Like `resolve_collation`, for the collation in an index specification.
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

/// The collation in a collection's options, which were validated before they were stored.
pub(crate) fn of_options(options: &RawDocument) -> Option<Collation> {
    parse(options.get(OPTION).ok()??).ok()?
}

/// The collation of a stored index. An invalid collation is an error, because the index cannot be
/// maintained without it.
pub(super) fn of_specification(spec: &RawDocument) -> Result<Option<Collation>, DecodeError> {
    const DAMAGED: DecodeError = DecodeError::Damaged("index collation");
    match spec.get(OPTION).map_err(|_| DAMAGED)? {
        Some(value) => parse(value).map_err(|_| DAMAGED),
        None => Ok(None),
    }
}
