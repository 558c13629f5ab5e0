//! An in-memory source that keeps its full history, and may make a random write when it is read.

use std::collections::BTreeMap;

use bson::{RawDocument, RawDocumentBuf, doc, rawdoc};
use parking_lot::Mutex;
use splitmix::Random;
use state_machine::Namespace;

use crate::change::{Change, Id, Kind, Position, Time};
use crate::definition::{Definition, Identity, Shape};
use crate::endpoints::{Found, Polled, ReadAt, Scan, Scope, Source, Stream, Visitor};
use crate::{Error, Result};

const NAMES: [&str; 4] = ["a", "b", "c", "excluded"];

pub(super) type State = BTreeMap<Namespace, Collection>;

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Collection {
    pub identity: Identity,
    /// Whether the collection has an index, which rejects documents with the field `unindexable`.
    pub has_index: bool,
    /// The documents in natural order.
    pub documents: Vec<RawDocumentBuf>,
}

#[derive(Clone, Copy)]
pub(super) struct Behaviour {
    /// Whether the source drops, renames and indexes collections. This also enables capped
    /// collections, whose writes are not applied atomically.
    pub changes_catalog: bool,
    pub loses_snapshots: bool,
}

pub(super) struct ModelSource(Mutex<History>);

struct History {
    random: Random,
    behaviour: Behaviour,
    is_writing: bool,
    /// Every state that the source has had, indexed by cluster time.
    states: Vec<State>,
    changes: Vec<Change>,
}

struct ModelStream<'a> {
    source: &'a ModelSource,
    next: usize,
}

impl Collection {
    pub fn position(&self, id: &Id) -> Option<usize> {
        self.documents
            .iter()
            .position(|it| Id::of(it).as_ref() == Some(id))
    }

    pub fn is_indexable(&self) -> bool {
        self.documents.iter().all(|it| is_indexable(it))
    }
}

pub(super) fn is_indexable(document: &RawDocument) -> bool {
    document.get_bool("unindexable").is_err()
}

impl ModelSource {
    pub fn new(seed: u64, behaviour: Behaviour) -> ModelSource {
        let mut history = History {
            random: Random::new(seed),
            behaviour,
            is_writing: true,
            states: vec![State::new()],
            changes: Vec::new(),
        };
        (0..30).for_each(|_| history.write());
        ModelSource(Mutex::new(history))
    }

    pub fn stop_writes(&self) {
        self.0.lock().is_writing = false;
    }

    pub fn selected_state(&self) -> State {
        selected(self.0.lock().latest())
    }

    pub fn has_had(&self, state: &State) -> bool {
        // Ignore empty collections, because the target creates a collection just before the
        // transaction that first writes to it.
        let filled = |mut state: State| {
            state.retain(|_, it| !it.documents.is_empty());
            state
        };
        let state = filled(state.clone());
        self.0
            .lock()
            .states
            .iter()
            .rev()
            .any(|it| filled(selected(it)) == state)
    }

    fn advance(&self) -> parking_lot::MutexGuard<'_, History> {
        let mut history = self.0.lock();
        if history.is_writing && history.random.chance(1, 4) {
            history.write();
        }
        history
    }
}

fn selected(state: &State) -> State {
    let mut state = state.clone();
    state.retain(|name, _| name.collection != "excluded");
    state
}

impl History {
    fn latest(&self) -> &State {
        self.states.last().expect("never empty")
    }

    fn now(&self) -> Time {
        Time(self.states.len() as u64 - 1)
    }

    fn name(&mut self) -> Namespace {
        Namespace::new("db", NAMES[self.random.index(NAMES.len())])
    }

    fn emit(&mut self, namespace: &Namespace, kind: Kind) {
        self.changes.push(Change {
            token: rawdoc! { "next": self.changes.len() as i64 + 1 },
            time: Time(self.states.len() as u64),
            namespace: namespace.clone(),
            kind,
        });
    }

    /// Makes one random catalog change or transaction.
    fn write(&mut self) {
        let mut state = self.latest().clone();
        if self.behaviour.changes_catalog && self.random.chance(1, 5) {
            self.change_catalog(&mut state);
        } else {
            for _ in 0..=self.random.below(4) {
                self.change_document(&mut state);
            }
        }
        self.states.push(state);
    }

    fn change_catalog(&mut self, state: &mut State) {
        let (name, to) = (self.name(), self.name());
        let Some(collection) = state.get_mut(&name) else {
            return;
        };
        match self.random.below(12) {
            0 => {
                state.clear();
                self.emit(&Namespace::new("db", ""), Kind::DropDatabase);
            }
            1..=2 => {
                state.remove(&name);
                self.emit(&name, Kind::Drop);
            }
            3..=6 if name != to => {
                let moved = state.remove(&name).expect("found above");
                state.insert(to.clone(), moved);
                self.emit(&name, Kind::Rename { to });
            }
            _ => {
                collection.has_index = !collection.has_index && collection.is_indexable();
                self.emit(&name, Kind::Modify);
            }
        }
    }

    fn change_document(&mut self, state: &mut State) {
        let name = self.name();
        let collection = state.entry(name.clone()).or_insert_with(|| {
            let uuid = Some(self.changes.len().to_be_bytes().to_vec());
            self.emit(&name, Kind::Create { uuid: uuid.clone() });
            let is_capped = self.behaviour.changes_catalog && self.random.chance(1, 4);
            Collection {
                identity: Identity {
                    uuid,
                    shape: if is_capped {
                        Shape::Capped
                    } else {
                        Shape::Ordinary
                    },
                    is_followed: true,
                    fixed_options: String::new(),
                },
                has_index: false,
                documents: Vec::new(),
            }
        });
        let mut document =
            rawdoc! { "_id": self.random.below(8) as i32, "version": self.changes.len() as i32 };
        if !collection.has_index && self.random.chance(1, 6) {
            document.append(bson::raw::cstr!("unindexable"), true);
        }
        let id = Id::of(&document).expect("it has one");
        let kind = match collection.position(&id) {
            None => {
                collection.documents.push(document);
                Kind::Insert(id)
            }
            Some(position) if self.random.chance(1, 3) => {
                collection.documents.remove(position);
                Kind::Delete(id)
            }
            Some(position) => {
                collection.documents[position] = document;
                Kind::Update(id)
            }
        };
        self.emit(&name, kind);
    }
}

impl Source for ModelSource {
    fn now(&self) -> Result<Time> {
        Ok(self.advance().now())
    }

    fn is_selected(&self, namespace: &Namespace) -> bool {
        !matches!(&*namespace.collection, "excluded" | "")
    }

    /// Not a snapshot: the source can change between the listings of two names.
    fn list(&self, scope: &Scope) -> Result<Vec<Definition>> {
        let names = NAMES.iter().map(|it| Namespace::new("db", *it));
        let define = |namespace: Namespace| {
            let collection = self.advance().latest().get(&namespace)?.clone();
            Some(Definition {
                namespace,
                identity: collection.identity,
                options: doc! {},
                indexes: collection.has_index.then(|| doc! {}).into_iter().collect(),
                search_indexes: Vec::new(),
                unsupported: Vec::new(),
                notes: Vec::new(),
            })
        };
        Ok(names
            .filter(|it| scope.contains(it) && self.is_selected(it))
            .filter_map(define)
            .collect())
    }

    fn estimate(&self, _: &Namespace) -> Result<u64> {
        Ok(0)
    }

    /// Not a snapshot: the source can change between the reads of two documents.
    fn scan(&self, namespace: &Namespace, _: Scan<'_>, visit: Visitor<'_>) -> Result<()> {
        let Some(first) = self.advance().latest().get(namespace).cloned() else {
            return Ok(());
        };
        for id in first.documents.iter().filter_map(|it| Id::of(it)) {
            let current = self.advance().latest().get(namespace).cloned();
            let current = current.filter(|it| it.identity == first.identity);
            let current =
                current.ok_or_else(|| Error::CursorLost("dropped or renamed".to_owned()))?;
            if let Some(position) = current.position(&id) {
                visit(&[&current.documents[position]])?;
            }
        }
        Ok(())
    }

    fn lookup(&self, namespace: &Namespace, ids: &[&Id], at: ReadAt, _: usize) -> Result<Found> {
        let mut history = self.advance();
        // A model transaction has at most four documents, so it always fits a limit of 4, and may
        // exceed a limit of 2.
        if ids.len()
            > if history.behaviour.loses_snapshots {
                2
            } else {
                4
            }
        {
            return Err(Error::TooLarge);
        }
        let has_snapshot = !history.behaviour.loses_snapshots || history.random.chance(1, 2);
        let (time, is_snapshot) = match at {
            ReadAt::Snapshot(time) if has_snapshot => (time.0, true),
            ReadAt::Snapshot(time) | ReadAt::After(time) => {
                let now = history.now();
                (history.random.within(time.0..now.0 + 1), false)
            }
        };
        let collection = history.states[time as usize].get(namespace);
        let find = |id: &&Id| Some(collection?.documents[collection?.position(id)?].clone());
        Ok(Found {
            documents: ids.iter().rev().filter_map(find).collect(),
            is_snapshot,
        })
    }

    fn watch(&self, from: &Position) -> Result<Box<dyn Stream + '_>> {
        let next = match from {
            Position::At(time) => self.0.lock().changes.partition_point(|it| it.time < *time),
            Position::After(token) => token.get_i64("next")? as usize,
        };
        Ok(Box::new(ModelStream { source: self, next }))
    }
}

impl Stream for ModelStream<'_> {
    /// A batch can end within a transaction.
    fn poll(&mut self) -> Result<Polled> {
        let mut history = self.source.advance();
        if history.is_writing
            && history.random.chance(1, 30)
            && self.next > 0
            && history.behaviour.loses_snapshots
        {
            return Err(Error::CursorLost("timed out".to_owned()));
        }
        let end = history
            .changes
            .len()
            .min(self.next + 1 + history.random.index(30));
        let changes = history.changes[self.next..end].to_vec();
        self.next = end;
        Ok(Polled {
            complete_until: changes
                .last()
                .map_or(history.now(), |it| it.time.previous()),
            token: Some(rawdoc! { "next": end as i64 }),
            source_time: history.now(),
            changes,
        })
    }
}
