//! Index specifications: parsing, unsupported options, and conflicts with existing indexes.
//!
//! An *edition* (`document::Edition`) is the set of rules under which a log entry is applied, so a
//! specification is parsed by the rules of the entry that carries it.

use std::cmp::Ordering;

use bson::raw::{CString, cstr};
use bson::{RawBsonRef, RawDocument, RawDocumentBuf};
use document::key_encoding::Direction;
use document::path::Path;
use document::text::StopWords;
use document::{Collation, Edition, display};

use super::{
    Attachment, CollectionEntry, IndexEntry, IndexKind, IndexState, Namespace, PartialFilter,
    collation, expiry, geo, kind, partial, shadow, text, wildcard,
};
use crate::CommandError;
use crate::error::cannot_create;
use crate::limits::INDEX_FIELDS_MAX;

/// MongoDB options that parsing rejects with an explicit error, except for the geospatial options
/// of the requested index type. `spec_check.rs` drops those that have no effect before parsing.
const UNSUPPORTED: &[&str] = &[
    "storageEngine",
    "2dsphereIndexVersion",
    "bits",
    "min",
    "max",
    "bucketSize",
    "clustered",
];

/// The options that command format 2 introduced. Older members rejected a format 1 `CreateIndexes`
/// with one of them, so replay must always reject such a command too.
const FORMAT_2_OPTIONS: &[&str] = &[collation::OPTION, expiry::OPTION, partial::OPTION];

/// The oldest command format that supports `spec`.
pub(crate) fn format_of(spec: &RawDocument) -> u8 {
    let filter = spec.get_document(partial::OPTION);
    if filter.is_ok_and(partial::is_geospatial) {
        return 6;
    }
    let mut names = spec.iter().flatten().map(|(name, _)| name);
    if geo::kind_in(spec).is_some()
        // A specification with text options is handled below: older members rejected those options
        // whatever the key pattern, so it does not need format 6.
        || (kind::is_compound_wildcard(spec) && !text::has_field_or_option(spec))
        || matches!(spec.get(shadow::PREPARE), Ok(Some(_)))
    {
        6
    } else if kind::is_of_format_3(spec) {
        3
    } else if names.any(|name| FORMAT_2_OPTIONS.contains(&name.as_str())) {
        2
    } else {
        1
    }
}

/// A parsed specification.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct IndexRequest {
    pub(crate) name: String,
    pub(crate) key: RawDocumentBuf,
    pub(crate) fields: Vec<(Path, Direction)>,
    pub(crate) kind: IndexKind,
    /// The `wildcardProjection` option, as the client gave it.
    pub(crate) wildcard_projection: Option<RawDocumentBuf>,
    pub(crate) unique: bool,
    pub(crate) prepare_unique: bool,
    /// The `perSeries` option; see `time_series/series_index.rs`.
    pub(crate) per_series: Option<bool>,
    pub(crate) sparse: bool,
    /// Whether `listIndexes` shows `sparse` even if it is false.
    pub(crate) shows_sparse: bool,
    /// Text options on an index of another type, which `listIndexes` shows.
    pub(crate) unused_options: RawDocumentBuf,
    pub(crate) partial: Option<PartialFilter>,
    pub(crate) collation: Option<Collation>,
    /// If false, the index inherits the collection's default collation.
    pub(crate) collation_given: bool,
    pub(crate) hidden: bool,
    /// The `background` option. It is only echoed by `listIndexes`, because index builds never
    /// block writes.
    pub(crate) background: Option<bool>,
    /// The TTL, counted from the field's date.
    pub(crate) expire_after_seconds: Option<i32>,
}

/// Whether MongoDB knows an option of this name.
pub fn is_known_option(name: &str) -> bool {
    const PLAIN: &[&str] = &[
        "key",
        "name",
        "unique",
        shadow::PREPARE,
        "sparse",
        "hidden",
        "background",
        "v",
        "dropDups",
        "ns",
    ];
    [
        PLAIN,
        FORMAT_2_OPTIONS,
        UNSUPPORTED,
        text::OPTIONS,
        geo::OPTIONS,
    ]
    .iter()
    .any(|names| names.contains(&name))
        || name == wildcard::PROJECTION
}

/// Parses one element of the `indexes` array of `createIndexes`, under the rules of `edition`.
pub(crate) fn parse_index_spec(
    spec: &RawDocument,
    edition: Edition,
) -> Result<IndexRequest, CommandError> {
    // Encoding a command normally checks the feature level, but a transaction evaluates its
    // commands without encoding them, so the check is repeated here.
    if edition < Edition::Third && format_of(spec) >= 6 {
        return Err(CommandError::NotSupported {
            what: format!(
                "below feature level 7, the index {}",
                display::document(spec)
            ),
        });
    }
    let mut key = None;
    let mut name = None;
    let (mut unique, mut sparse, mut hidden) = (false, false, false);
    let mut prepare_unique = false;
    let (mut background, mut per_series) = (None, None);
    let mut expire_after_seconds = None;
    let mut partial = None;
    let mut wildcard_projection = None;
    let (mut collation, mut collation_given) = (None, false);
    let geo_options = geo::options_of(spec, edition)?;
    for element in spec {
        let (field, value) = element.map_err(document::DocumentError::from)?;
        match (field.as_str(), value) {
            ("key", RawBsonRef::Document(pattern)) => key = Some(pattern.to_owned()),
            ("name", RawBsonRef::String(given)) => name = Some(given.to_owned()),
            ("unique", value) => unique = parse_flag(value, "unique")?,
            (shadow::PREPARE, value) => prepare_unique = parse_flag(value, shadow::PREPARE)?,
            ("sparse", value) => sparse = parse_flag(value, "sparse")?,
            ("perSeries", value) => per_series = Some(parse_flag(value, "perSeries")?),
            ("hidden", value) => hidden = parse_flag(value, "hidden")?,
            ("background", value) => background = Some(parse_flag(value, "background")?),
            (expiry::OPTION, value) => expire_after_seconds = Some(expiry::parse_seconds(value)?),
            (collation::OPTION, value) => {
                collation = collation::parse(value)?;
                collation_given = true;
            }
            // Parsed together with the key pattern.
            (option, _) if text::OPTIONS.contains(&option) || geo_options.contains(&option) => {}
            (wildcard::PROJECTION, value) => {
                wildcard_projection = value.as_document().map(ToOwned::to_owned);
            }
            (partial::OPTION, value) => partial = Some(PartialFilter::parse(value, edition)?),
            // The server chooses the version; `dropDups` and `ns` are obsolete.
            ("v" | "dropDups" | "ns", _) => {}
            (option, _) if UNSUPPORTED.contains(&option) => {
                return Err(CommandError::NotSupported {
                    what: format!("the index option '{option}'"),
                });
            }
            (option @ ("key" | "name"), _) => {
                return Err(document::DocumentError::type_mismatch(format!(
                    "The field '{option}' of an index specification has the wrong type"
                ))
                .into());
            }
            (option, _) => {
                return Err(CommandError::InvalidIndexSpecificationOption {
                    message: format!(
                        "The field '{option}' is not valid for an index specification. Specification: {}",
                        display::document(spec)
                    ),
                });
            }
        }
    }
    let key = key.ok_or_else(|| missing("key", spec))?;
    let kind = IndexKind::parse(&key, spec)?.with_stop_words(StopWords::of_new_index(edition));
    text::check_edition(&kind, spec, edition)?;
    let unused_options = match edition {
        Edition::First | Edition::Second | Edition::Third => RawDocumentBuf::new(),
        Edition::Fourth => text::unused_options(&kind, spec),
    };
    let key = match &kind {
        IndexKind::Text(text) => text.key().to_owned(),
        _ => key,
    };
    let fields = parse_fields(&key)?;
    if edition == Edition::First
        && let Some(path) = dbref_path(&fields)
    {
        return Err(invalid_field_name(path.as_str()));
    }
    kind.check_options(unique, expire_after_seconds.is_some(), edition)?;
    if prepare_unique {
        kind.check_prepare_unique(unique)?;
    }
    if sparse && kind::is_compound_wildcard(spec) {
        return Err(cannot_create(
            "Index type 'wildcard' does not support the sparse option",
        ));
    }
    let name = name.ok_or_else(|| missing("name", spec))?;
    if name.is_empty() || name.contains('\0') {
        return Err(cannot_create(
            "index names cannot be empty or contain the null character",
        ));
    }
    if sparse && partial.is_some() {
        return Err(cannot_create(format!(
            "cannot mix \"{}\" and \"sparse\" options",
            partial::OPTION
        )));
    }
    let request = IndexRequest {
        name,
        key,
        fields,
        kind,
        wildcard_projection,
        unique,
        prepare_unique,
        per_series,
        sparse,
        shows_sparse: edition >= Edition::Fourth && document::raw::field(spec, "sparse").is_some(),
        unused_options,
        partial,
        collation,
        collation_given,
        hidden,
        background,
        expire_after_seconds,
    };
    if expire_after_seconds.is_some() {
        expiry::check(request.fields.len(), request.is_id(), spec)?;
    }
    Ok(request)
}

fn missing(field: &str, spec: &RawDocument) -> CommandError {
    document::DocumentError::failed_to_parse(format!(
        "The '{field}' field is a required property of an index specification, but is missing: {}",
        display::document(spec)
    ))
    .into()
}

fn parse_flag(value: RawBsonRef<'_>, option: &str) -> Result<bool, CommandError> {
    match value {
        RawBsonRef::Boolean(value) => Ok(value),
        RawBsonRef::Int32(number) => Ok(number != 0),
        RawBsonRef::Int64(number) => Ok(number != 0),
        RawBsonRef::Double(number) => Ok(number != 0.0),
        _ => Err(document::DocumentError::type_mismatch(format!(
            "The field '{option}' must be a boolean"
        ))
        .into()),
    }
}

pub(super) fn parse_fields(key: &RawDocument) -> Result<Vec<(Path, Direction)>, CommandError> {
    let mut fields: Vec<(Path, Direction)> = Vec::new();
    let mut has_terms = false;
    for element in key {
        let (name, value) = element.map_err(document::DocumentError::from)?;
        let name = name.as_str();
        if let Some(terms) = text::entry_path_of(name, value, has_terms) {
            has_terms = true;
            fields.extend(terms.map(|terms| (Path::parse(terms), Direction::Ascending)));
            continue;
        }
        let path = match wildcard::is_wildcard(name) {
            true => name.strip_suffix(".$**").unwrap_or("all"),
            false => name,
        };
        if !path.split('.').enumerate().all(is_field_name) {
            return Err(invalid_field_name(name));
        }
        if fields.iter().any(|(path, _)| path.as_str() == name) {
            return Err(cannot_create(format!(
                "the field '{name}' appears twice in the key"
            )));
        }
        fields.push((Path::parse(name), direction(name, value)?));
    }
    if fields.is_empty() {
        return Err(cannot_create("Index keys cannot be an empty object"));
    }
    if fields.len() > INDEX_FIELDS_MAX {
        return Err(cannot_create(format!(
            "at most {INDEX_FIELDS_MAX} fields in a compound index"
        )));
    }
    Ok(fields)
}

/// The DBRef fields `$ref`, `$id` and `$db` are allowed below the top level.
fn is_field_name((depth, name): (usize, &str)) -> bool {
    let is_of_reference = depth > 0 && matches!(name, "$ref" | "$id" | "$db");
    !name.is_empty() && (is_of_reference || !name.starts_with('$'))
}

fn invalid_field_name(name: &str) -> CommandError {
    cannot_create(format!(
        "Index keys cannot contain an empty field or one that starts with '$': '{name}'"
    ))
}

/// The first path through a DBRef field. Such paths can be indexed from the second edition on.
pub(super) fn dbref_path(fields: &[(Path, Direction)]) -> Option<&Path> {
    let is_one = |path: &&Path| {
        let mut below = path.components().skip(1);
        below.any(|name| matches!(name, "$ref" | "$id" | "$db"))
    };
    fields.iter().map(|(path, _)| path).find(is_one)
}

fn direction(name: &str, value: RawBsonRef<'_>) -> Result<Direction, CommandError> {
    let number = match value {
        RawBsonRef::Int32(number) => f64::from(number),
        RawBsonRef::Int64(number) => number as f64,
        RawBsonRef::Double(number) => number,
        RawBsonRef::String(kind::HASHED | geo::PLANE | geo::SPHERE) => {
            return Ok(Direction::Ascending);
        }
        RawBsonRef::String(kind) => {
            return Err(CommandError::NotSupported {
                what: format!("an index of type '{kind}'"),
            });
        }
        _ => {
            return Err(cannot_create(format!(
                "Values in the index key pattern must be numbers (field '{name}')"
            )));
        }
    };
    match number.partial_cmp(&0.0) {
        Some(Ordering::Greater) => Ok(Direction::Ascending),
        Some(Ordering::Less) => Ok(Direction::Descending),
        _ => Err(cannot_create(format!(
            "Values in the index key pattern cannot be 0 (field '{name}')"
        ))),
    }
}

impl IndexRequest {
    /// The index `_id_` of every collection.
    pub(crate) fn of_id() -> IndexRequest {
        let mut key = RawDocumentBuf::new();
        key.append(cstr!("_id"), 1i32);
        IndexRequest {
            name: "_id_".to_owned(),
            key,
            fields: vec![(Path::parse("_id"), Direction::Ascending)],
            kind: IndexKind::Ordered,
            wildcard_projection: None,
            unique: true,
            prepare_unique: false,
            per_series: None,
            sparse: false,
            shows_sparse: false,
            unused_options: RawDocumentBuf::new(),
            partial: None,
            collation: None,
            collation_given: true,
            hidden: false,
            background: None,
            expire_after_seconds: None,
        }
    }

    /// Whether this requests the `_id` index, under whatever name.
    pub(crate) fn is_id(&self) -> bool {
        self.kind.is_ordered()
            && matches!(&self.fields[..], [(path, Direction::Ascending)] if path.as_str() == "_id")
    }

    /// Whether this requests the primary key of `collection`. In a time series, an index on `_id`
    /// is a secondary index.
    fn is_primary_key_of(&self, collection: &CollectionEntry) -> bool {
        self.is_id() && collection.time_series().is_none()
    }

    /// The specification that `listIndexes` shows.
    fn spec(&self) -> RawDocumentBuf {
        let mut spec = RawDocumentBuf::new();
        spec.append(cstr!("v"), 2i32);
        spec.append(cstr!("key"), &*self.key);
        spec.append(cstr!("name"), self.name.as_str());
        if self.unique && !self.is_id() {
            spec.append(cstr!("unique"), true);
        }
        if self.sparse || self.shows_sparse {
            spec.append(cstr!("sparse"), self.sparse);
        }
        if self.hidden {
            spec.append(cstr!("hidden"), true);
        }
        if self.prepare_unique {
            spec.append(cstr!("prepareUnique"), true);
        }
        if self.per_series == Some(true) {
            spec.append(cstr!("perSeries"), true);
        }
        if let Some(projection) = &self.wildcard_projection {
            spec.append(cstr!("wildcardProjection"), &**projection);
        }
        let options = match &self.kind {
            IndexKind::Text(text) => Some(text.options()),
            IndexKind::Geo(geo) => Some(geo.options()),
            _ => None,
        };
        let options = options.iter().flat_map(|options| options.iter());
        for (name, value) in self.unused_options.iter().chain(options).flatten() {
            spec.append(CString::from(name), value);
        }
        if let Some(partial) = &self.partial {
            spec.append(cstr!("partialFilterExpression"), partial.document());
        }
        if let Some(collation) = &self.collation {
            spec.append(cstr!("collation"), collation.document());
        }
        if let Some(background) = self.background {
            spec.append(cstr!("background"), background);
        }
        if let Some(seconds) = self.expire_after_seconds {
            spec.append(cstr!("expireAfterSeconds"), seconds);
        }
        spec
    }

    /// Converts the request to a catalog entry.
    pub(crate) fn into_entry(self, id: u32, state: IndexState) -> IndexEntry {
        IndexEntry {
            id,
            spec: self.spec(),
            name: self.name,
            key: self.key,
            fields: self.fields,
            kind: self.kind,
            unique: self.unique,
            sparse: self.sparse,
            partial: self.partial,
            collation: self.collation,
            hidden: self.hidden,
            expire_after_seconds: self.expire_after_seconds,
            state,
            build: None,
            documents_indexed: 0,
            types: super::StoredTypes::None,
            per_series: None,
            records_ambiguous_names: false,
            multikey: false,
            array_paths: Default::default(),
            shadow: None,
            attached: Attachment::default(),
        }
    }

    /// This request with the collection's default collation applied.
    pub(crate) fn of_collection(
        mut self,
        collection: &CollectionEntry,
    ) -> Result<IndexRequest, CommandError> {
        if !self.collation_given && !self.is_primary_key_of(collection) {
            self.collation = collection.collation.clone();
        }
        if let (IndexKind::Text(_), Some(collation)) = (&self.kind, &self.collation) {
            return Err(cannot_create(format!(
                "Index type 'text' does not support collation: {}; specify {{locale: \"simple\"}} \
                 if the collection has a default collation",
                display::document(collation.document())
            )));
        }
        geo::check_collation(&self.kind, self.collation.as_ref())?;
        let collation = self.collation.as_ref();
        let partial = self.partial.take();
        self.partial = partial
            .map(|partial| partial.in_collation(collation))
            .transpose()?;
        Ok(self)
    }

    /// The id of an identical index in `collection`, if any. Fails on a conflict with an existing
    /// one.
    pub(crate) fn existing(
        &self,
        collection: &CollectionEntry,
    ) -> Result<Option<u32>, CommandError> {
        if self.is_primary_key_of(collection) {
            return self.existing_id_index();
        }
        if self.name == "_id_" {
            return Err(cannot_create(
                "the index name '_id_' is reserved for the _id index",
            ));
        }
        for index in &collection.indexes {
            if index.is_primary_key() {
                continue;
            }
            let both_text = matches!(
                (&index.kind, &self.kind),
                (IndexKind::Text(_), IndexKind::Text(_))
            );
            let same_kind = index.kind == self.kind || geo::have_same_fields(index, &self.kind);
            let same_key = index.fields == self.fields && (same_kind || both_text);
            let same_options = same_kind
                && index.unique == self.unique
                && index.sparse == self.sparse
                && index.partial == self.partial
                && index.collation == self.collation;
            if same_key && same_options {
                geo::check_same_grid(index, &self.kind)?;
            }
            match (index.name == self.name, same_key, same_options) {
                (true, true, true)
                    if index.hidden != self.hidden
                        || self.per_series == Some(true)
                            && index.spec.get_bool("perSeries").is_err()
                        || index.prepares_unique() != self.prepare_unique
                        || index.expire_after_seconds != self.expire_after_seconds =>
                {
                    return Err(CommandError::IndexOptionsConflict {
                        message: format!(
                            "An equivalent index already exists with the same name but different options. Requested \
                             index: {}, existing index: {}",
                            display::document(&self.spec()),
                            display::document(&index.spec)
                        ),
                    });
                }
                (true, true, true) => return Ok(Some(index.id)),
                (true, false, _) | (true, true, false) => {
                    return Err(CommandError::IndexKeySpecsConflict {
                        message: format!(
                            "An existing index has the same name as the requested index. When index names are not \
                             specified, they are auto generated and can cause conflicts. Please refer to our \
                             documentation. Requested index: {}, existing index: {}",
                            display::document(&self.spec()),
                            display::document(&index.spec)
                        ),
                    });
                }
                (false, true, true) => {
                    return Err(CommandError::IndexOptionsConflict {
                        message: format!(
                            "Index already exists with a different name: {}",
                            index.name
                        ),
                    });
                }
                // As in MongoDB, indexes on one key can coexist if their names and options differ.
                (false, true, false) | (false, false, _) => {}
            }
        }
        text::check_only_one(self, collection, &self.spec())?;
        Ok(None)
    }

    fn existing_id_index(&self) -> Result<Option<u32>, CommandError> {
        let options = [
            ("sparse", self.sparse),
            ("hidden", self.hidden),
            (partial::OPTION, self.partial.is_some()),
        ];
        if let Some((option, _)) = options.iter().find(|(_, given)| *given) {
            return Err(cannot_create(format!(
                "the option '{option}' is not allowed for the _id index"
            )));
        }
        Ok(Some(0))
    }
}

/// The duplicate key error for `values`, which are in the order of the key pattern of `index`.
pub(crate) fn duplicate_key(
    namespace: &Namespace,
    index: &IndexEntry,
    values: &[RawBsonRef<'_>],
) -> CommandError {
    let mut key_value = RawDocumentBuf::new();
    for ((name, _), value) in index.key.iter().flatten().zip(values) {
        key_value.append(name, *value);
    }
    CommandError::DuplicateKey {
        namespace: namespace.clone(),
        index: index.name.clone(),
        key_pattern: index.key.clone(),
        key_value,
    }
}
