//! Adds finished commands to the statistics per query shape.

use std::collections::BTreeMap;

use bson::RawDocument;
use document::raw;
use query_statistics::{Batch, Query, QueryStatistics};

use super::ended_command::EndedCommand;
use crate::command_entry::Class;
use crate::request::Request;

/// The number of statements of a write whose shapes are recorded.
const STATEMENTS_MAX: usize = 16;

/// Returns the hash of the command's shape, if it has one.
pub(super) fn note(statistics: &QueryStatistics, ended: &EndedCommand<'_>) -> Option<u64> {
    let (command, request) = (ended.command.name, ended.request);
    let list = match command {
        "aggregate" if request.boolean("explain").ok()? => return None,
        "find" | "getMore" | "aggregate" | "count" | "distinct" | "findAndModify" => None,
        "update" => Some("updates"),
        "delete" => Some("deletes"),
        "bulkWrite" => Some("ops"),
        _ => return None,
    };
    let control = ended.operation.control();
    let (keys, examined) = control.as_ref().map_or((0, 0), |it| it.examined());
    // A query that has exceeded its time limit counts, but an invalid one does not.
    let has_write_error = || {
        ended
            .reply()
            .is_some_and(|it| raw::field(it, "writeErrors").is_some())
    };
    if keys + examined == 0 && (ended.failure.is_some() || list.is_some() && has_write_error()) {
        return None;
    }
    let returned = control.as_ref().map_or(0, |it| it.returned());
    let work = [ended.elapsed.as_micros() as u64, returned, keys, examined];
    let mut batch = Batch {
        work,
        total: work,
        is_last: !ended.has_open_cursor,
        now_ms: database::wall_ms(),
    };
    let plan = &|| control.as_ref()?.plan();
    let hash = if let Some(list) = list {
        let mut queries = documents(request, list)
            .take(STATEMENTS_MAX)
            .filter_map(|it| statement(command, request, it));
        let (first, mut others) = (queries.next()?, BTreeMap::new());
        // The work is known only in total, so the shapes share it.
        if keys + examined > STATEMENTS_MAX as u64 {
            others.extend(queries.map(|it| (it.hash(), it)));
            others.remove(&first.hash());
            batch.work = work.map(|it| it / (1 + others.len() as u64));
            batch.total = batch.work;
        }
        for query in others.values() {
            statistics.begin(query, &batch, &|| None);
        }
        statistics.begin(&first, &batch, plan)
    } else if ended.command.class == Class::GetMore {
        let (hash, earlier) = control.as_ref()?.shape()?;
        batch.total = std::array::from_fn(|at| earlier[at] + work[at]);
        statistics.resume(hash, &batch);
        hash
    } else {
        statistics.begin(
            &Query::new(
                request.database,
                request.target.as_str()?,
                command,
                request.fields(),
            ),
            &batch,
            plan,
        )
    };
    if !batch.is_last {
        control?.remember_shape(hash, batch.total);
    }
    Some(hash)
}

fn statement<'a>(
    command: &'a str,
    request: &Request<'a>,
    statement: &'a RawDocument,
) -> Option<Query<'a>> {
    let fields = raw::elements(statement).map(|it| (it.name, it.value()));
    let fields = fields.chain(request.fields().filter(|it| it.0 == "let"));
    if command != "bulkWrite" {
        return Some(Query::new(
            request.database,
            request.target.as_str()?,
            command,
            fields,
        ));
    }
    let first = raw::elements(statement)
        .next()
        .filter(|it| matches!(it.name, "update" | "delete"))?;
    let number = database::values::count(first.name, first.value()).ok()?;
    let namespace = documents(request, "nsInfo").nth(number as usize)?;
    let (database, collection) = namespace.get_str("ns").ok()?.split_once('.')?;
    Some(Query::new(database, collection, first.name, fields))
}

fn documents<'a>(
    request: &Request<'a>,
    name: &str,
) -> impl Iterator<Item = &'a RawDocument> + use<'a> {
    let sequence = request.sequences.iter().find(|it| it.name == name);
    let array = request
        .fields()
        .find(|it| it.0 == name)
        .and_then(|it| it.1.as_array());
    let sent_apart = sequence
        .into_iter()
        .flat_map(|it| it.documents())
        .filter_map(|it| RawDocument::from_bytes(it).ok());
    sent_apart.chain(
        array
            .into_iter()
            .flat_map(raw::members)
            .filter_map(|it| it.as_document()),
    )
}
