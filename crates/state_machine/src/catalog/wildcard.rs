//! Wildcard indexes: one entry for each value at each path below a prefix, so that a filter on any
//! of those paths has an index. An entry's key is the path, then the value. Array elements are
//! indexed under the path of the array.
//!
//! Missing fields and non-empty embedded documents have no entry, so a condition that could match
//! either of them cannot use the index.
//!
//! In a compound index, the values of the regular fields come before and after the path and its
//! value. Regular fields cannot be arrays. If regular fields come first, a document without any
//! wildcard value has one entry with `MinKey` as path and value, so that a query on those fields
//! alone finds every document.

use std::collections::BTreeSet;
use std::sync::Arc;

use bson::raw::CString;
use bson::{RawBsonRef, RawDocument, RawDocumentBuf};
use document::collation::collated;
use document::key_encoding::{self, Direction};
use document::path::{KeySet, LongKeyBudget, Path};
use document::{Collation, DocumentError, display, raw};

use super::{IndexEntry, IndexKind, path_prefixes};
use crate::CommandError;
use crate::error::cannot_create;
use crate::limits::KEY_BYTES_MAX;

/// The set of paths that a wildcard index covers.
#[derive(Debug, Clone, PartialEq)]
pub struct Wildcard {
    /// The path before `.$**`. Only paths at or below it are indexed; empty for all paths.
    prefix: String,
    /// The paths of `wildcardProjection`, and whether they are included rather than excluded.
    projection: Option<(BTreeSet<String>, bool)>,
    /// Whether `_id` is indexed; it is treated separately from the projection's other paths.
    has_id: bool,
    /// The number of regular fields before the wildcard term.
    position: usize,
}

/// The option that selects the indexed paths.
pub(super) const PROJECTION: &str = "wildcardProjection";
/// The maximum nesting depth of a projection.
const PROJECTION_NESTING_MAX: usize = 100;
/// The name of the key field that holds the path, as query plans show it.
const PATH_FIELD: &str = "$_path";

/// Whether a key pattern field is a wildcard term.
pub(super) fn is_wildcard(name: &str) -> bool {
    name == "$**" || name.ends_with(".$**")
}

/// Whether a key pattern has a wildcard term and other fields.
pub(super) fn is_compound(key: &RawDocument) -> bool {
    let names = || key.iter().flatten().map(|(name, _)| name.as_str());
    names().count() > 1 && names().any(is_wildcard)
}

impl Wildcard {
    /// Parses a key pattern and its optional projection. `None` if the pattern has no wildcard
    /// term.
    pub(super) fn parse(
        key: &RawDocument,
        projection: Option<RawBsonRef<'_>>,
    ) -> Result<Option<Wildcard>, CommandError> {
        let names = key.iter().flatten().map(|(name, _)| name.as_str());
        let names: Vec<&str> = names.collect();
        let Some(position) = names.iter().position(|name| is_wildcard(name)) else {
            return match projection {
                None => Ok(None),
                Some(_) => Err(DocumentError::bad_value(format!(
                    "The field '{PROJECTION}' is only allowed in an 'wildcard' index"
                ))
                .into()),
            };
        };
        if names[position + 1..].iter().any(|name| is_wildcard(name)) {
            let message = "Index Key can contain only one wildcard index field";
            return Err(DocumentError::location(7246201, message).into());
        }
        let prefix = names[position].strip_suffix("$**").unwrap_or_default();
        let mut wildcard = Wildcard {
            prefix: prefix.trim_end_matches('.').to_owned(),
            projection: None,
            has_id: !prefix.is_empty(),
            position,
        };
        match projection {
            None => {}
            Some(RawBsonRef::Document(projection)) if prefix.is_empty() => {
                wildcard.project(projection, names.len() > 1)?;
            }
            Some(RawBsonRef::Document(_)) => {
                return Err(DocumentError::failed_to_parse(format!(
                    "The field '{PROJECTION}' is only allowed when 'key' is {{\"$**\": ±1}}"
                ))
                .into());
            }
            Some(_) => {
                return Err(DocumentError::type_mismatch(format!(
                    "The field '{PROJECTION}' must be a non-empty object"
                ))
                .into());
            }
        }
        if names.len() > 1 {
            wildcard.check_compound(key, projection.and_then(RawBsonRef::as_document))?;
        }
        Ok(Some(wildcard))
    }

    /// Rejects a compound wildcard index whose regular fields have a special index type, or overlap
    /// with the paths that the wildcard term covers.
    fn check_compound(
        &self,
        key: &RawDocument,
        projection: Option<&RawDocument>,
    ) -> Result<(), CommandError> {
        if key.iter().flatten().any(|(_, it)| it.as_str().is_some()) {
            return Err(cannot_create(
                "Can't use more than one index plugin for a single index.",
            ));
        }
        if self.prefix.is_empty() && projection.is_none() {
            return Err(cannot_create(format!(
                "Compound wildcard indexes on all fields must also specify '{PROJECTION}' option"
            )));
        }
        let names = key.iter().flatten().map(|(name, _)| name.as_str());
        for name in names.filter(|name| !is_wildcard(name)) {
            // `_id` is excluded by default, but MongoDB requires an explicit exclusion if it is a
            // regular field.
            let is_implicit_id = is_at_or_below(name, "_id")
                && matches!(self.projection, Some((_, false)))
                && projection.is_some_and(|it| matches!(it.get("_id"), Ok(None)));
            if !self.has(name) && !is_implicit_id {
                continue;
            }
            let code = match &self.projection {
                None => 7246204,
                Some((_, true)) => 7246208,
                Some((paths, false)) if paths.is_empty() => 7246210,
                Some((_, false)) => 7246209,
            };
            let message = format!(
                "the regular field '{name}' of a compound wildcard index overlaps with the wildcard term; exclude it"
            );
            return Err(DocumentError::location(code, message).into());
        }
        Ok(())
    }

    fn project(&mut self, projection: &RawDocument, is_compound: bool) -> Result<(), CommandError> {
        let mut named = Vec::new();
        flatten(projection, "", PROJECTION_NESTING_MAX, &mut named)
            .ok_or_else(|| projection_error(projection))?;
        let mut paths = BTreeSet::new();
        let (mut includes, mut includes_id) = (None, None);
        for (path, included) in named {
            if path == "_id" {
                includes_id = Some(included);
                continue;
            }
            if *includes.get_or_insert(included) != included {
                return Err(match projection_error(projection) {
                    error if is_compound => {
                        DocumentError::location(7246211, error.to_string()).into()
                    }
                    error => error,
                });
            }
            paths.insert(path);
        }
        if projection.is_empty() {
            return Err(DocumentError::bad_value(format!(
                "The '{PROJECTION}' field can't be an empty object"
            ))
            .into());
        }
        self.has_id = includes_id.unwrap_or(false);
        self.projection = includes.or(includes_id).map(|includes| (paths, includes));
        Ok(())
    }

    /// Whether values at `path` are in the index.
    fn has(&self, path: &str) -> bool {
        if !self.prefix.is_empty() && !is_at_or_below(path, &self.prefix) {
            return false;
        }
        if is_at_or_below(path, "_id") && self.prefix.is_empty() {
            return self.has_id;
        }
        match &self.projection {
            None => true,
            Some((paths, includes)) => {
                // Iterate over whichever is likely shorter: the projection's paths, or the prefixes
                // of `path`.
                let named = if paths.len() <= path.len() {
                    paths.iter().any(|named| is_at_or_below(path, named))
                } else {
                    path_prefixes(path).any(|prefix| paths.contains(prefix))
                };
                named == *includes
            }
        }
    }

    /// Whether all values at and below `path` are in the index.
    fn has_subtree(&self, path: &str) -> bool {
        let is_excluded =
            |paths: &BTreeSet<String>| paths.iter().any(|it| is_at_or_below(it, path));
        self.has(path) && !matches!(&self.projection, Some((paths, false)) if is_excluded(paths))
    }

    /// Visits the path of each array in `document` that contains an indexed value.
    pub(super) fn visit_arrays(&self, document: &RawDocument, visit: &mut dyn FnMut(&str)) {
        self.visit_arrays_below(document, &mut String::new(), visit);
    }

    /// Traverses `document` in the same way as [`KeyCollector`], and returns whether it contains an
    /// indexed value.
    fn visit_arrays_below(
        &self,
        document: &RawDocument,
        path: &mut String,
        visit: &mut dyn FnMut(&str),
    ) -> bool {
        let (above, mut has_any) = (path.len(), false);
        for field in raw::elements(document) {
            if above > 0 {
                path.push('.');
            }
            path.push_str(field.name);
            let mut has = |value| match value {
                RawBsonRef::Document(it) if !it.is_empty() => {
                    self.visit_arrays_below(it, path, visit)
                }
                _ => self.has(path),
            };
            if let RawBsonRef::Array(array) = field.value() {
                let members =
                    raw::members(array).chain(array.is_empty().then_some(RawBsonRef::Null));
                if members.fold(false, |any, member| has(member) | any) {
                    visit(path);
                    has_any = true;
                }
            } else {
                has_any |= has(field.value());
            }
            path.truncate(above);
        }
        has_any
    }

    /// False only if no value at or below `path` is in the index.
    pub(super) fn may_read(&self, path: &str) -> bool {
        match &self.projection {
            _ if !self.prefix.is_empty() => overlap(path, &self.prefix),
            _ if is_at_or_below(path, "_id") => true,
            Some((paths, true)) => paths.iter().any(|named| overlap(path, named)),
            _ => self.has(path),
        }
    }

    /// The encoded keys of a document, sorted and without duplicates, and whether any indexed value
    /// lies in an array or has an ambiguous name (`ambiguous_names.rs`).
    pub(super) fn keys(
        &self,
        index: &IndexEntry,
        document: &RawDocument,
        bytes_max: usize,
        long_keys: Option<&LongKeyBudget>,
    ) -> Result<(Vec<Vec<u8>>, bool), DocumentError> {
        let collation = index.collation.as_ref();
        let mut found = KeyCollector {
            wildcard: self,
            direction: index.fields[self.position].1,
            collation,
            before: encode_regular(document, &index.fields[..self.position], collation)?,
            after: encode_regular(document, &index.fields[self.position + 1..], collation)?,
            keys: KeySet::new(bytes_max),
            values: 0,
            multikey: false,
            path: String::new(),
            long_keys,
            too_long: None,
        };
        found.fields(document);
        found.multikey = found.multikey || index.finds_ambiguous_names(self, document);
        if self.position > 0 && found.values == 0 && found.too_long.is_none() {
            found.insert(found.key(RawBsonRef::MinKey, RawBsonRef::MinKey));
        }
        if let Some(key) = found.too_long {
            return Ok((vec![key], found.multikey));
        }
        Ok((found.keys.into_sorted(), found.multikey))
    }
}

/// The encoded values of regular fields, with null for a missing one.
fn encode_regular(
    document: &RawDocument,
    fields: &[(Path, Direction)],
    collation: Option<&Collation>,
) -> Result<Vec<u8>, DocumentError> {
    let mut encoded = Vec::new();
    for (path, direction) in fields {
        let mut value = RawBsonRef::Document(document);
        for name in path.components() {
            value = match value {
                RawBsonRef::Document(parent) => parent.get(name)?.unwrap_or(RawBsonRef::Null),
                _ => RawBsonRef::Null,
            };
            if let RawBsonRef::Array(_) = value {
                let path = path.as_str();
                let message = format!("field {path} cannot be indexed as an array (multikey)");
                return Err(DocumentError::location(7246301, message));
            }
        }
        let value = collated(collation, value);
        key_encoding::encode(value.as_ref(), *direction, &mut encoded);
    }
    Ok(encoded)
}

/// Whether two paths are equal, or one is below the other.
pub(super) fn overlap(a: &str, b: &str) -> bool {
    is_at_or_below(a, b) || is_at_or_below(b, a)
}

/// Whether `path` equals `above` or is a subpath of it.
fn is_at_or_below(path: &str, above: &str) -> bool {
    path.strip_prefix(above)
        .is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
}

/// Flattens a projection to dotted paths: `{a: {b: 1}}` becomes `{"a.b": 1}`. `None` if a path is
/// invalid or its value is not an inclusion or exclusion flag.
fn flatten(
    projection: &RawDocument,
    above: &str,
    deeper: usize,
    named: &mut Vec<(String, bool)>,
) -> Option<()> {
    for (name, value) in projection.iter().flatten() {
        let path = below(above, name.as_str());
        let included = match value {
            RawBsonRef::Boolean(flag) => flag,
            RawBsonRef::Int32(number) => number != 0,
            RawBsonRef::Int64(number) => number != 0,
            RawBsonRef::Double(number) => number != 0.0,
            RawBsonRef::Document(nested) if !nested.is_empty() && deeper > 0 => {
                flatten(nested, &path, deeper - 1, named)?;
                continue;
            }
            _ => return None,
        };
        let is_path = path
            .split('.')
            .all(|part| !part.is_empty() && !part.starts_with('$'));
        if !is_path {
            return None;
        }
        named.push((path, included));
    }
    Some(())
}

fn below(above: &str, name: &str) -> String {
    match above.is_empty() {
        true => name.to_owned(),
        false => format!("{above}.{name}"),
    }
}

fn projection_error(projection: &RawDocument) -> CommandError {
    DocumentError::bad_value(format!(
        "'{PROJECTION}' cannot mix inclusion and exclusion (except for _id): {}",
        display::document(projection)
    ))
    .into()
}

struct KeyCollector<'w> {
    wildcard: &'w Wildcard,
    direction: Direction,
    collation: Option<&'w Collation>,
    /// The encoded regular fields on either side of the wildcard term.
    before: Vec<u8>,
    after: Vec<u8>,
    keys: KeySet,
    /// The number of values indexed so far, including duplicates.
    values: usize,
    multikey: bool,
    /// The path of the current value.
    path: String,
    long_keys: Option<&'w LongKeyBudget>,
    /// The first oversized key, or with a `long_keys` budget, the first that exceeded it. It stops
    /// key generation, because every value below a long field name would repeat that name in its
    /// key.
    too_long: Option<Vec<u8>>,
}

impl KeyCollector<'_> {
    /// Collects the keys of all fields of `document`. Recursion is bounded by the nesting of the
    /// document.
    fn fields(&mut self, document: &RawDocument) {
        for (name, value) in document.iter().flatten() {
            if self.too_long.is_some() || self.keys.is_full() {
                return;
            }
            let above = self.path.len();
            if above > 0 {
                self.path.push('.');
            }
            self.path.push_str(name.as_str());
            self.value(value);
            self.path.truncate(above);
        }
    }

    fn value(&mut self, value: RawBsonRef<'_>) {
        match value {
            RawBsonRef::Document(embedded) if !embedded.is_empty() => self.fields(embedded),
            RawBsonRef::Array(array) => {
                let before = self.values;
                let mut members = array.into_iter().flatten().peekable();
                if members.peek().is_none() {
                    self.add(RawBsonRef::Undefined);
                }
                for member in members {
                    match member {
                        RawBsonRef::Document(embedded) if !embedded.is_empty() => {
                            self.fields(embedded);
                        }
                        member => self.add(member),
                    }
                }
                self.multikey |= self.values > before;
            }
            value => self.add(value),
        }
    }

    fn add(&mut self, value: RawBsonRef<'_>) {
        if self.too_long.is_some() || self.keys.is_full() || !self.wildcard.has(&self.path) {
            return;
        }
        self.insert(self.key(RawBsonRef::String(&self.path), value));
    }

    fn key(&self, path: RawBsonRef<'_>, value: RawBsonRef<'_>) -> Vec<u8> {
        let mut key = self.before.clone();
        key_encoding::encode(path, Direction::Ascending, &mut key);
        let value = collated(self.collation, value);
        key_encoding::encode(value.as_ref(), self.direction, &mut key);
        key.extend_from_slice(&self.after);
        key
    }

    fn insert(&mut self, key: Vec<u8>) {
        let fits = |budget: &LongKeyBudget| budget.spend(key.len());
        if key.len() > KEY_BYTES_MAX && !self.long_keys.is_some_and(fits) {
            self.too_long = Some(key);
        } else {
            self.keys.insert(key);
            self.values += 1;
        }
    }
}

impl IndexEntry {
    /// The planner's view of a wildcard index for one `path`: the wildcard term is replaced by two
    /// key fields, the constant path and its value. `None` for another index type, or if the path
    /// is not indexed.
    pub fn over_path(&self, path: &str) -> Option<Arc<IndexEntry>> {
        self.over(path, false)
    }

    /// Like `over_path`, but including subpaths, so that the view contains every document with a
    /// value at `path`.
    pub fn over_subtree(&self, path: &str) -> Option<Arc<IndexEntry>> {
        self.over(path, true)
    }

    /// Whether this wildcard index proves that no document has an array at any proper prefix of
    /// `path`.
    pub fn has_no_arrays_above(&self, path: &str) -> bool {
        let Some((parent, _)) = path.rsplit_once('.') else {
            return true;
        };
        // An array is recorded only if it contains an indexed value, so the index must cover
        // everything under the top-level field.
        let root = document::path::split_first(path).0;
        matches!(&self.kind, IndexKind::Wildcard(wildcard) if wildcard.has_subtree(root))
            && !self.may_hold_arrays(parent)
    }

    fn over(&self, path: &str, with_subpaths: bool) -> Option<Arc<IndexEntry>> {
        let IndexKind::Wildcard(wildcard) = &self.kind else {
            return None;
        };
        // A numeric component may be an array position, which entries do not record.
        if !wildcard.has(path) || Path::parse(path).has_positions() {
            return None;
        }
        // Index entries omit a leading empty field name from their paths, so such a path cannot be
        // looked up.
        if document::path::split_first(path).0.is_empty()
            || with_subpaths && !wildcard.has_subtree(path)
        {
            return None;
        }
        let position = wildcard.position;
        let kind = IndexKind::WildcardPath {
            path: path.to_owned(),
            position,
            with_subpaths,
        };
        self.view(position, Some(path), kind)
    }

    /// A view of a compound wildcard index for its leading regular fields, if it has any.
    pub fn over_prefix(&self) -> Option<Arc<IndexEntry>> {
        match self.kind {
            IndexKind::Wildcard(Wildcard { position, .. }) if position > 0 => {
                self.view(position, None, IndexKind::WildcardPrefix { position })
            }
            _ => None,
        }
    }

    fn view(&self, position: usize, path: Option<&str>, kind: IndexKind) -> Option<Arc<Self>> {
        let name = (Path::parse(PATH_FIELD), Direction::Ascending);
        let value = path.map(|path| (Path::parse(path), self.fields[position].1));
        let mut fields = self.fields.clone();
        fields.splice(position..=position, [name].into_iter().chain(value));
        let mut key = RawDocumentBuf::new();
        for (path, direction) in &fields {
            let sign = match direction {
                Direction::Ascending => 1i32,
                Direction::Descending => -1,
            };
            key.append(CString::try_from(path.as_str()).ok()?, sign);
        }
        Some(Arc::new(IndexEntry {
            key,
            fields,
            // A view without a path has only regular fields, which cannot be arrays.
            multikey: self.multikey && path.is_some(),
            array_paths: path.map_or_else(Default::default, |_| self.array_paths.clone()),
            kind,
            ..self.clone()
        }))
    }
}

#[cfg(test)]
mod tests {
    use bson::rawdoc;

    use super::*;

    #[test]
    fn small_and_large_projections_select_the_same_paths() {
        for others in [0, 20] {
            let mut projection = rawdoc! { "a.b": 1, "c": 1 };
            for other in 0..others {
                projection.append(CString::try_from(format!("x{other}")).expect("no NUL"), 1);
            }
            let wildcard = Wildcard::parse(&rawdoc! { "$**": 1 }, Some((&*projection).into()));
            let wildcard = wildcard.expect("valid").expect("a wildcard key");
            let mut paths = vec!["a", "a.b", "a.b.c", "a.bc", "a.c", "c", "c.d", "cd"];
            paths.retain(|path| wildcard.has(path));
            assert_eq!(paths, ["a.b", "a.b.c", "c", "c.d"]);
        }
    }
}
