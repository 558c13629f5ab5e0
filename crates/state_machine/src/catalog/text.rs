//! Text indexes: one entry for each term of a document, between the values of the key pattern's
//! prefix and suffix fields.
//!
//! The key pattern is stored and listed as in MongoDB: all text fields become
//! `_fts: "text", _ftsx: 1`, and their names move to `weights`. [`document::text`] extracts the
//! terms.

use std::collections::BTreeMap;
use std::sync::Arc;

use bson::raw::{CString, cstr};
use bson::{RawBson, RawBsonRef, RawDocument, RawDocumentBuf};
use document::collation::collated;
use document::key_encoding::{self, Direction, ValueType};
use document::path::{KeySet, LongKeyBudget, Path, each_index_tuple};
use document::text::{Language, Stemming, StopWords, TextRules, TextVersion, key_of};
use document::{DocumentError, Edition, display, raw};

use super::{CollectionEntry, IndexEntry, IndexKind, IndexRequest};
use crate::CommandError;
use crate::error::cannot_create;
use crate::limits::KEY_BYTES_MAX;

/// The key pattern value of a text field.
pub(super) const TEXT: &str = "text";
/// The key pattern field that replaces the text fields.
const TERMS: &str = "_fts";
/// The field that follows `_fts` in MongoDB's key pattern. Our index entries do not contain it.
const TERMS_WEIGHT: &str = "_ftsx";
/// The wildcard for all fields, in a key pattern or in `weights`.
const EVERY_FIELD: &str = "$**";
/// The options that only a text index has.
pub(super) const OPTIONS: &[&str] = &[
    "weights",
    "default_language",
    "language_override",
    "textIndexVersion",
];
/// The exclusive upper bound of a weight. Weights must also be greater than 0.
const WEIGHT_END: f64 = 1e9;
/// The text options that other index types accept too. `listIndexes` shows them there, but they
/// have no effect.
const LANGUAGE_OPTIONS: [&str; 2] = ["default_language", "language_override"];

/// A parsed text index.
#[derive(Debug, Clone)]
pub struct TextIndex {
    rules: Arc<TextRules>,
    /// The position of the term among the index's fields.
    terms_at: usize,
    /// The key pattern as it is stored.
    key: RawDocumentBuf,
    /// The options as they are stored.
    options: RawDocumentBuf,
}

impl PartialEq for TextIndex {
    fn eq(&self, other: &Self) -> bool {
        // Ignore `textIndexVersion`: as in MongoDB, a request that differs only in the version
        // matches the existing index.
        let is_compared = |(name, _): &(&bson::raw::CStr, _)| name.as_str() != "textIndexVersion";
        let [own, others] = [self, other].map(|it| it.options.iter().flatten().filter(is_compared));
        self.key == other.key && own.eq(others)
    }
}

/// Whether a specification has a text field or any text index option.
pub(super) fn has_field_or_option(spec: &RawDocument) -> bool {
    has_text_field(spec.get_document("key").ok())
        || spec
            .iter()
            .flatten()
            .any(|(name, _)| OPTIONS.contains(&name.as_str()))
}

/// Before the fourth edition (command format 7), rejects `textIndexVersion` 2, and text options on
/// an index of another type.
pub(super) fn check_edition(
    kind: &IndexKind,
    spec: &RawDocument,
    edition: Edition,
) -> Result<(), CommandError> {
    if edition >= Edition::Fourth {
        return Ok(());
    }
    let mut names = spec.iter().flatten().map(|(name, _)| name.as_str());
    let what = match kind {
        IndexKind::Text(text) if text.version() == TextVersion::Ascii => {
            "a text index of version 2".to_owned()
        }
        IndexKind::Text(_) | IndexKind::Geo(_) => return Ok(()),
        _ => match names.find(|name| OPTIONS.contains(name)) {
            Some(option) => format!("the option '{option}' on a non-text index"),
            None => return Ok(()),
        },
    };
    Err(CommandError::NotSupported { what })
}

/// The language options in the specification of a non-text index; empty for a text index.
pub(super) fn unused_options(kind: &IndexKind, spec: &RawDocument) -> RawDocumentBuf {
    let mut options = RawDocumentBuf::new();
    for (name, value) in spec.iter().flatten() {
        if LANGUAGE_OPTIONS.contains(&name.as_str()) && !matches!(kind, IndexKind::Text(_)) {
            options.append(name, value);
        }
    }
    options
}

pub(super) fn has_text_field(key: Option<&RawDocument>) -> bool {
    let mut fields = key.into_iter().flatten().flatten();
    fields.any(|(_, kind)| kind == RawBsonRef::String(TEXT))
}

/// Maps a field of a key pattern to its path in the index entries. The first text field maps to
/// `_fts`. Returns `Some(None)` for further text fields and `_ftsx`, which have no field in the
/// entries, and `None` for a regular field.
pub(super) fn entry_path_of(
    name: &str,
    kind: RawBsonRef<'_>,
    has_terms: bool,
) -> Option<Option<&'static str>> {
    match kind {
        RawBsonRef::String(TEXT) => Some((!has_terms).then_some(TERMS)),
        _ if name == TERMS_WEIGHT && has_terms => Some(None),
        _ => None,
    }
}

impl TextIndex {
    /// Parses a specification with this key pattern. `None` if it is not a text index.
    pub(super) fn parse(
        key: &RawDocument,
        specification: &RawDocument,
    ) -> Result<Option<TextIndex>, CommandError> {
        if !has_text_field(Some(key)) {
            return match document::raw::field(specification, "weights") {
                None => Ok(None),
                Some(_) => Err(CommandError::NotSupported {
                    what: "the option 'weights' on a non-text index".to_owned(),
                }),
            };
        }
        let Fields {
            named,
            key,
            terms_at,
        } = Fields::of(key)?;
        let weights = weights(named, specification)?;
        let language = default_language(specification)?;
        let language_field = language_field(specification)?;
        let version = version(specification)?;
        let language = language.with_version(version);

        let mut options = RawDocumentBuf::new();
        let mut shown = RawDocumentBuf::new();
        for (name, weight) in &weights {
            let weight = match weight.fract() == 0.0 && *weight <= f64::from(i32::MAX) {
                true => RawBson::Int32(*weight as i32),
                false => RawBson::Double(*weight),
            };
            shown.append(name_of(name)?, weight);
        }
        options.append(cstr!("weights"), shown);
        options.append(cstr!("default_language"), language.name());
        options.append(cstr!("language_override"), language_field.as_str());
        options.append(cstr!("textIndexVersion"), version as i32);

        let mut weights = weights;
        let others = weights.remove(EVERY_FIELD);
        Ok(Some(TextIndex {
            rules: Arc::new(TextRules::new(weights, others, language, language_field)),
            terms_at,
            key,
            options,
        }))
    }

    pub(super) fn with_stop_words(&self, lists: StopWords) -> TextIndex {
        TextIndex {
            rules: Arc::new(TextRules::clone(&self.rules).with_stop_words(lists)),
            ..self.clone()
        }
    }

    fn version(&self) -> TextVersion {
        self.rules.default_language().version()
    }

    /// The rules for extracting terms.
    pub fn rules(&self) -> &Arc<TextRules> {
        &self.rules
    }

    /// The position of the term among the index's fields.
    pub fn terms_at(&self) -> usize {
        self.terms_at
    }

    /// The key pattern as it is stored.
    pub(super) fn key(&self) -> &RawDocument {
        &self.key
    }

    /// The options as they are stored.
    pub(super) fn options(&self) -> &RawDocument {
        &self.options
    }

    /// The values in `key`, one of the keys of `document` in a unique index, in the order of the key
    /// pattern.
    pub(crate) fn values_of_key(
        &self,
        index: &IndexEntry,
        key: &[u8],
        document: &RawDocument,
    ) -> Option<Vec<RawBson>> {
        let (before, rest) = index.fields.split_at(self.terms_at);
        let key = key.get(encoded(document, before).ok()?.len()..)?;
        let first_length = |key| key_encoding::skip(key, Direction::Ascending);
        let (term, key) = key.split_at(first_length(key)?);
        let term = key_encoding::exact(term, Direction::Ascending)?;
        let (score, mut buffer) = (&key[..first_length(key)?], Vec::new());
        let double = Some(ValueType::Double);
        let score = key_encoding::decode(score, Direction::Ascending, double, &mut buffer)??;

        let stored = |(path, _): &(Path, _)| path.get(document).map_or(RawBson::Null, raw::owned);
        let mut values: Vec<RawBson> = before.iter().map(stored).collect();
        values.extend([term, raw::owned(score)]);
        values.extend(rest.iter().skip(1).map(stored));
        Some(values)
    }

    /// The sorted keys of a document, and whether there are several. In a unique index a term's
    /// score is part of its key, as in MongoDB, so two documents may contain the same term if its
    /// scores differ.
    pub(super) fn keys(
        &self,
        index: &IndexEntry,
        document: &RawDocument,
        stemming: Stemming,
        bytes_max: usize,
        long_keys: Option<&LongKeyBudget>,
    ) -> Result<(Vec<Vec<u8>>, bool), DocumentError> {
        let terms = self.rules.terms_with(document, stemming)?;
        if terms.is_empty() {
            return Ok((Vec::new(), false));
        }
        let (before, rest) = index.fields.split_at(self.terms_at);
        let behind = rest.get(1..).unwrap_or_default();
        let before = encoded(document, before)?;
        let behind = encoded(document, behind)?;
        // The prefix and suffix alone make every key too long, so one oversized key is enough for
        // the caller to reject the document.
        if long_keys.is_none() && before.len() + behind.len() > KEY_BYTES_MAX {
            return Ok((vec![[before, behind].concat()], true));
        }
        let mut keys = KeySet::new(bytes_max);
        for (term, score) in &terms {
            let mut key = before.clone();
            let term = key_of(term);
            key_encoding::encode(RawBsonRef::String(&term), Direction::Ascending, &mut key);
            if index.unique {
                key_encoding::encode((*score).into(), Direction::Ascending, &mut key);
            }
            key.extend_from_slice(&behind);
            if key.len() > KEY_BYTES_MAX && long_keys.is_some_and(|budget| !budget.spend(key.len()))
            {
                break;
            }
            keys.insert(key);
            if keys.is_full() {
                break;
            }
        }
        let keys = keys.into_sorted();
        let several = keys.len() > 1;
        Ok((keys, several))
    }
}

/// Encodes the prefix or suffix fields, which must not be arrays.
fn encoded(document: &RawDocument, fields: &[(Path, Direction)]) -> Result<Vec<u8>, DocumentError> {
    let mut key = Vec::new();
    if fields.is_empty() {
        return Ok(key);
    }
    let paths: Vec<&Path> = fields.iter().map(|(path, _)| path).collect();
    let mut values = Vec::new();
    let multikey = each_index_tuple(document, &paths, |tuple| values = tuple)?;
    if multikey {
        return Err(DocumentError::location(
            16675,
            "cannot have a multi-key as a prefix to a text index",
        ));
    }
    for (value, (_, direction)) in values.into_iter().zip(fields) {
        let value = collated(None, value);
        key_encoding::encode(value.as_ref(), *direction, &mut key);
    }
    Ok(key)
}

/// A parsed key pattern.
struct Fields {
    /// The names of the text fields; empty if the pattern is already in its stored form.
    named: Vec<String>,
    /// The stored form of the pattern.
    key: RawDocumentBuf,
    terms_at: usize,
}

impl Fields {
    fn of(pattern: &RawDocument) -> Result<Fields, CommandError> {
        let mut named = Vec::new();
        let mut key = RawDocumentBuf::new();
        let mut terms_at = None;
        let mut others = 0;
        let mut ended = false;
        for element in pattern {
            let (name, kind) = element.map_err(DocumentError::from)?;
            match kind {
                RawBsonRef::String(TEXT) if ended => {
                    return Err(cannot_create(format!(
                        "'text' fields in index must all be adjacent: {}",
                        display::document(pattern)
                    )));
                }
                RawBsonRef::String(TEXT) => {
                    if terms_at.is_none() {
                        terms_at = Some(others);
                        key.append(cstr!("_fts"), TEXT);
                        key.append(cstr!("_ftsx"), 1i32);
                    }
                    if name != TERMS {
                        named.push(name.as_str().to_owned());
                    }
                }
                _ if name == TERMS_WEIGHT && terms_at.is_some() => {}
                RawBsonRef::String(_) => {
                    return Err(cannot_create(format!(
                        "Can't use more than one index plugin for a single index: {}",
                        display::document(pattern)
                    )));
                }
                value => {
                    ended = terms_at.is_some();
                    others += 1;
                    key.append(name, value);
                }
            }
        }
        Ok(Fields {
            named,
            key,
            terms_at: terms_at.expect("only called for a pattern with a text field"),
        })
    }
}

/// The weight of every text field, whether it appears in the key pattern (`named`) or only in the
/// `weights` option.
fn weights(
    named: Vec<String>,
    specification: &RawDocument,
) -> Result<BTreeMap<String, f64>, CommandError> {
    let mut weights: BTreeMap<String, f64> = named.into_iter().map(|name| (name, 1.0)).collect();
    match specification.get("weights").map_err(DocumentError::from)? {
        None => {}
        Some(RawBsonRef::String(EVERY_FIELD)) => {
            weights.insert(EVERY_FIELD.to_owned(), 1.0);
        }
        Some(RawBsonRef::Document(given)) => {
            for element in given {
                let (name, weight) = element.map_err(DocumentError::from)?;
                let weight = match weight {
                    RawBsonRef::Int32(weight) => f64::from(weight),
                    RawBsonRef::Int64(weight) => weight as f64,
                    RawBsonRef::Double(weight) => weight,
                    _ => return Err(cannot_create("weight for text index needs numeric type")),
                };
                if !(weight > 0.0 && weight < WEIGHT_END) {
                    return Err(cannot_create(format!(
                        "text index weight must be in the exclusive interval (0,{WEIGHT_END}) but found: {weight}"
                    )));
                }
                weights.insert(name.as_str().to_owned(), weight);
            }
        }
        Some(_) => {
            return Err(cannot_create(
                "text index option 'weights' must be an object",
            ));
        }
    }
    if weights.is_empty() {
        return Err(cannot_create(
            "text index option 'weights' must specify fields",
        ));
    }
    let is_path = |name: &String| {
        name == EVERY_FIELD
            || name
                .split('.')
                .all(|part| !part.is_empty() && !part.starts_with('$'))
    };
    match weights.keys().find(|name| !is_path(name)) {
        None => Ok(weights),
        Some(name) => Err(cannot_create(format!(
            "a text index cannot have the field '{name}'"
        ))),
    }
}

fn default_language(specification: &RawDocument) -> Result<Language, CommandError> {
    let value = specification
        .get("default_language")
        .map_err(DocumentError::from)?;
    let language = match value {
        None => Some(Language::english()),
        Some(RawBsonRef::String(name)) => Language::named(name),
        Some(_) => None,
    };
    language.ok_or_else(|| DocumentError::location(17264, "default_language is not valid").into())
}

fn language_field(specification: &RawDocument) -> Result<String, CommandError> {
    match specification
        .get("language_override")
        .map_err(DocumentError::from)?
    {
        None => Ok("language".to_owned()),
        Some(RawBsonRef::String(name))
            if !name.is_empty() && !name.starts_with('$') && !name.contains('.') =>
        {
            Ok(name.to_owned())
        }
        Some(_) => Err(DocumentError::location(17136, "language_override is not valid").into()),
    }
}

fn version(specification: &RawDocument) -> Result<TextVersion, CommandError> {
    let value = specification
        .get("textIndexVersion")
        .map_err(DocumentError::from)?;
    let version = match value {
        None => TextVersion::Unicode as i32,
        Some(RawBsonRef::Int32(version)) => version,
        Some(RawBsonRef::Double(version)) => version as i32,
        Some(RawBsonRef::Int64(version)) => i32::try_from(version).unwrap_or(0),
        Some(_) => 0,
    };
    match version {
        3 => Ok(TextVersion::Unicode),
        2 => Ok(TextVersion::Ascii),
        1 => Err(CommandError::NotSupported {
            what: format!("a text index of version {version}"),
        }),
        _ => Err(DocumentError::location(17730, format!("bad textIndexVersion: {version}")).into()),
    }
}

fn name_of(name: &str) -> Result<CString, CommandError> {
    CString::try_from(name)
        .map_err(|_| cannot_create("the name of a text field contains a null character"))
}

/// Rejects a second text index. A collection has at most one, because `$text` cannot specify which
/// index to use.
pub(super) fn check_only_one(
    request: &IndexRequest,
    collection: &CollectionEntry,
    shown: &RawDocument,
) -> Result<(), CommandError> {
    if !matches!(request.kind, IndexKind::Text(_)) {
        return Ok(());
    }
    let is_text = |index: &&Arc<IndexEntry>| matches!(index.kind, IndexKind::Text(_));
    let Some(existing) = collection.indexes.iter().find(is_text) else {
        return Ok(());
    };
    if existing.fields == request.fields {
        return Err(CommandError::IndexOptionsConflict {
            message: format!(
                "An equivalent index already exists with a different name and options. Requested index: {}, existing \
                 index: {}",
                display::document(shown),
                display::document(&existing.spec)
            ),
        });
    }
    Err(cannot_create(format!(
        "only one text index per collection allowed, found existing text index \"{}\"",
        existing.name
    )))
}

impl CollectionEntry {
    /// The text index that `$text` searches: one that is ready and not hidden.
    pub fn text_index(&self) -> Option<(&Arc<IndexEntry>, &TextIndex)> {
        let mut usable = self.ready_indexes().filter(|index| !index.hidden);
        usable.find_map(|index| match &index.kind {
            IndexKind::Text(text) => Some((index, &**text)),
            _ => None,
        })
    }

    /// The term extraction rules of the index that `text_index` returns, if there is one.
    pub fn text_rules(&self) -> Option<Arc<TextRules>> {
        let (_, text) = self.text_index()?;
        Some(Arc::clone(text.rules()))
    }
}
