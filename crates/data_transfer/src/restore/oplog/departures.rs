//! Finds the dumped collections that the oplog renames, and that the dump may have read too late.
//!
//! A dump reads by name. After a rename it finds no documents, or those of a *successor*: a later
//! collection of that name. The replay gives the new name to these, so the renamed collection's own
//! documents are missing. Nothing records when a dump read a collection, so each such rename gets a
//! warning. It is an error if the dump evidently has a successor: the oplog creates the name again,
//! and inserts the very documents that the dump has first and last. So it is if the dump has no
//! documents, although the oplog shows that the collection got its dumped name with some.

use std::collections::{BTreeMap, BTreeSet};

use bson::RawDocument;
use document::key_encoding::id_key;
use xxhash_rust::xxh3::xxh3_64;

use super::arrivals::{Arrivals, named_by, renamed_from, uuid_of};
use super::{Server, text};

/// The hashes of the first and the last document of a dumped collection.
#[derive(Clone, Copy)]
pub(crate) struct Ends([u64; 2]);

impl Ends {
    /// The ends of a collection that has `document` after those of `earlier`.
    pub fn after(earlier: Option<Ends>, document: &RawDocument) -> Ends {
        let last = xxh3_64(document.as_bytes());
        Ends([earlier.map_or(last, |ends| ends.0[0]), last])
    }
}

struct Dumped {
    uuid: String,
    ends: Option<Ends>,
    is_created_in_oplog: bool,
    has_left: bool,
    /// The UUID of the latest successor, and the ends that the oplog has not inserted into it.
    successor: Option<(String, Vec<u64>)>,
    is_successor_dumped: bool,
}

struct Empty {
    dumped_name: String,
    /// The hashed `_id` of each document that it had before that name, and that is not deleted.
    earlier_ids: BTreeSet<u64>,
}

/// What the oplog says about the names of the dumped collections.
pub(super) struct Departures {
    dumped: BTreeMap<String, Dumped>,
    /// The dumped name of each renamed collection that still exists, by its current name.
    renamed: BTreeMap<String, String>,
    /// The collections that are dumped without documents, by UUID.
    empty: BTreeMap<String, Empty>,
}

impl Departures {
    pub fn new(server: &dyn Server) -> Departures {
        let ends = server.dumped_ends();
        let mut empty = BTreeMap::new();
        let dumped = server.dumped_uuids().into_iter().map(|(name, uuid)| {
            if !ends.contains_key(&name) {
                let (dumped_name, earlier_ids) = (name.clone(), BTreeSet::new());
                empty.insert(
                    uuid.clone(),
                    Empty {
                        dumped_name,
                        earlier_ids,
                    },
                );
            }
            let collection = Dumped {
                uuid,
                ends: ends.get(&name).copied(),
                is_created_in_oplog: false,
                has_left: false,
                successor: None,
                is_successor_dumped: false,
            };
            (name, collection)
        });
        Departures {
            dumped: dumped.collect(),
            renamed: BTreeMap::new(),
            empty,
        }
    }

    /// Examines the next operation of the replay.
    pub fn pass(&mut self, operation: &RawDocument, arrivals: &Arrivals) {
        let (Ok(object), namespace) = (operation.get_document("o"), text(operation, "ns")) else {
            return;
        };
        match text(operation, "op") {
            "i" => {
                self.note_insert(namespace, operation, object);
                self.note_document(operation, object, arrivals);
            }
            "u" => {
                if let Ok(selector) = operation.get_document("o2") {
                    self.note_document(operation, selector, arrivals);
                }
            }
            "d" => {
                if let Some((empty, id)) = self.written_empty(operation, object) {
                    empty.earlier_ids.remove(&id);
                }
            }
            "c" => {
                self.note_drop(namespace.trim_end_matches("$cmd"), object);
                self.note_name(operation, arrivals);
            }
            _ => {}
        }
    }

    /// Notes that the document with the `_id` of `named` exists after an operation.
    fn note_document(&mut self, operation: &RawDocument, named: &RawDocument, arrivals: &Arrivals) {
        if let Some((empty, id)) = self.written_empty(operation, named)
            && arrivals.awaits(&empty.dumped_name)
        {
            empty.earlier_ids.insert(id);
        }
    }

    /// The collection that an operation writes, if it is dumped as empty, and the hashed `_id`.
    fn written_empty(
        &mut self,
        operation: &RawDocument,
        document: &RawDocument,
    ) -> Option<(&mut Empty, u64)> {
        let empty = self.empty.get_mut(&uuid_of(operation)?)?;
        Some((empty, xxh3_64(&id_key(document.get("_id").ok()??))))
    }

    fn note_insert(&mut self, namespace: &str, operation: &RawDocument, document: &RawDocument) {
        if let Some(dumped) = self.dumped.get_mut(namespace)
            && let Some((uuid, unseen)) = &mut dumped.successor
            && uuid_of(operation).as_ref() == Some(uuid)
        {
            let inserted = xxh3_64(document.as_bytes());
            unseen.retain(|end| *end != inserted);
            dumped.is_successor_dumped |= unseen.is_empty();
        }
    }

    /// `prefix` is the command's database, with a dot.
    fn note_drop(&mut self, prefix: &str, command: &RawDocument) {
        match command.iter().next() {
            Some(Ok((verb, _))) if verb == "drop" => {
                self.renamed
                    .remove(&format!("{prefix}{}", text(command, "drop")));
            }
            Some(Ok((verb, _))) if verb == "dropDatabase" => {
                self.renamed.retain(|name, _| !name.starts_with(prefix));
            }
            _ => {}
        }
    }

    fn note_name(&mut self, operation: &RawDocument, arrivals: &Arrivals) {
        let Some((name, uuid)) = named_by(operation) else {
            return;
        };
        let from = renamed_from(operation);
        if let Some(from) = from {
            // The rename drops the collection that had its target's name.
            self.renamed.remove(&name);
            let mut dumped_name = self.renamed.remove(from);
            if let Some(source) = self.dumped.get_mut(from).filter(|it| it.uuid == uuid)
                && !arrivals.awaits(from)
            {
                source.has_left = true;
                dumped_name = Some(from.to_owned());
            }
            self.renamed
                .extend(dumped_name.map(|it| (name.clone(), it)));
        }
        let Some(dumped) = self.dumped.get_mut(&name) else {
            return;
        };
        if !dumped.has_left && dumped.uuid == uuid {
            dumped.is_created_in_oplog = from.is_none();
        } else if dumped.has_left && from.is_none() {
            dumped.successor = dumped.ends.map(|ends| (uuid, ends.0.to_vec()));
        }
    }

    /// Reports the renamed collections, after the replay.
    pub fn report(&self, missing: &mut Vec<String>, warnings: &mut Vec<String>) {
        for (current, name) in &self.renamed {
            let dumped = &self.dumped[name];
            match self.empty.get(&dumped.uuid) {
                // The oplog has all of its documents.
                Some(_) if dumped.is_created_in_oplog => {}
                // The replay has dropped its earlier name, because the dump seemed to have it.
                Some(empty) if !empty.earlier_ids.is_empty() => missing.push(format!(
                    "the documents of {name}: it was renamed during the dump, which has none"
                )),
                _ if dumped.is_successor_dumped => missing.push(format!(
                    "the documents that {name} had when it was renamed to {current}: the dump has \
                     those of the next collection of that name"
                )),
                _ if current == name => warnings.push(format!(
                    "the oplog renames {name} and renames it back; if the dump read it in between, \
                     it lacks its documents"
                )),
                _ => warnings.push(format!(
                    "the oplog renames {name} to {current}; if the dump read {name} after that, \
                     {current} lacks its documents"
                )),
            }
        }
    }
}
