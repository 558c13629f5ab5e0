//! Finds the collections that got their names after the oplog had started, but before the dump
//! listed them. The dump has such a collection as it was after that entry, so earlier entries for the
//! name concern another collection, and must not change it.
//!
//! Only an entry with the dumped UUID counts as evidence. Without one, entries are applied by name,
//! because an oplog may come from a copy whose collections have other UUIDs.

use std::collections::BTreeMap;

use bson::RawDocument;

use super::text;

/// Where the oplog has a dumped collection, as far as it has been scanned.
enum Place {
    Unknown,
    AtDumpedName,
    /// Under another name, since the entry with this number.
    AwaySince(u64),
}

/// What the oplog says about the time at which the dump listed one database.
#[derive(Default)]
struct Listing {
    /// The number of the last entry that is known to precede it.
    follows: u64,
    /// The later entries that returned collections to their names. The listing may precede them.
    returns: Vec<(String, u64)>,
}

/// Examines the entries before the replay. They are numbered from 1.
pub(super) struct Scan {
    dumped: BTreeMap<String, (String, Place)>,
    listings: BTreeMap<String, Listing>,
    arrivals: Arrivals,
    scanned: u64,
}

impl Scan {
    /// `uuids` has the UUID of each dumped collection.
    pub fn new(uuids: BTreeMap<String, String>) -> Scan {
        let unplaced = |(name, uuid)| (name, (uuid, Place::Unknown));
        Scan {
            dumped: uuids.into_iter().map(unplaced).collect(),
            listings: BTreeMap::new(),
            arrivals: Arrivals::default(),
            scanned: 0,
        }
    }

    pub fn examine(&mut self, entry: &RawDocument) {
        self.scanned += 1;
        let number = self.scanned;
        let Some((name, uuid)) = named_by(entry) else {
            return;
        };
        if let Some(place) = renamed_from(entry).and_then(|from| self.place(from, &uuid)) {
            *place = Place::AwaySince(number);
        }
        let Some(place) = self.place(&name, &uuid) else {
            return;
        };
        let earlier = std::mem::replace(place, Place::AtDumpedName);
        let database = name.split('.').next().unwrap_or_default();
        let listing = self.listings.entry(database.to_owned()).or_default();
        match earlier {
            Place::AtDumpedName => {}
            Place::AwaySince(left) if listing.follows < left => {
                listing.returns.push((name, number));
            }
            // A database is listed at one time, so that follows the earlier returns too.
            Place::Unknown | Place::AwaySince(_) => {
                listing.follows = number;
                self.arrivals.entries.extend(listing.returns.drain(..));
                self.arrivals.entries.insert(name, number);
            }
        }
    }

    pub fn finish(self) -> Arrivals {
        self.arrivals
    }

    fn place(&mut self, name: &str, uuid: &str) -> Option<&mut Place> {
        let (dumped, place) = self.dumped.get_mut(name)?;
        (dumped == uuid).then_some(place)
    }
}

#[derive(Default)]
pub(super) struct Arrivals {
    /// For each name, the number of the entry that gave it to the dumped collection.
    entries: BTreeMap<String, u64>,
    replayed: u64,
}

impl Arrivals {
    /// Whether the replay has not yet reached the dumped collection of this name.
    pub fn awaits(&self, name: &str) -> bool {
        self.entries.get(name).is_some_and(|it| *it > self.replayed)
    }

    /// Notes that an entry has been replayed.
    pub fn pass(&mut self) {
        self.replayed += 1;
    }

    /// The dumped collections are dropped too, so the oplog has to create them again.
    pub fn drop_database(&mut self, database: &str) {
        self.entries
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
