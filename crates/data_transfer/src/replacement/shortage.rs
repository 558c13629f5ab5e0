//! Chooses the collections that are replaced in place because a second copy does not fit.
//!
//! A wrong choice loses a collection, so any doubt means staging, which fails harmlessly. The whole
//! input must have been measured, every member must answer, and the whole run must leave a margin
//! on each. Only the writes of other clients are beyond this estimate.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bson::raw::cstr;
use bson::{RawDocument, RawDocumentBuf, rawdoc};
use client::{Access, Backoff, Client, ClientError, Connection, integer};
use state_machine::Namespace;

use super::Contents;
use super::room::Space;
use crate::target_catalog::for_restore;

/// The space above the reserve for the WAL and the change history, which are freed by segments.
const MARGIN_BYTES: i64 = 48 << 20;
/// An estimated size may be too low by itself divided by this.
const ERROR_DIVISOR: i64 = 16;
/// The change history grows or shrinks to the disk's size divided by this.
const HISTORY_DIVISOR: i64 = 20;
/// The size of an entry of the `_id` index, if no old collection shows it.
const ID_ENTRY_BYTES: u64 = 32;
const TIMEOUT: Duration = Duration::from_secs(10);

/// The targets to replace in place; `None` if the run does not clearly fit even so.
pub(super) fn choose(
    client: &mut Client,
    access: &Access,
    targets: &BTreeMap<Namespace, Contents>,
) -> Option<BTreeSet<Namespace>> {
    let is_large = |contents: &Contents| {
        contents
            .bytes()
            .is_some_and(|bytes| bytes.cast_signed() > MARGIN_BYTES / 2)
    };
    let (large, _) = targets.iter().find(|(_, contents)| is_large(contents))?;
    let budgets = on_members(client, access, |member| {
        let mut loads = Vec::new();
        for (name, contents) in targets {
            loads.push(Load::estimate(contents, &collection_stats(member, name)?)?);
        }
        Some(Budget {
            free: free_bytes(member, &large.database)?,
            loads,
        })
    })?;
    let names = Vec::from_iter(targets.keys());
    Some(
        decide(&budgets)?
            .into_iter()
            .map(|number| names[number].clone())
            .collect(),
    )
}

/// Waits, for at most `--wait`, until every member has the margin and room to start loading `bytes`.
/// Returns whether they have.
pub(super) fn wait_for_members(
    client: &mut Client,
    access: &Access,
    database: &str,
    bytes: i64,
) -> bool {
    // With more free space than this, a member is in no hurry to reclaim the rest.
    let needed = MARGIN_BYTES + bytes.min(MARGIN_BYTES);
    let has_room =
        |member: &mut Connection| free_bytes(member, database).filter(|free| *free >= needed);
    let mut backoff = Backoff::begin(access);
    while on_members(client, access, has_room).is_none() {
        if !backoff.pause(&"a member is unreachable, or has not freed enough space yet") {
            return false;
        }
    }
    true
}

/// The stored bytes of one target on one member.
struct Load {
    old: i64,
    new: i64,
    is_interleaved: bool,
}

impl Load {
    /// `old` is the reply to `collStats`.
    fn estimate(contents: &Contents, old: &RawDocument) -> Option<Load> {
        let size = contents.size.as_ref().filter(|_| !contents.has_oplog)?;
        let field = |name| integer(old, name).unwrap_or(0);
        let mut scale = size.bytes as f64 / field("size").max(1) as f64;
        if field("count") > 0 {
            scale = scale.max(size.documents as f64 / field("count") as f64);
        }
        let old_indexes = old
            .get_document("indexSizes")
            .ok()
            .filter(|_| field("size") > 0);
        let scaled = |name: &str| Some((integer(old_indexes?, name)? as f64 * scale) as u64);
        let mut new =
            size.stored_bytes() + scaled("_id_").unwrap_or(size.documents * ID_ENTRY_BYTES);
        for name in contents.index_names.iter().filter(|name| *name != "_id_") {
            // An unknown index may cover the whole of each document.
            new += scaled(name).unwrap_or(size.bytes);
        }
        let new = new.cast_signed();
        Some(Load {
            old: field("storageSize") + field("totalIndexSize"),
            new: new + new / ERROR_DIVISOR,
            is_interleaved: size.is_interleaved,
        })
    }

    fn growth(&self) -> i64 {
        (self.new - self.old).max(0)
    }
}

/// One member's free bytes, and the targets in order.
struct Budget {
    free: i64,
    loads: Vec<Load>,
}

/// The numbers of the loads to run in place. The result holds for any order of the loads.
fn decide(budgets: &[Budget]) -> Option<BTreeSet<usize>> {
    let mut chosen = BTreeSet::new();
    for Budget { free, loads } in budgets {
        let growth: i64 = loads.iter().map(Load::growth).sum();
        for (number, load) in loads.iter().enumerate() {
            let beside_others = free - (growth - load.growth());
            if load.old > 0 && load.new + load.new.min(MARGIN_BYTES) > beside_others {
                chosen.insert(number);
            }
        }
    }
    let fits = |Budget { free, loads }: &Budget| {
        let (mut needed, mut overlapping) = (MARGIN_BYTES, 0);
        for (number, load) in loads.iter().enumerate() {
            let is_in_place = chosen.contains(&number);
            overlapping += usize::from(load.is_interleaved && is_in_place);
            // Both copies of an interleaved collection can exist during a load in place.
            needed += if load.is_interleaved && !is_in_place {
                load.new
            } else {
                load.growth()
            };
        }
        needed <= *free && overlapping <= 1
    };
    budgets.iter().all(fits).then_some(chosen)
}

/// The answers of all members, or `None` if one has none.
fn on_members<T>(
    client: &mut Client,
    access: &Access,
    ask: impl Fn(&mut Connection) -> Option<T>,
) -> Option<Vec<T>> {
    let hello = client.run("admin", &rawdoc! { "hello": 1 }).ok()?;
    // Only this command lists hidden members, but it needs a privilege.
    let status = client
        .run("admin", &rawdoc! { "replSetGetStatus": 1 })
        .unwrap_or_else(|_| rawdoc! {});
    let lists = [
        hello.get_array("hosts"),
        hello.get_array("passives"),
        status.get_array("members"),
    ];
    let rows = lists.into_iter().flatten().flatten().flatten();
    let is_arbiter = |row: &RawDocument| row.get_str("stateStr").is_ok_and(|it| it == "ARBITER");
    let mut others: BTreeSet<&str> = rows
        .filter(|row| !row.as_document().is_some_and(is_arbiter))
        .filter_map(|row| {
            row.as_str()
                .or_else(|| row.as_document()?.get_str("name").ok())
        })
        .collect();
    others.remove(hello.get_str("me").unwrap_or_default());
    let mut answers = vec![ask(client.primary().ok()?)?];
    for address in others {
        answers.push(ask(&mut access.enter(address, TIMEOUT, TIMEOUT).ok()?)?);
    }
    Some(answers)
}

/// The bytes above the reserve, once the change history has its share of the disk.
fn free_bytes(member: &mut Connection, database: &str) -> Option<i64> {
    let stats = statistics(member, database, rawdoc! { "dbStats": 1 })?;
    let usable = Space::parse(&stats)?.usable;
    // MongoDB does not shorten its oplog to make room.
    let history = collection_stats(member, &Namespace::new("local", "oplog.rs"))
        .filter(|oplog| oplog.get_document("wiredTiger").is_err())
        .and_then(|oplog| integer(&oplog, "storageSize"));
    let share = integer(&stats, "fsTotalSize")? / HISTORY_DIVISOR;
    (usable > 0).then(|| usable + history.unwrap_or(0) - share)
}

fn collection_stats(member: &mut Connection, name: &Namespace) -> Option<RawDocumentBuf> {
    statistics(
        member,
        &name.database,
        rawdoc! { "collStats": &*name.collection },
    )
}

fn statistics(
    member: &mut Connection,
    database: &str,
    mut command: RawDocumentBuf,
) -> Option<RawDocumentBuf> {
    command.append(
        cstr!("$readPreference"),
        rawdoc! { "mode": "secondaryPreferred" },
    );
    match member.run(database, command.clone()) {
        Err(ClientError::Unauthorized { .. }) => member.run(database, for_restore(command)).ok(),
        reply => reply.ok(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Takes the free MiB of each member, and the old and new MiB of each collection.
    fn in_place(free: &[i64], loads: &[(i64, i64)], is_interleaved: bool) -> Option<Vec<usize>> {
        let load = |&(old, new): &(i64, i64)| Load {
            old: old << 20,
            new: new << 20,
            is_interleaved,
        };
        let budget = |free: &i64| Budget {
            free: *free << 20,
            loads: loads.iter().map(load).collect(),
        };
        decide(&Vec::from_iter(free.iter().map(budget))).map(Vec::from_iter)
    }

    #[test]
    fn a_drop_must_be_necessary_on_one_member_and_sufficient_on_all() {
        let same = (500, 500);
        assert_eq!(in_place(&[600], &[same], false), Some(vec![]));
        assert_eq!(in_place(&[600, 100], &[same], false), Some(vec![0]));
        assert_eq!(in_place(&[100, 10], &[same], false), None);
        assert_eq!(in_place(&[100], &[(500, 590)], false), None);
        assert_eq!(in_place(&[100], &[same, (0, 90)], false), None);
        assert_eq!(in_place(&[100], &[same, same], false), Some(vec![0, 1]));
        assert_eq!(in_place(&[100], &[same, same], true), None);
        assert_eq!(in_place(&[100], &[(9, 9), same], true), Some(vec![1]));
        assert_eq!(in_place(&[100], &[(40, 40), (40, 40), same], true), None);
    }
}
