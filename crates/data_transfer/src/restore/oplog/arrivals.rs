//! Finds the collections that got their names after the oplog had started, but before the dump
//! listed them. The dump has such a collection as it was after that entry, so earlier entries for the
//! name concern another collection, and must not change it.
//!
//! Only an entry with the dumped UUID counts as evidence. Without one, entries are applied by name,
//! because an oplog may come from a copy whose collections have other UUIDs.

use std::collections::BTreeMap;

use bson::RawDocument;

use super::text;

/// The UUID of each dumped collection whose `create` or `renameCollection` is still to come.
#[derive(Default)]
pub(super) struct Arrivals {
    awaited: BTreeMap<String, String>,
}

impl Arrivals {
    /// Examines the next entry before the replay. `dumped` has the UUID of each dumped collection
    /// that no entry has created or renamed so far.
    pub fn scan(&mut self, entry: &RawDocument, dumped: &mut BTreeMap<String, String>) {
        let Some((name, uuid)) = named_by(entry) else {
            return;
        };
        // If it leaves its name and returns, the dump may have read it before that.
        if let Some(from) = renamed_from(entry)
            && dumped.get(from) == Some(&uuid)
        {
            dumped.remove(from);
        }
        if dumped.get(&name) == Some(&uuid) {
            self.awaited.extend(dumped.remove_entry(&name));
        }
    }

    /// Whether the replay has not yet reached the dumped collection of this name.
    pub fn awaits(&self, name: &str) -> bool {
        self.awaited.contains_key(name)
    }

    /// Notes that an entry has been replayed.
    pub fn pass(&mut self, entry: &RawDocument) {
        if let Some((name, uuid)) = named_by(entry)
            && self.awaited.get(&name) == Some(&uuid)
        {
            self.awaited.remove(&name);
        }
    }

    /// The dumped collections are dropped too, so the oplog has to create them again.
    pub fn drop_database(&mut self, database: &str) {
        self.awaited
            .retain(|name, _| name.split('.').next() != Some(database));
    }
}

/// The name that an entry gives to a collection, and that collection's UUID in hexadecimal.
pub(super) fn named_by(entry: &RawDocument) -> Option<(String, String)> {
    if text(entry, "op") != "c" {
        return None;
    }
    let object = entry.get_document("o").ok()?;
    let (database, _) = text(entry, "ns").split_once('.')?;
    let name = match object.iter().next()?.ok()? {
        (verb, name) if verb == "create" => format!("{database}.{}", name.as_str()?),
        (verb, _) if verb == "renameCollection" => text(object, "to").to_owned(),
        _ => return None,
    };
    Some((name, uuid_of(entry)?))
}

pub(super) fn renamed_from(entry: &RawDocument) -> Option<&str> {
    let object = entry.get_document("o").ok()?;
    object.get_str("renameCollection").ok()
}

pub(super) fn uuid_of(entry: &RawDocument) -> Option<String> {
    Some(hex::encode(entry.get_binary("ui").ok()?.bytes))
}
