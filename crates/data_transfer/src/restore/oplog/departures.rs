//! Finds the dumped collections that the oplog renames, and that the dump may have read too late.
//!
//! A dump reads by name. After a rename it finds no documents, or those of a *successor*: a later
//! collection of that name. The replay would give the new name to these, and the renamed collection's
//! own documents would be missing without a sign. Nothing records when a dump read a collection, so
//! its first and last documents are the evidence: they are compared with those of each successor.

use std::collections::{BTreeMap, BTreeSet};

use bson::RawDocument;
use xxhash_rust::xxh3::xxh3_64;

use super::arrivals::{named_by, renamed_from, uuid_of};
use super::{Server, text};

/// The hashes of a document and of its `_id`.
#[derive(Clone, Copy, PartialEq)]
pub(crate) struct Sample {
    id: u64,
    document: u64,
}

/// The first and the last document of a dumped collection.
pub(crate) type Ends = [Sample; 2];

impl Sample {
    pub fn of(document: &RawDocument) -> Sample {
        let id = document.get("_id").ok().flatten();
        let id = id.map(|id| bson::rawdoc! { "_id": id.to_owned() });
        Sample {
            id: id.map_or(0, |id| xxh3_64(id.as_bytes())),
            document: xxh3_64(document.as_bytes()),
        }
    }
}

/// How a dumped collection got the name that the dump has for it.
#[derive(Clone, Copy, PartialEq)]
enum Origin {
    BeforeOplog,
    Created,
    Renamed,
}

struct Dumped {
    uuid: String,
    ends: Option<Ends>,
    origin: Origin,
    has_left: bool,
}

/// What the oplog says about the names of the dumped collections.
#[derive(Default)]
pub(super) struct Departures {
    dumped: BTreeMap<String, Dumped>,
    /// For each successor's UUID and each name that it took, whether the oplog gives it the first
    /// and the last document that the dump has under that name.
    successors: BTreeMap<String, BTreeMap<String, [bool; 2]>>,
}

impl Departures {
    pub fn new(server: &dyn Server) -> Departures {
        let dumped = server.dumped_uuids().into_iter().map(|(name, uuid)| {
            let collection = Dumped {
                uuid,
                ends: server.dumped_ends(&name),
                origin: Origin::BeforeOplog,
                has_left: false,
            };
            (name, collection)
        });
        Departures {
            dumped: dumped.collect(),
            successors: BTreeMap::new(),
        }
    }

    /// Examines the next entry before the replay.
    pub fn scan(&mut self, entry: &RawDocument) {
        let Some((name, uuid)) = named_by(entry) else {
            return;
        };
        let from = renamed_from(entry);
        let source = from.and_then(|from| self.dumped.get_mut(from));
        let moved = source.filter(|it| it.uuid == uuid).and_then(|source| {
            source.has_left = true;
            source.ends
        });
        let Some(dumped) = self.dumped.get_mut(&name) else {
            return;
        };
        match (dumped.has_left, dumped.uuid == uuid) {
            (false, true) => dumped.origin = from.map_or(Origin::Created, |_| Origin::Renamed),
            (true, false) => {
                // The dump may have read the successor twice, under its old name and under this one.
                let ends = dumped.ends.zip(moved);
                let has_end = |end: usize| ends.is_some_and(|(own, moved)| own[end] == moved[end]);
                let names = self.successors.entry(uuid).or_default();
                names.entry(name).or_insert([has_end(0), has_end(1)]);
            }
            _ => {}
        }
    }

    /// Examines an operation of the replay.
    pub fn pass(&mut self, operation: &RawDocument) {
        if self.successors.is_empty() {
            return;
        }
        let names = uuid_of(operation).and_then(|uuid| self.successors.get_mut(&uuid));
        let is_update = text(operation, "op") == "u";
        let written = operation.get_document(if is_update { "o2" } else { "o" });
        let (Some(names), Ok(written)) = (names, written) else {
            return;
        };
        let written = Sample::of(written);
        for (name, has_ends) in names {
            let ends = self.dumped[name].ends.into_iter().flatten();
            for (has_end, end) in has_ends.iter_mut().zip(ends) {
                // An update's entry does not show the resulting document.
                *has_end |= end == written || (is_update && end.id == written.id);
            }
        }
    }

    /// The documents that the dump lacks, as far as the replayed oplog shows.
    pub fn lost(&self) -> Vec<String> {
        let matches = self.successors.values().flatten();
        let replaced = matches.filter(|(_, has_ends)| **has_ends == [true; 2]);
        let replaced = BTreeSet::from_iter(replaced.map(|(name, _)| name));
        let replaced = replaced.into_iter().map(|name| {
            format!(
                "the documents that {name} had when it was renamed: the dump has those of the next \
                 collection of that name"
            )
        });
        // The replay has dropped the earlier name of such a collection, trusting the dump.
        let empty = self.left_empty(Origin::Renamed).map(|name| {
            format!(
                "the documents of {name}, if it had any: it was renamed during the dump, which has none"
            )
        });
        replaced.chain(empty).collect()
    }

    /// Not errors, because a collection that was really empty leaves the same dump.
    pub fn warnings(&self) -> impl Iterator<Item = String> {
        self.left_empty(Origin::BeforeOplog).map(|name| {
            format!(
                "the oplog renames {name}, which is empty in the dump; if the dump read it after \
                 that, its earlier documents are missing"
            )
        })
    }

    fn left_empty(&self, origin: Origin) -> impl Iterator<Item = &String> {
        let is_meant = move |it: &Dumped| it.has_left && it.ends.is_none() && it.origin == origin;
        let dumped = self.dumped.iter();
        dumped.filter_map(move |(name, it)| is_meant(it).then_some(name))
    }
}
