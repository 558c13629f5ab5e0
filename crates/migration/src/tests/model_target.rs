//! An in-memory target on which any write can fail, either before or after it takes effect.

use std::collections::{BTreeMap, HashSet};

use bson::RawDocument;
use parking_lot::Mutex;
use splitmix::Random;
use state_machine::Namespace;

use super::model_source::{Collection, State, is_indexable};
use crate::change::{Id, Position, Time};
use crate::definition::{Definition, Shape, Stage};
use crate::endpoints::{Record, Target, Writes};
use crate::{Error, Result};

pub(super) struct ModelTarget(Mutex<Stored>);

struct Stored {
    random: Random,
    failure_percent: u64,
    renames: usize,
    state: State,
    records: BTreeMap<Namespace, Record>,
    position: Position,
}

impl ModelTarget {
    pub fn new(seed: u64, start: Time) -> ModelTarget {
        ModelTarget(Mutex::new(Stored {
            random: Random::new(!seed),
            failure_percent: 0,
            renames: 0,
            state: State::new(),
            records: BTreeMap::new(),
            position: Position::At(start),
        }))
    }

    pub fn set_failure_percent(&self, percent: u64) {
        self.0.lock().failure_percent = percent;
    }

    pub fn state(&self) -> State {
        self.0.lock().state.clone()
    }

    pub fn renames(&self) -> usize {
        self.0.lock().renames
    }

    fn change<T>(&self, change: impl FnOnce(&mut Stored) -> Result<T>) -> Result<T> {
        let stored = &mut *self.0.lock();
        stored.maybe_fail()?;
        let result = change(stored)?;
        let is_owned = |name| stored.records.contains_key(name);
        assert!(
            stored.state.keys().all(is_owned),
            "a crash now would orphan a collection"
        );
        stored.maybe_fail().map(|()| result)
    }
}

impl Stored {
    fn maybe_fail(&mut self) -> Result<()> {
        if self.random.chance(self.failure_percent, 100) {
            return Err(Error::Unavailable("crashed".to_owned()));
        }
        Ok(())
    }

    fn collection(&mut self, namespace: &Namespace) -> &mut Collection {
        self.state.get_mut(namespace).expect("it was created")
    }
}

fn delete(collection: &mut Collection, ids: &[Id]) {
    collection
        .documents
        .retain(|it| !ids.contains(&Id::of(it).expect("it has one")));
}

fn put(collection: &mut Collection, document: &RawDocument, replaces: bool) -> Result<()> {
    if collection.has_index && !is_indexable(document) {
        return Err(Error::Rejected("an unindexable document".to_owned()));
    }
    match collection.position(&Id::of(document).expect("it has one")) {
        None => collection.documents.push(document.to_owned()),
        Some(position) if replaces => collection.documents[position] = document.to_owned(),
        Some(_) => {}
    }
    Ok(())
}

impl Target for ModelTarget {
    fn position(&self) -> Result<Position> {
        Ok(self.0.lock().position.clone())
    }

    fn records(&self) -> Result<BTreeMap<Namespace, Record>> {
        Ok(self.0.lock().records.clone())
    }

    fn save_record(&self, namespace: &Namespace, record: Option<&Record>) -> Result<()> {
        self.change(|stored| {
            stored.records.remove(namespace);
            stored
                .records
                .extend(record.map(|it| (namespace.clone(), it.clone())));
            Ok(())
        })
    }

    fn is_occupied(&self, namespace: &Namespace) -> Result<bool> {
        Ok(self.0.lock().state.contains_key(namespace))
    }

    fn create(&self, definition: &Definition) -> Result<()> {
        let collection = Collection {
            identity: definition.identity.clone(),
            has_index: false,
            documents: Vec::new(),
        };
        self.change(|stored| {
            assert_eq!(
                stored
                    .state
                    .insert(definition.namespace.clone(), collection),
                None
            );
            Ok(())
        })
    }

    fn drop_collection(&self, namespace: &Namespace) -> Result<()> {
        self.change(|stored| Ok(stored.state.remove(namespace)))
            .map(drop)
    }

    fn rename(&self, from: &Namespace, to: &Namespace) -> Result<()> {
        self.change(|stored| {
            let moved = stored.state.remove(from).expect("it was created");
            assert_eq!(stored.state.insert(to.clone(), moved), None);
            stored.renames += 1;
            Ok(())
        })
    }

    fn define(&self, definition: &Definition, stage: Stage) -> Result<()> {
        self.change(|stored| {
            let collection = stored.collection(&definition.namespace);
            let can_have =
                collection.has_index || stage != Stage::Copying && collection.is_indexable();
            collection.has_index = can_have && !definition.indexes.is_empty();
            Ok(())
        })
    }

    fn drop_indexes(&self, namespace: &Namespace, keep: Option<&Definition>) -> Result<bool> {
        let is_kept = keep.is_some_and(|it| !it.indexes.is_empty());
        self.change(|stored| {
            Ok(!is_kept && std::mem::take(&mut stored.collection(namespace).has_index))
        })
    }

    fn insert(&self, namespace: &Namespace, documents: &[&RawDocument]) -> Result<()> {
        let insert =
            |it: &&RawDocument| self.change(|stored| put(stored.collection(namespace), it, false));
        documents.iter().try_for_each(insert)
    }

    fn existing(&self, namespace: &Namespace, ids: &[Id]) -> Result<HashSet<Id>> {
        let collection = self.0.lock().collection(namespace).clone();
        Ok(ids
            .iter()
            .filter(|it| collection.position(it).is_some())
            .cloned()
            .collect())
    }

    fn write(&self, namespace: &Namespace, writes: &Writes) -> Result<()> {
        self.change(|stored| {
            delete(stored.collection(namespace), &writes.deletes);
            Ok(())
        })?;
        let mut documents = writes.replacements.iter().chain(&writes.inserts);
        documents
            .try_for_each(|it| self.change(|stored| put(stored.collection(namespace), it, true)))
    }

    fn commit(&self, writes: &[(&Namespace, Writes)], position: &Position) -> Result<()> {
        self.change(|stored| {
            let mut state = stored.state.clone();
            for (namespace, writes) in writes {
                let collection = state.get_mut(*namespace).expect("it was created");
                assert_ne!(
                    collection.identity.shape,
                    Shape::Capped,
                    "not in a transaction"
                );
                delete(collection, &writes.deletes);
                for document in writes.replacements.iter().chain(&writes.inserts) {
                    put(collection, document, true)?;
                }
            }
            (stored.state, stored.position) = (state, position.clone());
            Ok(())
        })
    }
}
