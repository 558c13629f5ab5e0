//! Lets a write parse its filter and update once, although it validates, searches and evaluates them in
//! different contexts.

use std::sync::Arc;

use bson::RawDocumentBuf;
use bson::raw::{RawBsonRef, RawDocument};
use document::{DocumentError, Edition, raw};

use crate::Context;
use crate::filter::Filter;
use crate::update::Update;

/// The parsed form of a longer text is not kept, because no budget accounts for its memory.
const SOURCE_BYTES_MAX: usize = 1 << 10;

/// A parsed filter or update, if it depends on nothing but the edition and the collation. It is a
/// cache: it is empty by default, and equal to every other.
#[derive(Debug, Clone)]
pub struct Reusable<T>(Option<T>);

impl<T> Default for Reusable<T> {
    fn default() -> Self {
        Reusable(None)
    }
}

impl<T> PartialEq for Reusable<T> {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl<T: Clone> Reusable<T> {
    fn get(&self, context: &Context) -> Option<T> {
        self.0.as_ref().filter(|_| is_usual(context)).cloned()
    }
}

impl Reusable<Filter> {
    /// Keeps the `filter` that was parsed from `query` in `context`, if it can be reused.
    pub fn filter(filter: Filter, query: &RawDocument, context: &Context) -> Self {
        // Only top-level operators can contain an expression or a text search.
        let has_only_paths = raw::elements(query).all(|it| !it.name.starts_with('$'));
        Reusable((has_only_paths && is_usual(context) && is_cheap(query)).then_some(filter))
    }

    /// Like [`Filter::parse_in`]. `query` must be the one that was kept.
    pub fn or_parse(
        &self,
        query: &RawDocument,
        context: &Context,
    ) -> Result<Filter, DocumentError> {
        self.get(context)
            .map_or_else(|| Filter::parse_in(query, context), Ok)
    }
}

impl Reusable<Arc<Update>> {
    /// Keeps the `update` that was parsed from `source` in `context`, if it can be reused.
    pub fn update(
        update: Update,
        source: RawBsonRef<'_>,
        array_filters: &[RawDocumentBuf],
        context: &Context,
    ) -> Self {
        // A pipeline is an array, and can contain expressions.
        let is_reusable = source.as_document().is_some_and(is_cheap) && array_filters.is_empty();
        Reusable((is_reusable && is_usual(context)).then(|| Arc::new(update)))
    }

    /// Like [`Update::parse_in`]. The arguments must be those that were kept.
    pub fn or_parse(
        &self,
        source: RawBsonRef<'_>,
        array_filters: &[RawDocumentBuf],
        context: &Context,
    ) -> Result<Arc<Update>, DocumentError> {
        let parse = || Update::parse_in(source, array_filters, context).map(Arc::new);
        self.get(context).map_or_else(parse, Ok)
    }
}

fn is_usual(context: &Context) -> bool {
    context.edition() == Edition::CURRENT && context.collation().is_none()
}

/// Whether the parsed form takes little memory. A compiled pattern can take megabytes.
fn is_cheap(source: &RawDocument) -> bool {
    source.as_bytes().len() <= SOURCE_BYTES_MAX && !has_pattern(source.into())
}

fn has_pattern(value: RawBsonRef<'_>) -> bool {
    match value {
        RawBsonRef::RegularExpression(_) => true,
        RawBsonRef::Document(fields) => raw::elements(fields)
            .any(|it| matches!(it.name, "$regex" | "$jsonSchema") || has_pattern(it.value())),
        RawBsonRef::Array(members) => raw::members(members).any(has_pattern),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use bson::{DateTime, rawbson, rawdoc};
    use document::Collation;

    use super::*;
    use crate::update::UpdateContext;

    fn kept(query: &RawDocument) -> Reusable<Filter> {
        let context = Context::checking();
        Reusable::filter(Filter::parse_in(query, &context).unwrap(), query, &context)
    }

    fn caseless() -> Context {
        let collation = Collation::parse(&rawdoc! { "locale": "en", "strength": 2 });
        Context::at(7, 0).with_collation(collation.unwrap())
    }

    #[test]
    fn only_small_filters_without_expressions_or_patterns_are_kept() {
        assert!(
            kept(&rawdoc! { "a": { "$in": [1, "x"] }, "b": 2 })
                .0
                .is_some()
        );
        for query in [
            rawdoc! { "$or": [{ "$expr": "$$NOW" }] },
            rawdoc! { "a": { "$elemMatch": { "b": { "$regex": "x" } } } },
            rawdoc! { "a": "x".repeat(SOURCE_BYTES_MAX) },
        ] {
            assert!(kept(&query).0.is_none(), "{query:?}");
        }
    }

    #[test]
    fn a_filter_follows_the_collation_of_its_use() {
        let (query, document) = (rawdoc! { "a": "x" }, rawdoc! { "a": "X" });
        let matches = |context| {
            kept(&query)
                .or_parse(&query, &context)
                .unwrap()
                .matches(&document)
        };
        assert!(matches(caseless()) && !matches(Context::at(7, 0)));
    }

    #[test]
    fn an_update_follows_the_collation_and_the_time_of_its_use() {
        for (source, expected) in [
            (rawbson!({ "$pull": { "a": "x" } }), rawdoc! { "a": [] }),
            (
                rawbson!([{ "$set": { "a": "$$NOW" } }]),
                rawdoc! { "a": DateTime::from_millis(7) },
            ),
        ] {
            let (source, checking) = (source.as_raw_bson_ref(), Context::checking());
            let parsed = Update::parse_in(source, &[], &checking).unwrap();
            let context = source
                .as_array()
                .map_or_else(caseless, |_| Context::at(7, 0));
            let update = Reusable::update(parsed, source, &[], &checking);
            let update = update.or_parse(source, &[], &context).unwrap();
            let updated = update.apply(&rawdoc! { "a": ["X"] }, &UpdateContext::default());
            assert_eq!(updated.unwrap(), Some(expected));
        }
    }
}
