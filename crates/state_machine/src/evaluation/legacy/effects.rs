//! An upper bound on what a proposal does to the values at one path. It is derived from the
//! statements alone, and computed once for all the ordered writes that watch the proposal.

use std::collections::BTreeSet;
use std::sync::Arc;

use bson::{RawBson, RawBsonRef, RawDocument};
use document::raw::{elements, field};
use parking_lot::Mutex;
use xxhash_rust::xxh3::xxh3_64;

use super::field_changes::{FieldChanges, Value, top_level};
use crate::command::{Command, Operation};
use crate::evaluation::key_hashes::KeyPath;
use crate::evaluation::key_ranges::KeySpan;

/// The number of paths whose effects a proposal keeps.
const PATHS_MAX: usize = 16;

/// A command that is proposed unevaluated.
pub(in crate::evaluation) struct Statements {
    pub encoded: Arc<[u8]>,
    known: Mutex<Vec<PathEffects>>,
}

type PathEffects = (Option<KeyPath>, Option<Effects>);

/// The effects at a path. Without a path, only updates of named fields have known effects.
#[derive(Default)]
pub(in crate::evaluation) struct Effects {
    /// The hashes of the keys that documents may get at the path.
    pub hashes: Vec<u64>,
    /// The spans of those keys, one for each document.
    pub spans: Vec<KeySpan>,
    /// The top-level fields that may change in documents whose value at the path stays.
    pub fields: BTreeSet<String>,
}

impl Statements {
    pub(in crate::evaluation) fn new(encoded: Arc<[u8]>) -> Self {
        let known = Mutex::default();
        Statements { encoded, known }
    }

    /// Passes the effects at `path` to `read`; `None` if a document may get any value there.
    pub(in crate::evaluation) fn read_effects(
        &self,
        path: Option<&KeyPath>,
        read: impl FnOnce(Option<&Effects>),
    ) {
        let mut known = self.known.lock();
        if let Some((_, effects)) = known.iter().find(|(it, _)| it.as_ref() == path) {
            return read(effects.as_ref());
        }
        let effects = Effects::of_command(&self.encoded, path);
        read(effects.as_ref());
        if known.len() < PATHS_MAX {
            known.push((path.cloned(), effects));
        }
    }
}

impl Effects {
    /// The effects of storing these documents.
    pub(in crate::evaluation) fn of_documents<'d>(
        documents: impl Iterator<Item = &'d [u8]>,
        path: Option<&KeyPath>,
    ) -> Option<Effects> {
        let mut effects = Effects::default();
        for document in documents {
            effects.add_document(document, path)?;
        }
        Some(effects)
    }

    fn of_command(encoded: &[u8], path: Option<&KeyPath>) -> Option<Effects> {
        let Ok(Command::Write(write)) = Command::decode(encoded) else {
            return None;
        };
        let mut effects = Effects::default();
        for statement in &write.statements {
            match &statement.operation {
                Operation::Delete { .. } => {}
                Operation::Insert { document } => {
                    effects.add_document(document.as_bytes(), path)?;
                }
                Operation::Update {
                    upsert: Some(_), ..
                } if write.terms.supplied => return None,
                Operation::Update {
                    filter,
                    update,
                    upsert,
                    ..
                } => {
                    effects.add_update(update, upsert.as_ref().map(|_| &**filter), path)?;
                }
            }
        }
        Some(effects)
    }

    fn add_document(&mut self, document: &[u8], path: Option<&KeyPath>) -> Option<()> {
        self.add_keys(&path?.keys(document)?)
    }

    fn add_keys(&mut self, keys: &[Vec<u8>]) -> Option<()> {
        self.hashes.extend(keys.iter().map(|key| xxh3_64(key)));
        self.spans.push(KeySpan::of(keys)?);
        Some(())
    }

    fn add_update(
        &mut self,
        update: &RawBson,
        upsert_filter: Option<&RawDocument>,
        path: Option<&KeyPath>,
    ) -> Option<()> {
        let changes = FieldChanges::by(update);
        match path.map_or(Value::Unchanged, |it| changes.value_at(it.as_str())) {
            Value::Any => return None,
            Value::In(replacement) => self.add_document(replacement.as_bytes(), path)?,
            Value::Is(value) => self.add_keys(&path?.value_keys(value)?)?,
            Value::Unchanged => {
                for name in changes.top_level_fields()? {
                    if !self.fields.contains(name) {
                        self.fields.insert(name.to_owned());
                    }
                }
                if let Some(filter) = upsert_filter {
                    let value = upserted_value(filter, update, path?.as_str())?;
                    self.add_keys(&path?.value_keys(value)?)?;
                }
            }
        }
        Some(())
    }
}

/// The value that an upsert inserts at a path which its update does not otherwise write, if known.
fn upserted_value<'a>(
    filter: &'a RawDocument,
    update: &'a RawBson,
    path: &str,
) -> Option<RawBsonRef<'a>> {
    let modifiers = update.as_document().into_iter().flat_map(elements);
    let on_insert = modifiers.filter(|it| it.name == "$setOnInsert");
    let mut set = on_insert
        .filter_map(|it| it.value().as_document())
        .flat_map(elements)
        .filter(|it| top_level(it.name) == top_level(path));
    if let Some(first) = set.next() {
        return (first.name == path && !path.contains('.')).then(|| first.value());
    }
    match field(filter, path)? {
        RawBsonRef::RegularExpression(_) => None,
        RawBsonRef::Document(it) if elements(it).any(|it| it.name.starts_with('$')) => {
            field(it, "$eq")
        }
        value => Some(value),
    }
}
