//! Adds finished commands to the statistics per query shape.

use bson::RawDocument;
use document::raw;
use query_statistics::{Batch, Query, QueryStatistics};

use super::ended_command::EndedCommand;
use crate::command_entry::Class;
use crate::request::Request;

/// The number of statements of a write that are searched for the one that represents it.
const STATEMENTS_MAX: usize = 8;

/// Returns the hash of the command's shape, if it has one.
pub(super) fn note(statistics: &QueryStatistics, ended: &EndedCommand<'_>) -> Option<u64> {
    let query = match ended.command.class {
        Class::GetMore => None,
        _ => Some(query_of(ended.command.name, ended.request)?),
    };
    let control = ended.operation.control();
    let (keys, documents) = control.as_ref().map_or((0, 0), |it| it.examined());
    // A query that has exceeded its time limit counts, but an invalid one does not.
    if ended.failure.is_some() && keys + documents == 0 {
        return None;
    }
    let returned = control.as_ref().map_or(0, |it| it.returned());
    let work = [ended.elapsed.as_micros() as u64, returned, keys, documents];
    let mut batch = Batch {
        work,
        total: work,
        is_last: !ended.has_open_cursor,
        now_ms: database::wall_ms(),
    };
    let hash = match query {
        Some(query) => statistics.begin(&query, &batch, &|| control.as_ref()?.plan()),
        None => {
            let (hash, earlier) = control.as_ref()?.shape()?;
            batch.total = std::array::from_fn(|at| earlier[at] + work[at]);
            statistics.resume(hash, &batch);
            hash
        }
    };
    if !batch.is_last {
        control?.remember_shape(hash, batch.total);
    }
    Some(hash)
}

fn query_of<'a>(command: &'static str, request: &Request<'a>) -> Option<Query<'a>> {
    let (database, collection) = (request.database, request.target.as_str());
    let fields = |statement| raw::elements(statement).map(|it| (it.name, it.value()));
    match command {
        "aggregate" if request.boolean("explain").ok()? => None,
        "find" | "aggregate" | "count" | "distinct" | "findAndModify" => {
            Some(Query::new(database, collection?, command, request.fields()))
        }
        "update" | "delete" => {
            let statement = statement(
                request,
                if command == "update" {
                    "updates"
                } else {
                    "deletes"
                },
                "q",
            )?;
            Some(Query::new(
                database,
                collection?,
                command,
                fields(statement).chain(request.fields().filter(|it| it.0 == "let")),
            ))
        }
        "bulkWrite" => {
            let statement = statement(request, "ops", "filter")?;
            let first = raw::elements(statement)
                .next()
                .filter(|it| matches!(it.name, "update" | "delete"))?;
            let number = database::values::count(first.name, first.value()).ok()?;
            let namespace = documents(request, "nsInfo").nth(number as usize)?;
            let (database, collection) = namespace.get_str("ns").ok()?.split_once('.')?;
            Some(Query::new(
                database,
                collection,
                first.name,
                fields(statement),
            ))
        }
        _ => None,
    }
}

/// The work of a write is known only in total, so it is attributed to one statement that searches.
fn statement<'a>(request: &Request<'a>, list: &str, filter: &str) -> Option<&'a RawDocument> {
    let statements = documents(request, list).take(STATEMENTS_MAX);
    let filters = statements.filter_map(|it| Some((it, raw::field(it, filter)?.as_document()?)));
    Some(
        filters
            .min_by_key(|it| raw::field(it.1, "_id").is_some())?
            .0,
    )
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
