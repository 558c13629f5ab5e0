//! Finds the oplog entries that no replay could apply to a dump. The dump has a time series as its
//! measurements, but MongoDB's oplog addresses buckets.

use std::collections::BTreeSet;

use bson::RawDocument;
use state_machine::catalog::time_series::BUCKETS_PREFIX;

use super::catalog::Collection;

pub(super) struct SeriesChanges {
    listed: BTreeSet<String>,
    /// The time series that the oplog has created, so that it has all their buckets.
    created: BTreeSet<String>,
}

impl SeriesChanges {
    pub fn new(collections: &[Collection]) -> SeriesChanges {
        let name = |it: &Collection| format!("{}.{}", it.database, it.name);
        SeriesChanges {
            listed: collections.iter().map(name).collect(),
            created: BTreeSet::new(),
        }
    }

    /// Follows an entry. Returns the time series that it changes, if a replay lacks its buckets.
    pub fn unreplayable(&mut self, entry: &RawDocument) -> Option<String> {
        let (database, collection) = entry.get_str("ns").ok()?.split_once('.')?;
        let has_flag = entry.get_bool("isTimeseries").unwrap_or(false);
        let series = |database: &str, collection: &str| {
            let name = collection.strip_prefix(BUCKETS_PREFIX);
            let name = name.or(has_flag.then_some(collection))?;
            Some(format!("{database}.{name}"))
        };
        let changed = match entry.get_str("op").ok()? {
            "i" | "u" | "d" => series(database, collection)?,
            "c" => {
                let command = entry.get_document("o").ok()?;
                let (verb, target) = command.iter().next()?.ok()?;
                let qualified = |name: &str| {
                    let (database, collection) = name.split_once('.')?;
                    series(database, collection)
                };
                match verb.as_str() {
                    "applyOps" => {
                        let mut entries = target.as_array()?.into_iter().flatten();
                        return entries.find_map(|it| self.unreplayable(it.as_document()?));
                    }
                    "create" => {
                        let name = series(database, target.as_str()?)?;
                        if !self.listed.contains(&name) {
                            self.created.insert(name);
                            return None;
                        }
                        name
                    }
                    "renameCollection" => {
                        let from = qualified(target.as_str()?)?;
                        let to = qualified(command.get_str("to").ok()?);
                        if self.created.remove(&from) {
                            self.created.extend(to);
                            return None;
                        }
                        to.unwrap_or(from)
                    }
                    _ => series(database, target.as_str()?)?,
                }
            }
            _ => return None,
        };
        (!self.created.contains(&changed)).then_some(changed)
    }
}

#[cfg(test)]
mod tests {
    use bson::{RawDocumentBuf, rawdoc};

    use super::*;

    fn write(op: &str, namespace: &str) -> RawDocumentBuf {
        rawdoc! { "op": op, "ns": namespace, "o": { "_id": 1 } }
    }

    fn command(object: RawDocumentBuf) -> RawDocumentBuf {
        rawdoc! { "op": "c", "ns": "d.$cmd", "o": object }
    }

    fn first_unreplayable(entries: &[RawDocumentBuf]) -> Option<String> {
        let mut changes = SeriesChanges {
            listed: BTreeSet::from(["d.listed".to_owned()]),
            created: BTreeSet::new(),
        };
        entries.iter().find_map(|it| changes.unreplayable(it))
    }

    #[test]
    fn every_change_of_a_dumped_time_series_is_found() {
        let buckets = "d.system.buckets.listed";
        for entry in [
            write("i", buckets),
            write("u", buckets),
            write("d", buckets),
            rawdoc! { "op": "i", "ns": "d.listed", "isTimeseries": true, "o": {} },
            command(rawdoc! { "applyOps": [write("i", "d.plain"), write("u", buckets)] }),
            command(rawdoc! { "create": "system.buckets.listed" }),
            command(rawdoc! { "collMod": "system.buckets.listed" }),
            command(rawdoc! { "createIndexes": "system.buckets.listed" }),
            command(rawdoc! { "drop": "system.buckets.listed" }),
            command(rawdoc! { "renameCollection": "d.system.buckets.tmp", "to": buckets }),
        ] {
            let found = first_unreplayable(std::slice::from_ref(&entry));
            assert_eq!(found.as_deref(), Some("d.listed"), "{entry:?}");
        }
    }

    #[test]
    fn other_collections_and_new_time_series_can_be_replayed() {
        let (scratch, target) = ("d.system.buckets.tmp", "d.system.buckets.listed");
        let entries = [
            write("n", ""),
            write("i", "d.plain"),
            command(rawdoc! { "dropDatabase": 1 }),
            command(rawdoc! { "renameCollection": "d.plain", "to": "d.other" }),
            command(rawdoc! { "create": "system.buckets.tmp" }),
            write("i", scratch),
            command(rawdoc! { "renameCollection": scratch, "to": target }),
            write("u", target),
        ];
        assert_eq!(first_unreplayable(&entries), None);
    }
}
