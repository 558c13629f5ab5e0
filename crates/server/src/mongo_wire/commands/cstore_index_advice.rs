//! `cstoreIndexAdvice`: the indexes to create and to drop, in one collection or a whole database.

use document::raw::DocumentWriter;
use query_statistics::advice::{Advisor, NewIndex, covering_index, only_serves_queries};
use state_machine::{CollectionEntry, IndexEntry};

use super::count::write_long;
use super::{Command, CommandFuture};
use crate::command_entry::Access;
use crate::diagnostics::workload::Workload;
use crate::mongo_wire::invocation::Invocation;
use crate::mongo_wire::query_options::{context, spilling};
use crate::mongo_wire::{batches, read_point};
use crate::request::Fields;
use crate::security::{Needs, actions};

/// The length of each list of indexes to drop, so that the reply fits a message.
const LISTED_MAX: usize = 1_000;

pub(super) static COMMAND: Command = Command {
    fields: Some(Fields {
        known: &[],
        refused: &[],
    }),
    access: Access::Read,
    is_unprofiled: true,
    ..Command::new(
        "cstoreIndexAdvice",
        "advise which indexes to create and to drop",
        Needs::Collection(actions!("indexStats")),
        run,
    )
};

fn run<'a>(invocation: &'a Invocation<'a>) -> CommandFuture<'a> {
    Box::pin(async move {
        let (server, request) = (invocation.server, &invocation.request);
        let database = request.database;
        let named = request
            .target
            .as_str()
            .map(|_| request.collection())
            .transpose()?;
        // A privilege on a database does not include its system collections.
        let is_wanted = |name: &str| named.map_or(!name.starts_with("system."), |it| it == name);
        let _turn = server.diagnostics.advising.lock().await;
        let mut workload = Workload::gather(&server.diagnostics, database, named).await;
        let state = &read_point::snapshot(invocation).await?;
        let context = &spilling(server, request, context(request)?)?;
        let advisor = Advisor {
            state,
            database,
            context,
            interrupt: &invocation.context.interrupt(),
        };
        let examples = std::mem::take(&mut workload.examples)
            .into_values()
            .collect();
        batches::long(true, || {
            let mut fields = DocumentWriter::new();
            let advised = advisor.new_indexes(examples, &is_wanted)?;
            let (hidden, new): (Vec<_>, Vec<_>) = advised.into_iter().partition(|it| it.is_hidden);
            write_needed(&mut fields, "create", &new);
            write_needed(&mut fields, "unhide", &hidden);
            let collections = state.catalog().collections().map(|it| &**it);
            let collections = collections.filter(|it| {
                *it.namespace.database == *database && is_wanted(&it.namespace.collection)
            });
            write_superfluous(
                &mut fields,
                &Vec::from_iter(collections),
                &hidden,
                &workload,
            );
            fields.open_array("unreachableMembers");
            workload
                .unreachable
                .iter()
                .for_each(|it| fields.push_i64(*it as i64));
            fields.close();
            Ok(fields.into())
        })
    })
}

fn write_needed(fields: &mut DocumentWriter, list: &str, indexes: &[NewIndex]) {
    fields.open_array(list);
    for index in indexes {
        fields.push_open_document();
        fields.string("collection", &index.collection);
        fields.string("name", &index.name);
        fields.document("key", &index.key);
        index
            .collation
            .as_ref()
            .inspect(|it| fields.document("collation", it));
        fields.open_array("queryShapeHashes");
        index
            .hashes
            .iter()
            .for_each(|it| fields.push_string(&query_statistics::hash_text(*it)));
        fields.close();
        write_long(fields, "executions", index.executions);
        for (name, total) in ["examinedBefore", "examinedAfter"]
            .into_iter()
            .zip(index.examined)
        {
            fields.i64(name, (total / index.executions as f64).round() as i64);
        }
        fields.i64("savedMicros", index.saved_micros as i64);
        fields.close();
    }
    fields.close();
}

fn write_superfluous(
    fields: &mut DocumentWriter,
    collections: &[&CollectionEntry],
    needed: &[NewIndex],
    workload: &Workload,
) {
    let indexes = || {
        collections
            .iter()
            .flat_map(|collection| collection.indexes.iter().map(|it| (*collection, &**it)))
    };
    let open = |fields: &mut DocumentWriter,
                (collection, index): (&CollectionEntry, &IndexEntry)| {
        fields.push_open_document();
        fields.string("collection", &collection.namespace.collection);
        fields.string("name", &index.name);
        fields.document("key", &index.key);
    };
    // Following both lists must not drop an index together with its replacement.
    let mut mentioned = std::collections::BTreeSet::new();
    fields.open_array("redundant");
    for (it, other) in indexes()
        .filter(|it| workload.unreachable.is_empty() && !workload.hinted.contains(&it.1.id))
        .filter_map(|it| Some((it, covering_index(it.0, it.1)?)))
        .take(LISTED_MAX)
    {
        mentioned.extend([it.1.id, other.id]);
        open(fields, it);
        fields.string("coveredBy", &other.name);
        fields.close();
    }
    fields.close();
    fields.open_array("unused");
    let is_needed = |it: &(&CollectionEntry, &IndexEntry)| {
        needed
            .iter()
            .any(|index| index.name == it.1.name && *index.collection == *it.0.namespace.collection)
    };
    let others = indexes()
        .filter(|it| only_serves_queries(it.1) && !is_needed(it) && !mentioned.contains(&it.1.id));
    for (it, since_ms) in others
        .filter_map(|it| Some((it, workload.unused_since_ms(it.1.id)?)))
        .take(LISTED_MAX)
    {
        open(fields, it);
        fields.date("since", since_ms);
        fields.close();
    }
    fields.close();
}
