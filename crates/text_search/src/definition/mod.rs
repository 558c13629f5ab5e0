//! The definition of a search index: which paths are indexed, and as which types.

mod analyzers;
mod parse;
pub(crate) mod scope;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bson::RawDocument;
use document::DocumentError;
pub(crate) use search_segments::Detail;

use crate::analysis::{Analyzer, Grams, push_lowercase};
use crate::synonyms::SynonymMapping;
use crate::syntax::Setting;
use crate::value::{Kind, Number, Scalar, encode_double, encode_integer};
use scope::Scope;
pub(crate) use search_syntax::StoredSource;

/// The maximum length of an indexed path; longer paths are skipped. Each field stores its whole
/// path, so a long name with many children would otherwise take quadratic space.
pub(crate) const PATH_BYTES_MAX: usize = 512;

/// A validated index definition of type "search".
#[derive(Debug)]
pub struct Definition {
    pub(crate) mappings: Mappings,
    pub(crate) stored_source: Option<StoredSource>,
    /// The query analyzer for paths that are not mapped as strings.
    pub(crate) default_search_analyzer: Analyzer,
    pub(crate) scope: Scope,
    synonyms: BTreeMap<String, SynonymMapping>,
}

/// The mappings of a document's fields.
#[derive(Debug)]
pub(crate) struct Mappings {
    pub fields: BTreeMap<String, Vec<FieldType>>,
    /// The types for fields that are not listed in `fields`, at any depth. `None` without dynamic
    /// mapping.
    pub dynamic: Option<Arc<[FieldType]>>,
}

#[derive(Debug)]
pub(crate) enum FieldType {
    Document(Mappings),
    /// `embeddedDocuments`.
    Embedded(Box<Definition>),
    /// A `string` field. The first element is the field itself, with an empty variant name; the
    /// rest are its `multi` variants.
    Text(Vec<TextType>),
    Autocomplete(Grams),
    Value(ValueType),
    Geo {
        has_shapes: bool,
    },
    /// Indexes nothing, but excludes the field from dynamic mapping. Used for vectors, which the
    /// `vector_search` crate indexes.
    Unindexed,
}

#[derive(Debug, Clone)]
pub(crate) struct TextType {
    pub variant: String,
    pub analyzer: Analyzer,
    pub search_analyzer: Analyzer,
    pub detail: Detail,
    pub has_norms: bool,
    pub is_stored: bool,
    pub chars_max: Option<usize>,
}

/// A field type whose values are indexed as they are, without text analysis.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ValueType {
    pub kind: Kind,
    /// Whether the type is `stringFacet`, `numberFacet` or `dateFacet`.
    pub is_facet_only: bool,
    pub lowercases: bool,
    pub has_integers: bool,
    pub has_doubles: bool,
}

impl Definition {
    /// Parses the `definition` of `createSearchIndexes`. Fields of type `knnVector` and `vector`
    /// are accepted without validation, and are not indexed here.
    pub fn parse(definition: &RawDocument) -> Result<Definition, DocumentError> {
        Setting::root("definition", definition).options(parse::definition)
    }

    /// The top-level fields that the index reads; `None` for all.
    pub fn top_level_fields(&self) -> Option<BTreeSet<String>> {
        let read = self
            .mappings
            .fields
            .iter()
            .filter(|(_, types)| types.iter().any(FieldType::is_indexed));
        let names = read.map(|(name, _)| name.clone());
        self.mappings.dynamic.is_none().then(|| names.collect())
    }

    /// The synonym mapping with this name.
    pub fn synonym_mapping(&self, name: &str) -> Option<&SynonymMapping> {
        self.synonyms.get(name)
    }

    /// A mapped name with a dot, which is probably meant to be a path.
    pub fn dotted_name(&self) -> Option<&str> {
        let mut unvisited = vec![&self.mappings];
        while let Some(mappings) = unvisited.pop() {
            for (name, types) in &mappings.fields {
                if name.contains('.') && types.iter().any(FieldType::is_indexed) {
                    return Some(name);
                }
                unvisited.extend(types.iter().filter_map(FieldType::as_document));
                unvisited.extend(
                    types
                        .iter()
                        .filter_map(|it| Some(&it.as_embedded()?.mappings)),
                );
            }
        }
        None
    }

    /// The types of a dotted path, and whether they are mapped statically.
    pub(crate) fn lookup(&self, path: &str) -> (&[FieldType], bool) {
        let Some(mut path) = path.strip_prefix(&self.scope.path_prefix) else {
            return (&[], false);
        };
        let mut mappings = &self.mappings;
        loop {
            if let Some(types) = mappings.fields.get(path) {
                return (types, true);
            }
            let parent = path.split_once('.');
            let parent = parent.and_then(|(name, rest)| Some((mappings.fields.get(name)?, rest)));
            let Some((types, rest)) = parent else {
                return (mappings.dynamic.as_deref().unwrap_or_default(), false);
            };
            let Some(inner) = types.iter().find_map(FieldType::as_document) else {
                return (&[], false);
            };
            (mappings, path) = (inner, rest);
        }
    }

    pub(crate) fn text_type(&self, path: &str, variant: &str) -> Option<&TextType> {
        self.lookup(path).0.iter().find_map(|it| match it {
            FieldType::Text(variants) => variants.iter().find(|it| it.variant == variant),
            _ => None,
        })
    }

    pub(crate) fn grams(&self, path: &str) -> Option<&Grams> {
        self.lookup(path).0.iter().find_map(|it| match it {
            FieldType::Autocomplete(grams) => Some(grams),
            _ => None,
        })
    }

    pub(crate) fn value_types(&self, path: &str) -> impl Iterator<Item = ValueType> {
        self.lookup(path).0.iter().filter_map(|it| match it {
            FieldType::Value(value_type) => Some(*value_type),
            _ => None,
        })
    }
}

impl TextType {
    /// Whether `text` is within `ignoreAbove`.
    pub fn indexes(&self, text: &str) -> bool {
        self.chars_max
            .is_none_or(|max| crate::analysis::first_chars(text, max).len() == text.len())
    }
}

impl FieldType {
    pub fn is_indexed(&self) -> bool {
        !matches!(self, FieldType::Unindexed)
    }

    /// Whether it indexes values in the row of the document that has the field.
    pub fn is_in_row(&self) -> bool {
        !matches!(self, FieldType::Unindexed | FieldType::Embedded(_))
    }

    pub fn as_embedded(&self) -> Option<&Definition> {
        match self {
            FieldType::Embedded(child) => Some(child),
            _ => None,
        }
    }

    pub fn as_document(&self) -> Option<&Mappings> {
        match self {
            FieldType::Document(mappings) => Some(mappings),
            _ => None,
        }
    }
}

impl ValueType {
    pub const fn new(kind: Kind) -> ValueType {
        ValueType {
            kind,
            is_facet_only: false,
            lowercases: false,
            has_integers: true,
            has_doubles: true,
        }
    }

    pub fn variant(&self) -> &'static str {
        if self.is_facet_only { "facet" } else { "" }
    }

    pub fn field_name(&self, path: &str) -> String {
        self.kind.field_name(path, self.variant())
    }

    pub fn is_number(&self) -> bool {
        matches!(self.kind, Kind::Double | Kind::Integer)
    }

    /// Whether a field of this type can be compared with `value`.
    pub fn accepts<S>(&self, value: &Scalar<S>) -> bool {
        match value {
            Scalar::Null => self.kind == Kind::Null,
            Scalar::Number(_) => self.is_number(),
            Scalar::String(_) => self.kind == Kind::Token,
            Scalar::Uuid(_) => self.kind == Kind::Uuid,
            Scalar::ObjectId(_) => self.kind == Kind::ObjectId,
            Scalar::Boolean(_) => self.kind == Kind::Boolean,
            Scalar::Date(_) => self.kind == Kind::Date,
        }
    }

    /// Whether a field of this type indexes `value`.
    pub fn indexes<S>(&self, value: &Scalar<S>) -> bool {
        self.accepts(value)
            && match value {
                Scalar::Number(Number::Integer(_)) => self.has_integers,
                Scalar::Number(Number::Double(number)) => {
                    self.has_doubles && !(self.kind == Kind::Integer && number.is_nan())
                }
                _ => true,
            }
    }

    /// Appends the encoding of an accepted value. An `int64` field truncates doubles.
    pub fn encode<S: AsRef<str>>(&self, value: &Scalar<S>, out: &mut Vec<u8>) {
        match value {
            Scalar::Null => {}
            Scalar::Number(number) if self.kind == Kind::Double => {
                out.extend(encode_double(number.as_double()));
            }
            Scalar::Number(Number::Double(number)) => out.extend(encode_integer(*number as i64)),
            Scalar::Number(Number::Integer(number)) | Scalar::Date(number) => {
                out.extend(encode_integer(*number));
            }
            Scalar::String(text) if self.lowercases => {
                let mut lower = String::new();
                push_lowercase(text.as_ref(), &mut lower);
                out.extend_from_slice(lower.as_bytes());
            }
            Scalar::String(text) => out.extend_from_slice(text.as_ref().as_bytes()),
            Scalar::Uuid(bytes) => out.extend(bytes),
            Scalar::ObjectId(bytes) => out.extend(bytes),
            Scalar::Boolean(flag) => out.push(u8::from(*flag)),
        }
    }
}
