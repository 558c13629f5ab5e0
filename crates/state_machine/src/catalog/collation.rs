//! The `collation` option of collections and indexes.

use std::cell::LazyCell;

use bson::{RawBsonRef, RawDocument, RawDocumentBuf};
use document::collation::{respelled, selects_supplement};
use document::{Collation, DocumentError};

use super::{Catalog, CollectionEntry, Namespace, Property};
use crate::feature_level::FEATURE_LEVEL_COLLATIONS;
use crate::fields::DecodeError;
use crate::{CommandError, FormatTooNew};

/// The option's name.
pub(super) const OPTION: &str = "collation";

impl CollectionEntry {
    fn has_collation(&self, wanted: &Option<Collation>) -> bool {
        self.collation == *wanted || self.indexes.iter().any(|it| it.collation == *wanted)
    }

    pub(super) fn has_supplemented_collation(&self) -> bool {
        self.collations()
            .any(|it| selects_supplement(it.document()))
    }

    pub(super) fn collations(&self) -> impl Iterator<Item = &Collation> {
        let indexes = self.indexes.iter().map(|index| &index.collation);
        indexes.chain([&self.collation]).flatten()
    }
}

impl Catalog {
    /// Whether any collection, view or index needs [`FEATURE_LEVEL_COLLATIONS`].
    pub fn has_supplemented_collation(&self) -> bool {
        self.collections().any(|it| it.has_supplemented_collation())
    }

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
        feature_level: u32,
    ) -> Result<RawDocumentBuf, FormatTooNew> {
        let is_too_new = |form: &RawDocument| {
            feature_level < FEATURE_LEVEL_COLLATIONS && selects_supplement(form)
        };
        match respelled(&given) {
            Some(respelled) if !is_too_new(&respelled) => {
                Ok(self.choose_form(namespace, given, respelled))
            }
            None if is_too_new(&given) => Err(FormatTooNew {
                needed: FEATURE_LEVEL_COLLATIONS,
                present: feature_level,
            }),
            _ => Ok(given),
        }
    }

    /// Selects the supplement for a collation that was copied from MongoDB, even while other
    /// collections lack it, unless the collection, or its `index`, already exists without it.
    pub fn adopt_collation(
        &self,
        namespace: &Namespace,
        index: Option<&str>,
        given: RawDocumentBuf,
        feature_level: u32,
    ) -> RawDocumentBuf {
        let existing = self.collection(namespace).and_then(|target| match index {
            None => Some(&target.collation),
            Some(name) => target
                .indexes
                .iter()
                .find(|it| it.name == name)
                .map(|it| &it.collation),
        });
        let is_repeated =
            || existing.is_some() && Collation::parse(&given).ok().as_ref() == existing;
        let is_available = |form: &RawDocumentBuf| {
            feature_level >= FEATURE_LEVEL_COLLATIONS
                && selects_supplement(form)
                && Collation::parse(form).is_ok()
        };
        let supplemented = respelled(&given).filter(|it| is_available(it) && !is_repeated());
        supplemented.unwrap_or(given)
    }

    fn choose_form(
        &self,
        namespace: &Namespace,
        given: RawDocumentBuf,
        respelled: RawDocumentBuf,
    ) -> RawDocumentBuf {
        // Parsed only if needed, because a supplemented collation does not use the same data.
        let as_given = LazyCell::new(|| Collation::parse(&given));
        // Leave an invalid collation unchanged, so that the later error quotes what the client sent.
        let parsed = Collation::parse(&respelled).ok();
        let Some(parsed) = parsed.filter(|_| selects_supplement(&respelled) || as_given.is_ok())
        else {
            return given;
        };
        let locale = given.get_str("locale").ok();
        let uses_given = |collection: &CollectionEntry| {
            let mut used = collection.collations().map(Collation::document);
            used.any(|it| it.get_str("locale").ok() == locale && !selects_supplement(it))
                && (as_given.as_ref()).is_ok_and(|it| collection.has_collation(it))
        };
        let keeps_given = match self.collection(namespace) {
            Some(target) if uses_given(target) => true,
            Some(target) if target.has_collation(&parsed) => false,
            _ => self
                .collections_with(Property::Collation)
                .any(|it| uses_given(it)),
        };
        if keeps_given { given } else { respelled }
    }

    /// Like `resolve_collation`, for the collation in an index specification.
    pub fn resolve_index_collation(
        &self,
        namespace: &Namespace,
        spec: RawDocumentBuf,
        feature_level: u32,
    ) -> Result<RawDocumentBuf, FormatTooNew> {
        let Ok(given) = spec.get_document(OPTION) else {
            return Ok(spec);
        };
        let collation = self.resolve_collation(namespace, given.to_owned(), feature_level)?;
        let mut resolved = RawDocumentBuf::new();
        for field in &spec {
            match field {
                Ok((name, _)) if name == OPTION => {
                    resolved.append(name, RawBsonRef::Document(&collation))
                }
                Ok((name, value)) => resolved.append(name, value),
                Err(_) => return Ok(spec.clone()),
            }
        }
        Ok(resolved)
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
