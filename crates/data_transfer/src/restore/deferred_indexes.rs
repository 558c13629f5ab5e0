//! Indexes that are built last: all indexes of a restore that replays an oplog, and those with
//! `prepareUnique`.
//!
//! Until the replay ends, documents are from different points in time: two may share a unique key,
//! and one may look expired although its TTL was extended later. During the replay, the oplog's
//! index operations therefore update the list of deferred indexes instead of the server.

use std::collections::BTreeMap;

use bson::{Bson, Document, doc};

use crate::legacy::{convert_index, has_lifetime_out_of_range};

/// Index specifications, by database and collection.
#[derive(Debug, Default)]
pub(super) struct DeferredIndexes {
    all: BTreeMap<(String, String), Vec<Document>>,
    /// The conversions of the oplog's old definitions.
    pub notices: Vec<String>,
}

impl DeferredIndexes {
    /// Adds an index, replacing any of the same name.
    pub fn add(&mut self, database: &str, collection: &str, index: Document) {
        let indexes = self.all.entry(key(database, collection)).or_default();
        indexes.retain(|known| known.get("name") != index.get("name"));
        indexes.push(index);
    }

    /// Applies an oplog command to the list. Returns the part that the server still has to run.
    pub fn follow(&mut self, database: &str, mut command: Document) -> Option<Document> {
        let (name, target) = command.iter().next()?;
        let (name, target) = (name.clone(), target.as_str().unwrap_or_default().to_owned());
        let collection = key(database, &target);
        match name.as_str() {
            "createIndexes" | "commitIndexBuild" => {
                // The command has either an `indexes` array, or one specification inline.
                let indexes = match command.remove("indexes") {
                    Some(Bson::Array(listed)) => listed,
                    _ => vec![Bson::Document(command.into_iter().skip(1).collect())],
                };
                for index in indexes.iter().filter_map(Bson::as_document) {
                    let converted = convert_index(index);
                    let notices = converted.notices.iter();
                    self.notices
                        .extend(notices.map(|it| format!("{database}.{target}: {it}")));
                    let Some(mut index) = converted.current else {
                        continue;
                    };
                    // The oplog omits the simple collation, but an index that is created without
                    // one inherits the collection's.
                    if !index.contains_key("collation") {
                        index.insert("collation", doc! { "locale": "simple" });
                    }
                    self.add(database, &target, index);
                }
                return None;
            }
            "dropIndexes" | "dropIndex" | "deleteIndexes" | "deleteIndex" => {
                if let Some(named) = command.get("index") {
                    let indexes = self.all.entry(collection).or_default();
                    indexes.retain(|index| !is_named(index, named));
                }
            }
            "collMod" => {
                // If only an oplog is restored, the index is on the server already.
                if let Ok(change) = command.get_document("index")
                    && self.change(&collection, change.clone())
                {
                    command.remove("index");
                }
            }
            "drop" => drop(self.all.remove(&collection)),
            "dropDatabase" => self.all.retain(|(of, _), _| of != database),
            "renameCollection" => {
                let split = |name: &str| name.split_once('.').map(|(of, name)| key(of, name));
                let to = command.get_str("to").ok().and_then(split);
                if let (Some(from), Some(to)) = (split(&target), to) {
                    let indexes = self.all.remove(&from).unwrap_or_default();
                    self.all.insert(to, indexes);
                }
            }
            _ => {}
        }
        Some(command)
    }

    /// The database, collection and specification of each index.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str, &Document)> {
        self.all
            .iter()
            .flat_map(|((database, collection), indexes)| {
                let indexes = indexes.iter();
                indexes.map(|index| (database.as_str(), collection.as_str(), index))
            })
    }

    /// Returns whether the list has the index.
    fn change(&mut self, collection: &(String, String), mut change: Document) -> bool {
        let Some(named) = change.remove("name").or(change.remove("keyPattern")) else {
            return false;
        };
        let mut is_listed = false;
        let indexes = self.all.get_mut(collection).into_iter().flatten();
        for index in indexes.filter(|index| is_named(index, &named)) {
            is_listed = true;
            for (option, value) in &change {
                match (option.as_str(), value) {
                    (_, Bson::Boolean(false)) => index.remove(option),
                    ("forceNonUnique", _) => index.remove("unique"),
                    _ => index.insert(option, value),
                };
            }
            if index.get_bool("unique").unwrap_or(false) {
                index.remove("prepareUnique");
            }
            if has_lifetime_out_of_range(index) {
                let converted = convert_index(index);
                let (database, name) = collection;
                let notices = converted.notices.iter();
                self.notices
                    .extend(notices.map(|it| format!("{database}.{name}: {it}")));
                if let Some(current) = converted.current {
                    *index = current;
                }
            }
        }
        is_listed
    }
}

fn key(database: &str, collection: &str) -> (String, String) {
    (database.to_owned(), collection.to_owned())
}

/// Whether `named` selects the index: by name, by key pattern, or as `*`.
fn is_named(index: &Document, named: &Bson) -> bool {
    match named {
        // `Document` equality ignores field order, which matters in a key pattern.
        Bson::Document(key) => index.get_document("key").is_ok_and(|it| it.iter().eq(key)),
        _ => named.as_str() == Some("*") || index.get("name") == Some(named),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lifetime_that_the_oplog_makes_too_long_is_removed() {
        let mut indexes = DeferredIndexes::default();
        indexes.add("a", "c", doc! { "name": "k", "expireAfterSeconds": 1 });
        let change = doc! { "name": "k", "expireAfterSeconds": 9_999_999_999_i64 };
        indexes.follow("a", doc! { "collMod": "c", "index": change });
        assert_eq!(
            indexes.iter().collect::<Vec<_>>(),
            [("a", "c", &doc! { "name": "k" })]
        );
        assert_eq!(indexes.notices.len(), 1);
    }

    #[test]
    fn oplog_commands_update_the_deferred_indexes() {
        let mut indexes = DeferredIndexes::default();
        for (database, collection) in [("a", "c"), ("a", "dropped"), ("a", "new"), ("b", "c")] {
            indexes.add(database, collection, doc! { "name": "old" });
        }
        indexes.follow("b", doc! { "dropDatabase": 1 });
        for (command, is_sent) in [
            (
                doc! { "createIndexes": "c", "name": "k", "key": { "k": 1 } },
                false,
            ),
            (
                doc! { "commitIndexBuild": "c", "indexes": [{ "name": "k", "key": { "k": -1 } }] },
                false,
            ),
            (
                doc! { "collMod": "c", "index": { "keyPattern": { "k": -1 }, "hidden": true } },
                true,
            ),
            (doc! { "dropIndexes": "c", "index": "old" }, true),
            (doc! { "drop": "dropped" }, true),
            (doc! { "renameCollection": "a.c", "to": "a.new" }, true),
        ] {
            assert_eq!(indexes.follow("a", command).is_some(), is_sent);
        }
        let left = doc! { "name": "k", "key": { "k": -1 }, "collation": { "locale": "simple" }, "hidden": true };
        assert_eq!(indexes.iter().collect::<Vec<_>>(), [("a", "new", &left)]);
    }
}
