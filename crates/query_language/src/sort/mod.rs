//! Sort specifications, bytewise comparable sort keys, and a sorter with bounded memory.
//!
//! An array sorts by its lowest member in an ascending sort, and by its highest in a descending
//! one. A missing field sorts as null, and an empty array below null. The sort key is thus the
//! first key that the document would have in an index on the same fields. The exception is
//! [`SortSpec::with_whole_id`].

mod cutoff;
mod positions;
mod sorter;
#[cfg(test)]
mod tests;

use std::cmp::Ordering;
use std::sync::Arc;

use bson::RawDocument;
use bson::raw::RawBsonRef;
use document::collation::{Collation, collated};
use document::key_encoding::{self, Direction};
use document::number::Numeric;
use document::path::{self, Path};
use document::{DocumentError, Edition, ErrorKind, display, raw, work};

use crate::coercion;
use crate::context::{Context, MetaSource};
use crate::field_path::check_path;
use crate::metadata::Meta;
use crate::near::Near;
pub use sorter::Sorter;

/// The maximum number of sort fields, the same as for a compound index.
const SORT_FIELDS_MAX: usize = 32;

/// One field of a sort.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SortField {
    /// Dotted path.
    pub path: String,
    /// Ascending or descending.
    pub direction: Direction,
    /// Whether the field sorts by a score or by the distance of `$near`, instead of the value at
    /// the path.
    pub by_score: bool,
}

/// A parsed `sort` document.
#[derive(Debug, Clone)]
pub struct SortSpec {
    fields: Vec<SortField>,
    paths: Vec<(Path, Direction)>,
    natural: Option<Direction>,
    collation: Option<Collation>,
    /// The source of the value of each field that has [`SortField::by_score`] set.
    scores: Vec<Score>,
    edition: Edition,
    compares_whole_arrays: bool,
}

/// The value that a field with `$meta` sorts by.
#[derive(Debug, Clone)]
enum Score {
    Meta(Meta, MetaSource),
    /// The distance from the center of `$near`; `None` if the search will never return a document.
    Distance(Option<Arc<Near>>),
}

impl SortSpec {
    /// Parses the `sort` document; an empty one sorts by nothing. `{$natural: ±1}` is accepted
    /// alone.
    pub fn parse(specification: &RawDocument) -> Result<SortSpec, DocumentError> {
        // These sorts run when a log entry is applied, so they must reject fractional directions,
        // as earlier releases do.
        let mut numbers = raw::elements(specification).filter_map(|it| Numeric::of(it.value()));
        if numbers.any(|number| number.as_whole().is_none()) {
            return Err(invalid_direction());
        }
        SortSpec::parse_in(specification, &Context::none())
    }

    /// Like `parse`, but also accepts scores, as in `{field: {$meta: "textScore"}}`. Fractional
    /// directions are converted to integers.
    pub fn parse_in(
        specification: &RawDocument,
        context: &Context,
    ) -> Result<SortSpec, DocumentError> {
        let mut scores = Vec::new();
        let mut fields: Vec<SortField> = Vec::new();
        let mut natural = None;
        for field in raw::elements(specification) {
            let by_score = meta_of(field.value(), context)?;
            let score = by_score.map(|what| score_of(what, context)).transpose()?;
            let direction = match by_score {
                Some(_) => Direction::Descending,
                None => parse_direction(field.name, field.value())?,
            };
            if field.name == "$natural" {
                natural = Some(direction);
                continue;
            }
            check_path(field.name)?;
            if fields.iter().any(|known| known.path == field.name) {
                return Err(DocumentError::location(
                    7_472_500,
                    format!(
                        "$sort key must not contain duplicate keys (duplicate: '{}')",
                        field.name
                    ),
                ));
            }
            scores.extend(score);
            fields.push(SortField {
                path: field.name.to_owned(),
                direction,
                by_score: by_score.is_some(),
            });
            if fields.len() > SORT_FIELDS_MAX {
                return Err(DocumentError::location(
                    13103,
                    format!("too many compound keys: a sort has at most {SORT_FIELDS_MAX}"),
                ));
            }
        }
        if natural.is_some() && !fields.is_empty() {
            return Err(DocumentError::bad_value(
                "Cannot include '$natural' in compound sort",
            ));
        }
        let paths = fields
            .iter()
            .map(|field| (Path::parse(field.path.as_str()), field.direction))
            .collect();
        Ok(SortSpec {
            fields,
            paths,
            natural,
            collation: None,
            scores,
            edition: context.edition(),
            compares_whole_arrays: false,
        })
    }

    /// A sort by ascending distance from the center of `near`.
    pub fn nearest_first(near: &Arc<Near>) -> SortSpec {
        let (path, direction) = (near.path().clone(), Direction::Ascending);
        SortSpec {
            fields: vec![SortField {
                path: path.as_str().to_owned(),
                direction,
                by_score: true,
            }],
            paths: vec![(path, direction)],
            natural: None,
            collation: None,
            scores: vec![Score::Distance(Some(Arc::clone(near)))],
            edition: Edition::CURRENT,
            compares_whole_arrays: false,
        }
    }

    /// An ascending sort by `path`, and then by the other fields of `rest`. `None` if that sorts by a
    /// score, or has too many fields.
    pub(crate) fn by_path_then(
        path: &str,
        rest: Option<&SortSpec>,
        context: &Context,
    ) -> Option<SortSpec> {
        if rest.is_some_and(|it| it.is_by_score() || it.natural.is_some()) {
            return None;
        }
        let first = SortField {
            path: path.to_owned(),
            direction: Direction::Ascending,
            by_score: false,
        };
        let others = rest.into_iter().flat_map(SortSpec::fields);
        let fields = Vec::from_iter(
            [first]
                .into_iter()
                .chain(others.filter(|it| it.path != path).cloned()),
        );
        let paths = fields
            .iter()
            .map(|it| (Path::parse(it.path.as_str()), it.direction));
        Some(SortSpec {
            paths: paths.collect(),
            fields,
            natural: None,
            collation: context.collation().cloned(),
            scores: Vec::new(),
            edition: context.edition(),
            compares_whole_arrays: false,
        })
        .filter(|it| it.fields.len() <= SORT_FIELDS_MAX)
    }

    /// The `$meta` keyword of each field that is [`SortField::by_score`].
    pub fn score_names(&self) -> impl Iterator<Item = &'static str> {
        self.scores.iter().map(|score| match score {
            Score::Meta(meta, _) => meta.name(),
            Score::Distance(_) => "geoNearDistance",
        })
    }

    /// Orders strings by a collation.
    pub fn with_collation(mut self, collation: Option<&Collation>) -> SortSpec {
        self.collation = collation.cloned();
        self
    }

    /// Uses the rules of `edition`, for a sort that runs when a log entry is applied.
    pub fn in_edition(mut self, edition: Edition) -> SortSpec {
        self.edition = edition;
        self
    }

    /// Makes a sort by `_id` alone compare an array as a whole, as MongoDB does when it sorts a
    /// stream of documents, but not in accumulators or ranks. Group keys, computed `_id`s and those
    /// of a time series can be arrays.
    pub fn with_whole_id(mut self) -> SortSpec {
        self.compares_whole_arrays = self.edition > Edition::LAST_FROZEN
            && matches!(&self.fields[..], [only] if only.path == "_id" && !only.by_score);
        self
    }

    /// Whether arrays are in an order that no multikey index provides.
    pub fn compares_whole_arrays(&self) -> bool {
        self.compares_whole_arrays
    }

    /// The fields, most significant first.
    pub fn fields(&self) -> &[SortField] {
        &self.fields
    }

    /// Whether any field sorts by score, an order that no index provides.
    pub fn is_by_score(&self) -> bool {
        self.fields.iter().any(|field| field.by_score)
    }

    /// Whether documents may come in any order (or in that of [`SortSpec::natural`]).
    pub fn is_empty(&self) -> bool {
        self.fields.is_empty()
    }

    /// The direction of `{$natural: ±1}`.
    pub fn natural(&self) -> Option<Direction> {
        self.natural
    }

    /// Appends the sort key, which compares bytewise. Fails if two fields traverse parallel arrays.
    pub fn encode_key(
        &self,
        document: &RawDocument,
        key: &mut Vec<u8>,
    ) -> Result<(), DocumentError> {
        if self.is_by_score() {
            return self.encode_key_with_score(document, key);
        }
        let start = key.len();
        for field in &self.fields {
            match follow(document, &field.path) {
                PathEnd::Value(value) => {
                    let value = collated(self.collation.as_ref(), value);
                    key_encoding::encode(value.as_ref(), field.direction, key);
                }
                PathEnd::Array(array) if self.compares_whole_arrays => {
                    let array = collated(self.collation.as_ref(), array);
                    key_encoding::encode(array.as_ref(), field.direction, key);
                }
                PathEnd::Array(_) => {
                    key.truncate(start);
                    return self.encode_array_key(document, key);
                }
            }
        }
        Ok(())
    }

    /// Like [`SortSpec::encode_key`], given the value of each field. `None` if one is an array.
    pub(crate) fn encode_values<'v>(
        &self,
        values: impl Iterator<Item = RawBsonRef<'v>>,
        key: &mut Vec<u8>,
    ) -> Option<()> {
        for (field, value) in self.fields.iter().zip(values) {
            value.as_array().is_none().then_some(())?;
            let value = collated(self.collation.as_ref(), value);
            key_encoding::encode(value.as_ref(), field.direction, key);
        }
        Some(())
    }

    /// Returns the sort key in a new buffer.
    pub fn key(&self, document: &RawDocument) -> Result<Vec<u8>, DocumentError> {
        let mut key = Vec::with_capacity(16 * self.fields.len());
        self.encode_key(document, &mut key)?;
        Ok(key)
    }

    /// Compares two documents. If [`SortSpec::encode_key`] rejects either, compares field by field.
    pub fn compare(&self, left: &RawDocument, right: &RawDocument) -> Ordering {
        match (self.key(left), self.key(right)) {
            (Ok(left), Ok(right)) => left.cmp(&right),
            _ => self.separate_keys(left).cmp(&self.separate_keys(right)),
        }
    }

    /// Keys that compare as [`SortSpec::compare`] does, one for each document.
    pub(crate) fn keys_to_compare<'d>(
        &self,
        documents: impl Iterator<Item = &'d RawDocument> + Clone,
    ) -> Vec<Vec<u8>> {
        let whole = documents.clone().map(|document| self.key(document).ok());
        match whole.collect() {
            Some(keys) => keys,
            None => documents
                .map(|document| self.separate_keys(document).concat())
                .collect(),
        }
    }

    fn encode_array_key(
        &self,
        document: &RawDocument,
        key: &mut Vec<u8>,
    ) -> Result<(), DocumentError> {
        let collation = self.collation.as_ref();
        let paths: Vec<_> = self.paths.iter().map(|(path, _)| path).collect();
        let mut least: Option<Vec<u8>> = None;
        // Each tuple repeats the values outside the array, so collecting all keys could take a lot
        // of memory. Only the smallest is kept.
        let mut visit = |tuple: Vec<RawBsonRef<'_>>| {
            let mut candidate = Vec::new();
            for (value, (_, direction)) in tuple.into_iter().zip(&self.paths) {
                if work::charge_value(value).is_err() {
                    return;
                }
                key_encoding::encode(
                    collated(collation, value).as_ref(),
                    *direction,
                    &mut candidate,
                );
            }
            if least.as_ref().is_none_or(|least| candidate < *least) {
                least = Some(candidate);
            }
        };
        if self.edition >= Edition::Third && paths.iter().any(|path| path.has_positions()) {
            positions::each_tuple(document, paths.iter().map(|path| path.as_str()), &mut visit)?;
        } else {
            path::each_index_tuple(document, &paths, visit)
                .map_err(|_| positions::parallel_arrays())?;
        }
        key.extend(least.unwrap_or_default());
        Ok(())
    }

    /// Encodes the key one field at a time, because a score belongs to the whole document and not
    /// to a path.
    fn encode_key_with_score(
        &self,
        document: &RawDocument,
        key: &mut Vec<u8>,
    ) -> Result<(), DocumentError> {
        let mut scores = self.scores.iter();
        for (field, path) in self.fields.iter().zip(&self.paths) {
            if !field.by_score {
                key.extend(self.first_key(document, path));
                continue;
            }
            let score = match scores.next().expect("each such field has one") {
                Score::Meta(_, source) => source.value(document)?.and_then(|it| it.as_f64()),
                Score::Distance(near) => {
                    let nearest = near.as_ref().and_then(|near| near.nearest(document));
                    Some(nearest.map_or(0.0, |it| it.distance))
                }
            };
            // A row without a score sorts after those that have one.
            let score = score.map_or(RawBsonRef::Null, RawBsonRef::Double);
            key_encoding::encode(score, field.direction, key);
        }
        Ok(())
    }

    fn first_key(&self, document: &RawDocument, field: &(Path, Direction)) -> Vec<u8> {
        let collation = self.collation.as_ref();
        path::index_keys_in(document, std::slice::from_ref(field), false, collation)
            .ok()
            .and_then(|(keys, _)| keys.into_iter().next())
            .unwrap_or_default()
    }

    fn separate_keys(&self, document: &RawDocument) -> Vec<Vec<u8>> {
        let fields = self.paths.iter();
        fields
            .map(|field| self.first_key(document, field))
            .collect()
    }
}

/// The argument of `$meta`, if `value` is such an expression.
fn meta_of<'a>(
    value: RawBsonRef<'a>,
    context: &Context,
) -> Result<Option<RawBsonRef<'a>>, DocumentError> {
    let Some(expression) = value.as_document() else {
        return Ok(None);
    };
    let what = expression.get("$meta")?;
    if what.is_some() && context.is_strict() && raw::elements(expression).nth(1).is_some() {
        return Err(DocumentError::failed_to_parse(
            "Cannot have additional keys in a $meta sort specification",
        ));
    }
    Ok(what)
}

/// Resolves the value that `{$meta: what}` sorts by.
fn score_of(what: RawBsonRef<'_>, context: &Context) -> Result<Score, DocumentError> {
    let keyword = what.as_str().unwrap_or_default();
    match (keyword, context.meta_of(keyword)) {
        (_, Some(meta)) if meta.is_score() => match context.meta_source(meta)? {
            MetaSource::Missing if matches!(meta, Meta::SearchScore | Meta::VectorSearchScore) => {
                let message = format!("cannot sort by {keyword}, which no earlier stage provides");
                Err(DocumentError::location(40218, message))
            }
            source => Ok(Score::Meta(meta, source)),
        },
        ("geoNearDistance", _) => Ok(Score::Distance(context.near_for(keyword)?)),
        ("randVal", _) if context.supports_search() => Err(DocumentError::new(
            ErrorKind::CommandNotSupported,
            "Sorting by $meta: \"randVal\" is not supported",
        )),
        ("randVal" | "searchScore" | "vectorSearchScore", _) => Err(DocumentError::new(
            ErrorKind::CommandNotSupported,
            "Sorting by $meta is supported for \"textScore\" and \"geoNearDistance\" only",
        )),
        _ => {
            let message = format!("Illegal $meta sort: {}", display::element("$meta", what));
            Err(DocumentError::location(31138, message))
        }
    }
}

fn parse_direction(name: &str, value: RawBsonRef<'_>) -> Result<Direction, DocumentError> {
    let number = match value {
        RawBsonRef::Document(_) => {
            return Err(DocumentError::location(
                17312,
                "$meta is the only expression supported by $sort right now",
            ));
        }
        other => Numeric::of(other).ok_or_else(|| {
            DocumentError::location(
                15974,
                format!(
                    "Illegal key in $sort specification: {}",
                    display::element(name, value)
                ),
            )
        })?,
    };
    match coercion::to_integer(number) {
        1 => Ok(Direction::Ascending),
        -1 => Ok(Direction::Descending),
        _ => Err(invalid_direction()),
    }
}

fn invalid_direction() -> DocumentError {
    DocumentError::location(
        15975,
        "$sort key ordering must be 1 (for ascending) or -1 (for descending)",
    )
}

enum PathEnd<'a> {
    /// A value that is not an array; null when missing.
    Value(RawBsonRef<'a>),
    /// An array lies on the path or at its end.
    Array(RawBsonRef<'a>),
}

fn follow<'a>(document: &'a RawDocument, path: &str) -> PathEnd<'a> {
    let mut current = document;
    let mut rest = path;
    loop {
        let (name, below) = path::split_first(rest);
        let Some(value) = raw::sound_field(current, name) else {
            return PathEnd::Value(RawBsonRef::Null);
        };
        match (value, below) {
            (RawBsonRef::Array(_), _) => return PathEnd::Array(value),
            (value, None) => return PathEnd::Value(value),
            (RawBsonRef::Document(embedded), Some(below)) => {
                current = embedded;
                rest = below;
            }
            _ => return PathEnd::Value(RawBsonRef::Null),
        }
    }
}
