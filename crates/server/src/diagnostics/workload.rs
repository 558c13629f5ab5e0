//! What all members know about the use of one database, for index advice.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bson::{RawArrayBuf, RawBsonRef, RawDocument, rawdoc};
use cold_sort::ColdSort;
use database::containment::blocking;
use database::wall_ms;
use document::raw;
use query::IndexUsage;
use query_statistics::Example;

use super::Diagnostics;

/// Identifies the request on the peer transport. Its body is a namespace, whose collection may be empty.
pub(super) const WORKLOAD: u8 = 16;
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// A member sends the examples of its most expensive shapes, up to this size.
const EXAMPLES_BYTES_MAX: usize = 512 << 10;

#[derive(Default)]
pub(crate) struct Workload {
    pub examples: BTreeMap<u64, Example>,
    /// By index id, the time since which each member has not used it.
    unused: BTreeMap<u32, Vec<i64>>,
    /// The ids of the indexes that a hint has named.
    pub hinted: BTreeSet<u32>,
    members: usize,
    /// The ids of the members that have not answered.
    pub unreachable: Vec<u64>,
}

impl Workload {
    pub async fn gather(
        diagnostics: &Arc<Diagnostics>,
        database: &str,
        collection: Option<&str>,
    ) -> Workload {
        let status = diagnostics.node.status();
        let members = status.membership.members.keys();
        let asked = members.filter(|id| !status.is_witness(**id)).map(|id| {
            let peer =
                (*id != status.id).then(|| status.member(*id).unwrap_or_default().addresses.peer);
            let (shared, name) = (
                diagnostics.clone(),
                format!("{database}.{}", collection.unwrap_or_default()).into_bytes(),
            );
            let ask = move || match peer {
                Some(peer) => shared
                    .node
                    .ask_peer(&peer, WORKLOAD, &name, ANSWER_TIMEOUT)
                    .ok(),
                None => Some(answer(&shared, &name)),
            };
            (
                id.0,
                blocking(&diagnostics.database, "a workload request", ask),
            )
        });
        let (asked, mut workload) = (Vec::from_iter(asked), Workload::default());
        workload.members = asked.len();
        for (id, task) in asked {
            if task
                .await
                .ok()
                .flatten()
                .and_then(|it| workload.add(&it))
                .is_none()
            {
                workload.unreachable.push(id);
            }
        }
        workload
    }

    /// The time since which no member has used an index; `None` if one has, or might have.
    pub fn unused_since_ms(&self, index_id: u32) -> Option<i64> {
        let times = self
            .unused
            .get(&index_id)
            .filter(|it| it.len() == self.members)?;
        times.iter().copied().max()
    }

    fn add(&mut self, answer: &[u8]) -> Option<()> {
        let answer = RawDocument::from_bytes(answer).ok()?;
        let rows = |name| {
            Some(raw::members(answer.get_array(name).ok()?).filter_map(|it| it.as_document()))
        };
        for row in rows("examples")? {
            let number = |name| row.get_i64(name).ok().map(|it| it as u64);
            let hash = number("hash")?;
            let example = self.examples.entry(hash).or_insert(Example {
                hash,
                collection: row.get_str("collection").ok()?.to_owned(),
                fields: row.get_document("fields").ok()?.to_owned(),
                executions: 0,
                micros: 0,
            });
            example.executions += number("executions")?;
            example.micros += number("micros")?;
        }
        for row in rows("hinted")? {
            self.hinted.insert(row.get_i32("id").ok()? as u32);
        }
        for row in rows("unused")? {
            self.unused
                .entry(row.get_i32("id").ok()? as u32)
                .or_default()
                .push(row.get_i64("since").ok()?);
        }
        Some(())
    }
}

pub(super) fn answer(diagnostics: &Diagnostics, namespace: &[u8]) -> Vec<u8> {
    let namespace = String::from_utf8_lossy(namespace);
    let (database, collection) = namespace.split_once('.').unwrap_or_default();
    let mut all = diagnostics.query_statistics.examples(database);
    all.cold_sort_by_key(|it| (it.collection != collection, std::cmp::Reverse(it.micros)));
    let (mut examples, mut unused) = (RawArrayBuf::new(), RawArrayBuf::new());
    for it in all {
        if examples.as_bytes().len() < EXAMPLES_BYTES_MAX {
            examples.push(rawdoc! {
                "hash": it.hash as i64, "collection": it.collection, "fields": it.fields,
                "executions": it.executions as i64, "micros": it.micros as i64,
            });
        }
    }
    let state = diagnostics.database.local_snapshot();
    let collections = state.catalog().collections_of(database);
    for index in collections
        .flat_map(|it| &it.indexes)
        .filter(|it| !it.unique)
    {
        let usage = IndexUsage::of(index);
        if usage.operations() == 0 {
            unused.push(rawdoc! { "id": index.id as i32, "since": usage.since_ms(wall_ms()) });
        }
    }
    let mut hinted = RawArrayBuf::new();
    for (name, hint) in diagnostics.query_statistics.hints(database) {
        let (namespace, hint) = (
            state_machine::Namespace::new(database, &name),
            hint.as_raw_bson_ref(),
        );
        let viewed = state.catalog().resolve_view(&namespace).ok().flatten();
        let namespace = viewed.map_or(namespace, |it| it.0);
        for index in state
            .collection(&namespace)
            .into_iter()
            .flat_map(|it| &it.indexes)
        {
            if hint.as_str() == Some(&*index.name)
                || document::order::compare(hint, RawBsonRef::Document(&index.key)).is_eq()
            {
                hinted.push(rawdoc! { "id": index.id as i32 });
            }
        }
    }
    rawdoc! { "examples": examples, "unused": unused, "hinted": hinted }.into_bytes()
}

/// Keeps no values of a dropped collection.
pub(super) fn forget_dropped(diagnostics: &Diagnostics) {
    let state = diagnostics.database.local_snapshot();
    diagnostics
        .query_statistics
        .forget_examples(&|database, collection| {
            let namespace = state_machine::Namespace::new(database, collection);
            state.collection(&namespace).is_some() || state.catalog().is_view(&namespace)
        });
}
