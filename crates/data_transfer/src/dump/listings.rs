//! Compares listings of a catalog that changes during a dump. Documents are read by name, so a
//! rename must never go unnoticed: the old name would be dumped as empty.

use std::collections::BTreeMap;

use bson::rawdoc;

use super::catalog::{self, Collection};
use crate::TransferError;
use crate::member::Member;

/// Whether a collection has another name in the second listing. In between, it may have had a third
/// name, which neither listing has. One that went missing during the second may have been renamed.
pub(super) fn has_renames(before: &[Collection], after: &[Collection]) -> bool {
    let names: BTreeMap<_, _> = (before.iter())
        .filter_map(|it| Some((it.lasting_uuid()?, it.key())))
        .collect();
    after.iter().any(|it| {
        let earlier = it.lasting_uuid().and_then(|uuid| names.get(uuid));
        earlier.is_some_and(|name| *name != it.key() || it.is_unsettled)
    })
}

/// Whether each name belongs to the same collection in both listings.
pub(super) fn has_same_collections(before: &[Collection], after: &[Collection]) -> bool {
    let is_same = |(a, b): (&Collection, &Collection)| a.key() == b.key() && a.uuid() == b.uuid();
    before.len() == after.len() && before.iter().zip(after).all(is_same)
}

/// The namespaces in which two listings differ, and what happened to each.
pub(super) fn differences(before: &[Collection], after: &[Collection]) -> Vec<(String, Change)> {
    let mut found = Vec::new();
    let mut note =
        |it: &Collection, change| found.push((format!("{}.{}", it.database, it.name), change));
    for collection in after {
        match position(before, collection) {
            _ if collection.is_unsettled => note(collection, Change::Removed),
            Ok(place) if before[place] == *collection => {}
            Ok(place) if before[place].uuid() != collection.uuid() => {
                note(collection, Change::Replaced)
            }
            Ok(_) => note(collection, Change::Redefined),
            Err(_) => note(collection, Change::Created),
        }
    }
    for collection in before.iter().filter(|it| position(after, it).is_err()) {
        note(collection, Change::Removed);
    }
    found
}

pub(super) enum Change {
    Created,
    Redefined,
    Removed,
    Replaced,
}

/// Adds the collections that only the earlier listing has, because the snapshot between the two may
/// have them too. Returns a warning for each difference.
pub(super) fn unite(before: Vec<Collection>, after: &mut Vec<Collection>) -> Vec<String> {
    let warning = |(name, change)| {
        let maybe_empty = "it is dumped as empty if the snapshot lacks it";
        let (what, effect) = match change {
            Change::Created => ("created", maybe_empty),
            Change::Removed => ("dropped or renamed", maybe_empty),
            Change::Replaced => (
                "replaced",
                "it is dumped as empty if the snapshot lacks it, and its options and indexes may be \
                 newer than its documents",
            ),
            Change::Redefined => (
                "redefined",
                "its options and indexes may be newer than its documents",
            ),
        };
        format!("{name} was {what} while the dump began; {effect}")
    };
    let warnings = differences(&before, after)
        .into_iter()
        .map(warning)
        .collect();
    for collection in after.iter_mut() {
        collection.is_unsettled |= position(&before, collection).is_err();
    }
    for mut collection in before {
        collection.is_unsettled = true;
        match position(after, &collection) {
            Ok(place) if after[place].is_unsettled => after[place] = collection,
            Ok(place) => after[place].is_unsettled = after[place].uuid() != collection.uuid(),
            Err(place) => after.insert(place, collection),
        }
    }
    warnings
}

/// Checks that a name which has just been read still belongs to the listed collection. Returns
/// `false` if that was dropped, and fails if it has another name.
pub(super) fn still_has_name(
    member: &mut Member,
    collection: &Collection,
) -> Result<bool, TransferError> {
    let ((database, name), Some(uuid)) = (collection.key(), collection.uuid()) else {
        return Ok(true);
    };
    if catalog::names_by_uuid(member, database, rawdoc! { "name": name })?.contains_key(uuid) {
        return Ok(true);
    }
    match catalog::names_by_uuid(member, database, rawdoc! {})?.get(uuid) {
        Some(now) => Err(TransferError::Interrupted(format!(
            "{database}.{name} was renamed to {now}"
        ))),
        None => Ok(false),
    }
}

fn position(listing: &[Collection], wanted: &Collection) -> Result<usize, usize> {
    listing.binary_search_by_key(&wanted.key(), Collection::key)
}

#[cfg(test)]
mod tests {
    use bson::doc;

    use super::*;
    use crate::dump_format::Metadata;

    fn listing(rows: &[(&str, &str)]) -> Vec<Collection> {
        let collection = |&(name, uuid): &(&str, &str)| Collection {
            database: "d".to_owned(),
            name: name.to_owned(),
            metadata: Some(Metadata {
                collection: name.to_owned(),
                kind: "collection".to_owned(),
                options: if name == "tmp" {
                    doc! { "temp": true }
                } else {
                    doc! {}
                },
                indexes: Vec::new(),
                search_indexes: Vec::new(),
                uuid: Some(uuid.to_owned()),
                next_number: None,
            }),
            source: None,
            is_unsettled: false,
        };
        rows.iter().map(collection).collect()
    }

    #[test]
    fn differing_listings_give_every_name_that_the_snapshot_may_have() {
        let before = listing(&[("a", "1"), ("gone", "2"), ("out", "3"), ("tmp", "4")]);
        let mut after = listing(&[("a", "1"), ("new", "5"), ("out", "4")]);
        assert!(!has_renames(&before, &after));
        assert!(has_renames(&before, &listing(&[("b", "1")])));
        let mut missed = before.clone();
        missed[0].is_unsettled = true;
        assert!(has_renames(&before, &missed));
        let warnings = unite(before, &mut after);
        let all = [
            ("a", "1"),
            ("gone", "2"),
            ("new", "5"),
            ("out", "4"),
            ("tmp", "4"),
        ];
        let unsettled = after
            .iter_mut()
            .map(|it| std::mem::take(&mut it.is_unsettled));
        assert_eq!(Vec::from_iter(unsettled), [false, true, true, true, true]);
        assert_eq!(after, listing(&all));
        let starts: Vec<_> = warnings
            .iter()
            .filter_map(|it| it.split(" while").next())
            .collect();
        let expected = [
            "d.new was created",
            "d.out was replaced",
            "d.gone was dropped or renamed",
            "d.tmp was dropped or renamed",
        ];
        assert_eq!(starts, expected);
    }
}
