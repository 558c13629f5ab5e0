//! Runs queries on an in-memory map instead of a member's snapshot, to show that they work on any
//! implementation of `ReadableState`.
#![allow(clippy::unwrap_used)]

use std::collections::BTreeMap;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;

use bson::{Bson, Document, RawBson, doc};
use legacy_writes::{LegacyPlanner, LegacyStep};
use query::{
    CountRequest, DistinctRequest, ExplainRequest, ExplainedCommand, FindRequest, Interrupt,
    QueryError, ReadableState, Verbosity,
};
use state_machine::{
    Catalog, CollectionCounts, Command, EntryScan, Namespace, Operation, Slice, StorageFault,
    keyspace,
};
use writes::{Environment, WriteOptions, WritePlanner};

use crate::support::{Database, namespace, pipeline, raw, rows, update_one};

/// A `ReadableState` backed by a map of keys and values, with a catalog copied from a real
/// database.
#[derive(Clone)]
struct MapState {
    catalog: Arc<Catalog>,
    entries: Arc<BTreeMap<Vec<u8>, Vec<u8>>>,
    counts: CollectionCounts,
}

impl MapState {
    /// Stores the documents under their record keys, together with their index entries.
    fn new(catalog: &Arc<Catalog>, documents: &[Document]) -> MapState {
        let collection = catalog.collection(&namespace()).unwrap();
        let mut entries = BTreeMap::new();
        let mut counts = CollectionCounts::default();
        for (record_id, document) in (1..).zip(documents.iter().map(raw)) {
            let key = keyspace::record_key(collection.id, record_id);
            let id = keyspace::id_part(&key);
            for index in collection.indexes.iter().filter(|index| !index.is_id()) {
                for fields in index.keys(&document).unwrap().0 {
                    entries.insert(
                        keyspace::index_entry_key(index.id, index.unique, &fields, id),
                        keyspace::index_entry_value(
                            index.unique,
                            id,
                            &index.entry_types(&document),
                        ),
                    );
                }
            }
            counts.documents += 1;
            counts.bytes += document.as_bytes().len() as u64;
            entries.insert(key, document.into_bytes());
        }
        MapState {
            catalog: Arc::clone(catalog),
            entries: Arc::new(entries),
            counts,
        }
    }
}

impl ReadableState for MapState {
    fn as_of(&self) -> u64 {
        1
    }

    fn catalog(&self) -> &Arc<Catalog> {
        &self.catalog
    }

    fn get_key(&self, key: &[u8]) -> Result<Option<Slice>, StorageFault> {
        Ok(self.entries.get(key).map(|value| Slice::from(&value[..])))
    }

    fn range(&self, from: Bound<&[u8]>, to: Bound<&[u8]>) -> EntryScan {
        let inside = self
            .entries
            .iter()
            .filter(|(key, _)| (from, to).contains(key.as_slice()));
        let inside: Vec<_> = inside
            .map(|(key, value)| Ok((Slice::from(&key[..]), Slice::from(&value[..]))))
            .collect();
        Box::new(inside.into_iter())
    }

    fn counts(&self, namespace: &Namespace) -> Option<CollectionCounts> {
        self.catalog.collection(namespace).map(|_| self.counts)
    }

    fn pin(&self) -> Arc<dyn ReadableState> {
        Arc::new(self.clone())
    }
}

/// A `MapState` in which reading certain keys fails, as on a corrupt disk.
#[derive(Clone)]
struct DamagedState {
    whole: MapState,
    /// The prefix of the keys that cannot be read.
    lost: Vec<u8>,
}

impl DamagedState {
    fn fault() -> StorageFault {
        StorageFault::Damaged {
            dir: "map".into(),
            action: "reading a key",
            detail: "it is lost".to_owned(),
        }
    }
}

impl ReadableState for DamagedState {
    fn as_of(&self) -> u64 {
        self.whole.as_of()
    }

    fn catalog(&self) -> &Arc<Catalog> {
        self.whole.catalog()
    }

    fn get_key(&self, key: &[u8]) -> Result<Option<Slice>, StorageFault> {
        match key.starts_with(&self.lost) {
            true => Err(Self::fault()),
            false => self.whole.get_key(key),
        }
    }

    fn range(&self, from: Bound<&[u8]>, to: Bound<&[u8]>) -> EntryScan {
        match from {
            Bound::Included(key) if key.starts_with(&self.lost) => {
                Box::new(std::iter::once(Err(Self::fault())))
            }
            _ => self.whole.range(from, to),
        }
    }

    fn counts(&self, namespace: &Namespace) -> Option<CollectionCounts> {
        self.whole.counts(namespace)
    }

    fn pin(&self) -> Arc<dyn ReadableState> {
        Arc::new(self.clone())
    }
}

/// The same forty documents that [`Database::with_forty`] inserts.
fn forty() -> Vec<Document> {
    (0..40)
        .map(|id| doc! {"_id": id, "a": id % 10, "b": id % 4})
        .collect()
}

/// The catalog of an empty collection with an index on `a`.
fn catalog() -> Arc<Catalog> {
    let mut database = Database::new();
    let spec = raw(&doc! {"key": {"a": 1}, "name": "a"});
    database.create_index(spec).unwrap();
    Arc::clone(database.reader().snapshot().catalog())
}

fn find(filter: Document, sort: Document, projection: Document) -> FindRequest {
    FindRequest {
        sort: Some(raw(&sort)),
        projection: Some(raw(&projection)),
        ..FindRequest::new(namespace(), raw(&filter))
    }
}

fn count(filter: Document) -> CountRequest {
    CountRequest {
        namespace: namespace(),
        filter: raw(&filter),
        skip: 1,
        limit: None,
        hint: None,
        context: query_language::Context::at(0, 1),
        interrupt: Interrupt::never(),
    }
}

fn distinct(key: &str, filter: Document) -> DistinctRequest {
    DistinctRequest {
        namespace: namespace(),
        key: key.to_owned(),
        filter: raw(&filter),
        hint: None,
        context: query_language::Context::at(0, 1),
        interrupt: Interrupt::never(),
    }
}

/// Runs every kind of read, with and without an index, and returns the results.
fn answers(state: &dyn ReadableState) -> Vec<Bson> {
    let mut answers = Vec::new();
    for request in [
        find(doc! {"a": 3}, doc! {"b": -1, "_id": 1}, doc! {}),
        find(doc! {"a": {"$gt": 7}}, doc! {}, doc! {"a": 1, "_id": 0}),
        find(doc! {"b": 2}, doc! {"a": -1}, doc! {}),
        find(doc! {"_id": 17}, doc! {}, doc! {}),
        find(doc! {"$or": [{"a": 1}, {"_id": 5}]}, doc! {}, doc! {}),
    ] {
        let explained = query::explain(
            state,
            ExplainRequest {
                explained: ExplainedCommand::Find(request.clone()),
                verbosity: Verbosity::AllPlansExecution,
            },
        );
        answers.push(explained.unwrap().into());
        answers.push(rows(query::find(state, request)).unwrap().into());
    }
    let group = doc! {"$group": {"_id": "$a", "n": {"$sum": "$b"}}};
    let join = doc! {"$lookup": {
        "from": namespace().collection, "localField": "_id", "foreignField": "a", "as": "same",
    }};
    let stages = [
        doc! {"$match": {"b": 1}},
        group,
        doc! {"$sort": {"_id": 1}},
        join,
    ];
    let joined = rows(query::aggregate(state, pipeline(&stages))).unwrap();
    answers.push(joined.into());
    for filter in [doc! {}, doc! {"a": 3}, doc! {"b": 3}] {
        answers.push(Bson::from(
            query::count(state, count(filter)).unwrap() as i64
        ));
    }
    for request in [
        distinct("a", doc! {}),
        distinct("b", doc! {"a": {"$lt": 4}}),
    ] {
        let values = RawBson::Array(query::distinct(state, request).unwrap());
        answers.push(Bson::try_from(values).unwrap());
    }
    answers
}

#[test]
fn reads_return_the_same_results_on_a_map_and_on_a_snapshot() {
    let database = Database::with_forty(&[("a", doc! {"a": 1})]);
    let map = MapState::new(&catalog(), &forty());
    let found = answers(&map);
    assert_eq!(found, answers(&database.reader().snapshot()));
    let statistics = found[0].as_document().unwrap();
    let statistics = statistics.get_document("executionStats").unwrap();
    let keys = statistics.get_i32("totalKeysExamined").unwrap();
    assert_eq!(keys, 4, "by the index");
}

#[test]
fn a_cursor_pins_the_state_that_it_reads() {
    let map = MapState::new(&catalog(), &forty());
    let mut cursor = query::find(&map, FindRequest::new(namespace(), raw(&doc! {"a": 3}))).unwrap();
    assert!(cursor.next().unwrap().is_ok());
    let entries = Arc::downgrade(&map.entries);
    drop(map);
    assert_eq!(cursor.by_ref().map(Result::unwrap).count(), 3);
    drop(cursor);
    assert!(entries.upgrade().is_none(), "nobody reads it any more");
}

#[test]
fn writes_are_planned_over_a_map() {
    let map = MapState::new(&catalog(), &forty());
    let update = update_one(
        &doc! {"a": 3, "b": 1},
        RawBson::Document(raw(&doc! {"$set": {"c": 1}})),
    );
    let planner = WritePlanner::update(WriteOptions::new(namespace()), vec![update]);
    // A command of this edition shows its candidates.
    let mut planner = LegacyPlanner::new(planner.bulk, state_machine::Edition::Third);
    let mut environment = Environment {
        now_ms: 0,
        generate_id: &mut || unreachable!("nothing is put in"),
    };
    let step = planner.next(&mut environment).unwrap();
    assert!(matches!(step, LegacyStep::NeedSnapshot));
    planner.bulk.set_snapshot(&map);
    let LegacyStep::Propose(command) = planner.next(&mut environment).unwrap() else {
        panic!("there are documents to be changed");
    };
    let Operation::Update { candidates, .. } = &command.statements[0].operation else {
        panic!("it is an update");
    };
    assert_eq!(candidates[..], [RawBson::Int32(13), RawBson::Int32(33)]);
}

/// A storage fault is local to one member and stops its process. It must never be reported as an
/// error of the request, whichever stage it passes through.
#[test]
fn an_unreadable_key_is_reported_as_a_storage_fault() {
    let mut database = Database::new();
    let others = Namespace::new("test", "others");
    database.apply(Command::CreateCollection {
        namespace: others.clone(),
        options: raw(&doc! {}),
    });
    let index = raw(&doc! {"key": {"a": 1}, "name": "a"});
    database.create_index(index).unwrap();
    let snapshot = database.reader().snapshot();
    let without = |name: &Namespace| DamagedState {
        whole: MapState::new(snapshot.catalog(), &forty()),
        lost: keyspace::documents_prefix(snapshot.collection(name).unwrap().id).to_vec(),
    };
    let (state, joined) = (without(&namespace()), without(&others));
    let sorted = find(doc! {"b": 2}, doc! {"a": 1}, doc! {});
    let by_index = find(doc! {"a": 2}, doc! {}, doc! {});
    let group = [doc! {"$group": {"_id": "$a"}}];
    let join = [doc! {"$lookup": {
        "from": "others", "localField": "a", "foreignField": "b", "as": "found",
    }}];
    let failures = [
        rows(query::find(&state, sorted)).err(),
        rows(query::find(&state, by_index)).err(),
        rows(query::aggregate(&state, pipeline(&group))).err(),
        rows(query::aggregate(&joined, pipeline(&join))).err(),
        query::distinct(&state, distinct("b", doc! {})).err(),
        query::count(&state, count(doc! {"b": 2})).err(),
    ];
    for (position, failure) in failures.iter().enumerate() {
        let is_fault = matches!(failure, Some(QueryError::Storage(_)));
        assert!(is_fault, "{position}: {failure:?}");
    }
    assert!(rows(query::aggregate(&joined, pipeline(&group))).is_ok());
}

#[test]
fn distinct_fails_if_its_values_exceed_the_document_size_limit() {
    let long = |id: i32| doc! {"_id": id, "b": format!("{id}{}", "x".repeat(1 << 20))};
    let documents: Vec<Document> = (0..17).map(long).collect();
    let refused = |count: usize| {
        let map = MapState::new(&catalog(), &documents[..count]);
        query::distinct(&map, distinct("b", doc! {})).err()
    };
    assert!(refused(15).is_none());
    let error = refused(17).unwrap().to_string();
    assert!(error.contains("distinct too big"), "{error}");
}
