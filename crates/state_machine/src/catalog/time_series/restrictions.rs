//! Rejects the updates and indexes that MongoDB 8.0 rejects on a time series collection, with the
//! same errors.

use bson::raw::{RawBsonRef, RawDocument};
use document::path::index_keys_in;
use document::{Collation, DocumentError, ErrorKind, raw};
use query_language::filter::syntax::{self, Clause};

use super::TimeSeries;
use crate::catalog::{IndexEntry, IndexRequest};
use crate::error::CommandError;

impl TimeSeries {
    /// Rejects an update unless it has `multi`, selects by the meta field only, and changes only
    /// the meta field. `filter` has already been parsed, so its nesting is bounded.
    pub fn check_update(
        &self,
        filter: &RawDocument,
        update: RawBsonRef<'_>,
        multi: bool,
        upsert: bool,
    ) -> Result<(), DocumentError> {
        let rejected = |what: &str| Err(invalid(format!("Cannot perform {what}")));
        if !multi {
            return rejected("a non-multi update on a time-series collection");
        }
        if upsert {
            return rejected("an upsert on a time-series collection");
        }
        let an_update =
            |how: &str| rejected(&format!("an update on a time-series collection {how}"));
        let Some(meta) = &self.meta_field else {
            return an_update("that does not have a metaField");
        };
        if !self.selects_by_meta(filter)? {
            return rejected(&format!(
                "an update or delete on a time-series collection when querying on a field that is \
                 not the metaField '{meta}'"
            ));
        }
        let RawBsonRef::Document(operators) = update else {
            return an_update("using a pipeline update");
        };
        let first = raw::elements(operators).next();
        if !first.is_some_and(|first| first.name.starts_with('$')) {
            return an_update("using a replacement document");
        }
        if !raw::elements(operators).all(|operator| self.writes_meta(&operator)) {
            return an_update(&format!(
                "which updates a field that is not the metaField '{meta}'"
            ));
        }
        Ok(())
    }

    /// Rejects the index types and options that a time series does not support. `collation` is the
    /// collection's default.
    pub(crate) fn check_index(
        &self,
        index: &IndexRequest,
        collation: Option<&Collation>,
    ) -> Result<(), CommandError> {
        let rejected = |message: &str| Err(invalid(message).into());
        if index.unique || index.prepare_unique {
            return rejected("Unique indexes are not supported on time-series collections");
        }
        for field in raw::elements(&index.key) {
            self.check_index_field(&field)?;
        }
        let mut paths = index.fields.iter().map(|(path, _)| path.as_str());
        let is_measured = |path: &str| path != self.time_field && !self.is_meta_path(path);
        if index.sparse && paths.clone().any(is_measured) {
            return rejected("Sparse indexes are not supported on time-series measurements");
        }
        let partial = index.partial.as_ref().map(|partial| partial.document());
        if partial.is_some() && index.collation.is_some() && index.collation.as_ref() != collation {
            let message = "On a time-series collection, partialFilterExpression and collation \
                           arguments are incompatible";
            let message = message.to_owned();
            return Err(CommandError::IndexOptionsConflict { message });
        }
        if index.expire_after_seconds.is_some() {
            if !partial.is_some_and(|filter| self.selects_by_meta(filter).unwrap_or(false)) {
                return rejected(
                    "TTL indexes on time-series collections require a partialFilterExpression on \
                     the metaField",
                );
            }
            if paths.any(|path| path != self.time_field) {
                return rejected(
                    "TTL indexes on non-time fields are not supported on time-series collections",
                );
            }
        }
        Ok(())
    }

    /// Rejects a measurement that has an array along an indexed path outside the meta field.
    pub(crate) fn check_arrays(
        &self,
        index: &IndexEntry,
        measurement: &RawDocument,
    ) -> Result<(), DocumentError> {
        for field in &index.fields {
            let path = field.0.as_str();
            let is_ordered =
                raw::field(&index.key, path).is_some_and(|kind| kind.as_str().is_none());
            if is_ordered
                && !self.is_meta_path(path)
                && index_keys_in(measurement, std::slice::from_ref(field), false, None)?.1
            {
                let message = "Indexed measurement field contains an array value";
                return Err(DocumentError::location(5930501, message));
            }
        }
        Ok(())
    }

    fn check_index_field(&self, field: &raw::Element<'_>) -> Result<(), CommandError> {
        let path = field.name;
        match field.value().as_str() {
            Some("text") => {
                Err(invalid("Text indexes are not supported on time-series collections").into())
            }
            _ if self.is_meta_path(path) => Ok(()),
            None if path.ends_with("$**") => Err(DocumentError::location(
                7246201,
                "Wildcard indexes on a time-series collection must lie inside the metaField",
            )
            .into()),
            None => Ok(()),
            Some("2dsphere") if path != self.time_field => Ok(()),
            Some(kind) => Err(CommandError::CannotCreateIndex {
                message: format!(
                    "Invalid index spec for time-series collection: '{path}' is not in the \
                     metaField, so it cannot have a '{kind}' index"
                ),
            }),
        }
    }

    fn selects_by_meta(&self, filter: &RawDocument) -> Result<bool, DocumentError> {
        let mut by_meta = true;
        for clause in syntax::clauses(filter) {
            match clause {
                Clause::Logical(_, branches) => {
                    for branch in branches.iter() {
                        by_meta &= self.selects_by_meta(branch)?;
                    }
                }
                Clause::Expression(_) => {
                    return Err(invalid(
                        "Cannot use $expr when performing an update or delete on a time-series \
                         collection",
                    ));
                }
                Clause::Operator("$jsonSchema", RawBsonRef::Document(schema)) => {
                    by_meta &= raw::elements(schema).all(|it| self.describes_meta(&it));
                }
                Clause::Comment(_) | Clause::Operator("$alwaysTrue" | "$alwaysFalse", _) => {}
                Clause::Field(path, _) | Clause::Operator(path, _) => {
                    by_meta &= self.is_meta_path(path)
                }
            }
        }
        Ok(by_meta)
    }

    /// Whether a JSON schema keyword refers to no field other than the meta field.
    fn describes_meta(&self, keyword: &raw::Element<'_>) -> bool {
        match (keyword.name, keyword.value()) {
            ("required", RawBsonRef::Array(names)) => {
                raw::members(names).all(|name| name.as_str() == self.meta_field.as_deref())
            }
            ("properties", RawBsonRef::Document(properties)) => {
                raw::elements(properties).all(|property| self.is_meta_path(property.name))
            }
            (name, _) => matches!(name, "bsonType" | "type" | "title" | "description"),
        }
    }

    fn writes_meta(&self, operator: &raw::Element<'_>) -> bool {
        let targets = operator.value().as_document().into_iter();
        targets.flat_map(raw::elements).all(|target| {
            let renamed = target
                .value()
                .as_str()
                .filter(|_| operator.name == "$rename");
            self.is_meta_path(target.name) && renamed.is_none_or(|to| self.is_meta_path(to))
        })
    }
}

fn invalid(message: impl Into<String>) -> DocumentError {
    DocumentError::new(ErrorKind::InvalidOptions, message)
}
