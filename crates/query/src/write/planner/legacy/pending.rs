//! Tracks the changes of the statements already in a draft command, to decide whether a later
//! statement's search result from the snapshot will still hold when it runs.
//!
//! For each path that the write's filters fix to a value, this module records which documents may
//! have which value. This is an overapproximation: all candidates of a statement count as changed,
//! and a value that depends on the old document is assumed to match anything.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bson::{RawBson, RawBsonRef, RawDocument, RawDocumentBuf, rawdoc};
use document::collation::holds_strings;
use document::key_encoding::{self, Direction};
use document::path::{Path, index_keys_in};
use document::{Collation, DocumentError};
use query_language::filter::{self, Filter};
use state_machine::catalog::Rules;
use state_machine::{IndexEntry, LegacySearches, keyspace};

use super::generated::GeneratedFields;
use crate::write::restriction::deciding_paths;
use state_machine::field_changes::{FieldChanges, Value, top_level};

/// Maximum paths tracked; a write rarely filters on more.
pub(super) const PATHS_MAX: usize = 8;

/// The encoded form of an `_id`, for comparison.
pub(super) type Id = Arc<[u8]>;

/// The `_id` of a document.
pub(super) fn id_of(document: &RawDocument) -> Result<Option<Id>, DocumentError> {
    Ok(document
        .get("_id")?
        .map(|id| keyspace::id_part_of(id).into()))
}

/// The expected changes of the statements already in the draft command.
#[derive(Debug)]
pub(super) struct PendingChanges {
    collation: Option<Collation>,
    generated: GeneratedFields,
    paths: Vec<PathValues>,
    /// Documents that a statement is expected to delete.
    deleted: BTreeSet<Id>,
    /// Documents that a statement is expected to change or insert, with their resulting keys at
    /// each path.
    changed: BTreeMap<Id, Vec<Keys>>,
    /// Top-level fields that updates write; `None` for all.
    fields: Option<BTreeSet<String>>,
    /// Documents that a statement may insert.
    inserted: BTreeSet<Id>,
    /// The searches that other clients' writes can still invalidate.
    pub searches: LegacySearches,
}

/// The index keys of a document at one path; `None` if they are unknown.
type Keys = Option<Vec<Vec<u8>>>;

/// Which changed documents may have which value at one path.
#[derive(Debug)]
struct PathValues {
    path: [(Path, Direction); 1],
    by_key: BTreeMap<Vec<u8>, BTreeSet<Id>>,
    unknown: BTreeSet<Id>,
}

/// A statement's filter and its matches in the snapshot.
pub(super) struct Question<'q> {
    pub filter: &'q Filter,
    /// The filter as the client sent it.
    pub filter_document: &'q RawDocument,
    /// Documents that match in the snapshot, in the order in which they are taken.
    pub found: &'q [Id],
    /// Whether the snapshot may have more than one match.
    pub has_several: bool,
    /// Whether the order of the matches comes from a sort, or from an index in which earlier
    /// statements may have moved documents.
    pub is_sorted: bool,
    /// Whether all matches are written, not just the first that still matches.
    pub takes_all: bool,
    /// Whether earlier statements may have moved documents into or out of the hinted index.
    pub is_index_changed: bool,
    /// The statement's position in the command, if it must not miss another client's new match.
    pub guarded_at: Option<usize>,
    /// Whether a hinted index, whose members any field may decide, restricts the matches.
    pub is_restricted: bool,
}

/// An equality or `$in` condition: the position of its path in `PendingChanges::paths`, and the
/// keys that satisfy it.
type Point = (usize, Vec<Vec<u8>>);

impl PendingChanges {
    /// Starts with no changes. `paths` are the paths that the write's filters fix to a value;
    /// strings are compared by `collation`.
    pub(super) fn new(
        paths: &[String],
        collation: Option<Collation>,
        rules: Option<&Rules>,
    ) -> Self {
        let held = |path: &String| PathValues {
            path: [(Path::parse(path.as_str()), Direction::Ascending)],
            by_key: BTreeMap::new(),
            unknown: BTreeSet::new(),
        };
        PendingChanges {
            collation,
            generated: rules.map(GeneratedFields::of).unwrap_or_default(),
            paths: paths.iter().take(PATHS_MAX).map(held).collect(),
            deleted: BTreeSet::new(),
            changed: BTreeMap::new(),
            fields: Some(BTreeSet::new()),
            inserted: BTreeSet::new(),
            searches: LegacySearches::default(),
        }
    }

    pub(super) fn collation(&self) -> Option<&Collation> {
        self.collation.as_ref()
    }

    /// The documents that the statement will write in the absence of concurrent writes. `None` if
    /// the snapshot is inconclusive, because an earlier statement may have added matches, reordered
    /// them or removed them all.
    pub(super) fn predict_targets(&mut self, question: &Question<'_>) -> Option<Vec<Id>> {
        let is_independent = !question.is_index_changed && self.is_independent(question);
        let (points, are_all) = match is_independent && question.guarded_at.is_none() {
            true => (Vec::new(), false),
            false => self.points(question.filter),
        };
        // A document that is deleted and inserted again changes its position among the matches.
        let is_in_place = |id: &Id| {
            question.found.contains(id) && !(question.has_several && self.inserted.contains(id))
        };
        let excludes_changes = |point: &&Point| {
            let mut hits = self.hits(point);
            is_independent || hits.all(|id| !question.is_sorted && is_in_place(id))
        };
        let witnesses: Vec<&Point> = points.iter().filter(excludes_changes).collect();
        if !is_independent && witnesses.is_empty() {
            return None;
        }
        let still_matches = |id: &&Id| match self.changed.get(*id) {
            _ if self.deleted.contains(*id) => false,
            Some(keys) if !is_independent => {
                are_all && points.iter().all(|point| holds(keys, point))
            }
            _ => true,
        };
        let mut matching = question.found.iter().filter(still_matches).cloned();
        let taken: Vec<Id> = match question.takes_all {
            true => matching.collect(),
            false => matching.next().into_iter().collect(),
        };
        if !question.found.is_empty() && taken.is_empty() {
            return None;
        }
        if let Some(position) = question.guarded_at {
            self.guard(position, question, &witnesses, is_independent);
        }
        Some(taken)
    }

    /// Records the conditions by which other clients' writes can be ruled out as new matches.
    fn guard(
        &mut self,
        position: usize,
        question: &Question<'_>,
        points: &[&Point],
        is_independent: bool,
    ) {
        let mut conditions = points
            .iter()
            .map(|(place, keys)| (self.paths[*place].path[0].0.as_str(), &keys[..]))
            .filter(|(path, _)| !self.generated.contains(top_level(path)))
            .peekable();
        let (filter, collation) = (question.filter_document, self.collation.as_ref());
        // Any update may change a generated field.
        let reads_any = question.is_restricted
            || filter::may_read_any(filter, &|name| self.generated.contains(name));
        let text = (!reads_any).then_some(filter);
        if conditions.peek().is_none() {
            let filter = (is_independent && !reads_any).then_some(question.filter);
            self.searches.add_filter(position, text, filter, collation);
        }
        for condition in conditions {
            self.searches
                .add_equality(position, text, condition, collation);
        }
    }

    /// Whether a search may scan this index, and earlier statements may have moved documents in it.
    pub(super) fn reorders(
        &self,
        index: &IndexEntry,
        filter: &RawDocument,
        is_hinted: bool,
    ) -> bool {
        let mut names = index
            .fields
            .iter()
            .map(|(path, _)| top_level(path.as_str()));
        let leading = names.clone().take(1).map(str::to_owned);
        let is_written = |name| self.fields.as_ref().is_none_or(|it| it.contains(name));
        !index.is_primary_key()
            && names.any(is_written)
            && (is_hinted || may_read_any(filter, &leading.collect()))
    }

    /// Whether earlier statements may have changed which documents `index` omits.
    pub(super) fn changes_members(&self, index: &IndexEntry) -> bool {
        let Some(fields) = &self.fields else {
            return true;
        };
        !self.inserted.is_empty()
            || deciding_paths(index).any(|path| fields.contains(top_level(path)))
            || index
                .partial
                .as_ref()
                .is_some_and(|it| may_read_any(it.document(), fields))
    }

    /// Records an insert. The top-level fields that `may_vary` can get other values.
    pub(super) fn insert(
        &mut self,
        document: &RawDocument,
        may_vary: impl Fn(&str) -> bool,
    ) -> Result<(), DocumentError> {
        if let Some(id) = id_of(document)? {
            let keys = self.record_inserted_keys(&id, document, may_vary);
            self.deleted.remove(&id);
            self.changed.insert(id, keys);
        }
        Ok(())
    }

    /// Records that an upsert may insert `document`, which happens if an earlier statement or
    /// another client has deleted its match. `None` means that the document is not known.
    pub(super) fn may_insert(
        &mut self,
        document: Option<&RawDocument>,
        may_vary: impl Fn(&str) -> bool,
    ) {
        match document.and_then(|it| Some((id_of(it).ok()??, it))) {
            Some((id, document)) => drop(self.record_inserted_keys(&id, document, may_vary)),
            // The empty id is a safe placeholder, because no stored document has it.
            None => self.record_unknown_keys(&Id::default()),
        }
    }

    fn record_unknown_keys(&mut self, id: &Id) {
        self.inserted.insert(id.clone());
        for held in &mut self.paths {
            held.hold(&None, id);
        }
    }

    fn record_inserted_keys(
        &mut self,
        id: &Id,
        document: &RawDocument,
        may_vary: impl Fn(&str) -> bool,
    ) -> Vec<Keys> {
        self.inserted.insert(id.clone());
        let hold = |held: &mut PathValues| {
            let name = top_level(held.path[0].0.as_str());
            let is_generated = self.generated.fills(name, document) || may_vary(name);
            let own =
                keys_of(document, &held.path, self.collation.as_ref()).filter(|_| !is_generated);
            held.hold(&own, id);
            own
        };
        self.paths.iter_mut().map(hold).collect()
    }

    /// Records an update that may affect any of `documents`, and is expected to affect those in
    /// `taken`.
    pub(super) fn update<'d>(
        &mut self,
        documents: impl Iterator<Item = (&'d Id, &'d RawDocument)>,
        written: &FieldChanges<'_>,
        taken: &[Id],
    ) {
        self.note_fields(written);
        for (id, document) in documents {
            self.note_generated_fields(Some(document));
            let mut expected = taken.contains(id).then(|| self.changed.remove(id));
            let mut keys = Vec::with_capacity(self.paths.len());
            for (place, held) in self.paths.iter_mut().enumerate() {
                let (path, collation) = (&held.path, self.collation.as_ref());
                let name = path[0].0.as_str();
                let value =
                    (self.generated).stored(top_level(name), document, written.value_at(name));
                let is_unchanged = matches!(value, Value::Unchanged);
                let own = match value {
                    Value::Unchanged => keys_of(document, path, collation),
                    Value::In(new) => keys_of(new, path, collation),
                    Value::Is(value) => {
                        keys_of(&wrap_value(value), &wrapped_value_path(), collation)
                    }
                    Value::Any => None,
                };
                held.hold(&own, id);
                if let Some(before) = &mut expected {
                    let before = before.as_mut().filter(|_| is_unchanged);
                    keys.push(before.map_or(own, |before| before[place].take()));
                }
            }
            if expected.is_some() {
                self.changed.insert(id.clone(), keys);
            }
        }
    }

    /// Records a possible update or insert of a document that is not in the snapshot.
    pub(super) fn update_unseen(&mut self, id: Id, written: &FieldChanges<'_>) {
        self.note_fields(written);
        self.note_generated_fields(None);
        self.record_unknown_keys(&id);
        self.changed.insert(id, vec![None; self.paths.len()]);
    }

    /// Records deletions.
    pub(super) fn delete(&mut self, taken: Vec<Id>) {
        self.deleted.extend(taken);
    }

    fn note_fields(&mut self, written: &FieldChanges<'_>) {
        match (written.top_level_fields(), &mut self.fields) {
            (Some(names), Some(fields)) => fields.extend(names.map(str::to_owned)),
            (None, _) => self.fields = None,
            (_, None) => {}
        }
    }

    fn note_generated_fields(&mut self, before: Option<&RawDocument>) {
        if let Some(fields) = &mut self.fields {
            fields.extend(self.generated.changed_in(before).map(str::to_owned));
        }
    }

    /// Whether no earlier statement can have inserted a document or changed a field that the filter
    /// reads.
    fn is_independent(&self, question: &Question<'_>) -> bool {
        let Some(fields) = &self.fields else {
            return false;
        };
        let looks_elsewhere =
            || !question.is_sorted && !may_read_any(question.filter_document, fields);
        self.inserted.is_empty() && (fields.is_empty() || looks_elsewhere())
    }

    /// The filter's point conditions on tracked paths, and whether they are equivalent to the whole
    /// filter.
    fn points(&self, filter: &Filter) -> (Vec<Point>, bool) {
        let bounds = filter.conjunct_bounds();
        let count = filter.conjunct_count();
        let mut points = Vec::new();
        let mut are_exact = true;
        for conjunct in bounds {
            let at = |held: &PathValues| held.path[0].0.as_str() == conjunct.path;
            let Some(place) = self.paths.iter().position(at) else {
                continue;
            };
            // A condition that ignores the collation compares strings bytewise, but these keys are
            // collated.
            let needs_bytes = self.collation.is_some() && !conjunct.collated;
            let keys = conjunct.intervals.iter().map(|interval| {
                let value = interval.as_point()?;
                if needs_bytes && holds_strings(value) {
                    return None;
                }
                let mut key = Vec::new();
                key_encoding::encode(value, Direction::Ascending, &mut key);
                Some(key)
            });
            if let Some(keys) = keys.collect() {
                points.push((place, keys));
                are_exact &= conjunct.exact;
            }
        }
        let are_all = are_exact && points.len() == count;
        (points, are_all)
    }

    /// Changed documents that may satisfy a condition.
    fn hits(&self, (place, keys): &Point) -> impl Iterator<Item = &Id> {
        let held = &self.paths[*place];
        let known = keys.iter().filter_map(|key| held.by_key.get(key));
        known.flatten().chain(&held.unknown)
    }
}

impl PathValues {
    fn hold(&mut self, keys: &Keys, id: &Id) {
        match keys {
            Some(keys) => {
                for key in keys {
                    self.by_key
                        .entry(key.clone())
                        .or_default()
                        .insert(id.clone());
                }
            }
            None => drop(self.unknown.insert(id.clone())),
        }
    }
}

/// Whether a document with these keys satisfies a condition, as far as is known.
fn holds(keys: &[Keys], (place, wanted): &Point) -> bool {
    let own = keys[*place].as_ref();
    own.is_some_and(|own| wanted.iter().any(|key| own.contains(key)))
}

fn keys_of(
    document: &RawDocument,
    path: &[(Path, Direction)],
    collation: Option<&Collation>,
) -> Keys {
    let (keys, _) = index_keys_in(document, path, false, collation).ok()?;
    Some(keys)
}

/// Wraps `value` in a one-field document, whose field `wrapped_value_path` selects.
fn wrap_value(value: RawBsonRef<'_>) -> RawDocumentBuf {
    rawdoc! { "v": RawBson::from(value) }
}

fn wrapped_value_path() -> [(Path, Direction); 1] {
    [(Path::parse("v"), Direction::Ascending)]
}

fn may_read_any(filter: &RawDocument, fields: &BTreeSet<String>) -> bool {
    filter::may_read_any(filter, &|name| fields.contains(name))
}
