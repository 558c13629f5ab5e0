//! `local.oplog.rs`: the changes of the log as MongoDB's members write them down, for programs that
//! read that. Made when it is read; nobody can write to it.
//!
//! An entry of the log is an entry here, with its time: one that changes several documents is an
//! `applyOps`. Found by `find` alone, from a time on (`{ts: {$gte: …}}`), in the order of the log or
//! from its end; a tailable cursor goes on with what comes.

mod cursor;
mod difference;
mod entry;
mod replay;

use bson::raw::{RawArrayBuf, RawBsonRef, RawDocument};
use bson::rawdoc;
use database::change_streams::{
    HistoryReader, Interest, LargeEventGate, Tail, admit, await_backfill,
};
use database::cursors::Source;
use database::{index_of, values};
use query_language::aggregation::Pipeline;
use state_machine::Namespace;

use self::cursor::{Direction, OplogCursor, Output, Window};
use super::batches::{self, Shape};
use super::invocation::{Answer, Invocation};
use super::member_collections::{OPLOG, is_oplog};
use super::query_options::context;
use super::read_point;
use crate::failure::{Code, Failure};
use crate::request::Request;

pub(crate) use replay::update_of;

/// Whether a command is about it.
pub(crate) fn is_meant(request: &Request<'_>) -> bool {
    let collection = request.target.as_str();
    collection.is_some_and(|collection| is_oplog(request.database, collection))
}

/// Runs `find`.
pub(crate) async fn find(
    invocation: &Invocation<'_>,
    filter: &RawDocument,
    mut shape: Shape,
) -> Result<Answer, Failure> {
    let request = &invocation.request;
    let is_tailable = request.boolean("tailable")?;
    let is_backward = match request.document("sort")? {
        Some(sort) if !sort.is_empty() => is_backward(sort)?,
        _ => false,
    };
    if is_tailable && is_backward {
        return Err(Failure::bad_value(
            "cannot use tailable option with a sort other than {$natural: 1}",
        ));
    }
    let output = Output {
        pipeline: pipeline(invocation, filter)?,
        skip: request.count("skip")?.unwrap_or(0),
        ready: None,
    };
    let (server, awaits) = (invocation.server, request.boolean("awaitData")?);
    let end = read_point::snapshot(invocation).await?.as_of();
    read_point::wait_applied(&server.database, end).await?;
    let bound = first_time(filter)?;
    let history = await_backfill(&server.database, |history| {
        bound.is_none_or(|it| it >= history.since)
    });
    let (since, bound) = (history.await?.since, bound.unwrap_or(0));
    let first = bound.max(since);
    let cursor = OplogCursor {
        reader: HistoryReader::new(&invocation.context, Interest::Everything, first),
        direction: if is_backward {
            Direction::Backward(Window::new(first, end))
        } else if is_tailable {
            Direction::Tailing { awaits }
        } else {
            Direction::Forward { end }
        },
        beginning: (bound < since.max(1)).then_some(since.max(1)),
        output,
        gate: LargeEventGate::new(&invocation.context),
    };
    shape.may_be_long = true;
    let namespace = Namespace::new("local", OPLOG);
    let _admitted = admit(cursor.limiter()).await?;
    let source = Source::Tail(Box::new(cursor));
    batches::first_of(invocation, shape, namespace, |_| Ok(source))
}

fn is_backward(sort: &RawDocument) -> Result<bool, Failure> {
    let mut fields = sort.iter();
    if let (Some(Ok((name, order))), None) = (fields.next(), fields.next())
        && (name == "$natural" || name == "ts")
    {
        return Ok(values::integer("sort", order)? < 0);
    }
    Err(Failure::not_supported(
        "sorting local.oplog.rs by anything other than {$natural: 1} or {$natural: -1}",
    ))
}

/// Up to which entry nothing can match, from conditions on `ts`.
fn first_time(filter: &RawDocument) -> Result<Option<u64>, Failure> {
    let mut first = None;
    for element in filter {
        let (name, value) = element?;
        let found = match (name.as_str(), value) {
            ("ts", RawBsonRef::Timestamp(time)) => Some(index_of(time).saturating_sub(1)),
            ("ts", RawBsonRef::Document(conditions)) => {
                let after = conditions.iter().filter_map(|condition| match condition {
                    Ok((name, RawBsonRef::Timestamp(time))) => match name.as_str() {
                        "$gt" => Some(index_of(time)),
                        "$gte" | "$eq" => Some(index_of(time).saturating_sub(1)),
                        _ => None,
                    },
                    _ => None,
                });
                after.max()
            }
            ("$and", RawBsonRef::Array(all)) => {
                let mut latest = None;
                for part in all {
                    if let RawBsonRef::Document(part) = part? {
                        latest = latest.max(first_time(part)?);
                    }
                }
                latest
            }
            _ => None,
        };
        first = first.max(found);
    }
    Ok(first)
}

fn pipeline(invocation: &Invocation<'_>, filter: &RawDocument) -> Result<Pipeline, Failure> {
    let mut stages = RawArrayBuf::new();
    stages.push(rawdoc! { "$match": filter.to_owned() });
    if let Some(projection) = invocation.request.document("projection")?
        && !projection.is_empty()
    {
        stages.push(rawdoc! { "$project": projection.to_owned() });
    }
    Ok(Pipeline::parse(&stages, &context(&invocation.request)?)?)
}

/// What a write to it is answered.
pub(crate) fn refuse_writing(namespace: &Namespace) -> Result<(), Failure> {
    match is_oplog(&namespace.database, &namespace.collection) {
        true => Err(Failure::new(
            Code::InvalidNamespace,
            "cannot write to local.oplog.rs: it is a read-only view of the replicated log",
        )),
        false => Ok(()),
    }
}

/// What other collections answer to a tailable cursor.
pub(crate) fn refuse_tailable(request: &Request<'_>) -> Result<(), Failure> {
    match request.boolean("tailable")? || request.boolean("awaitData")? {
        true => Err(Failure::new(
            Code::BadValue,
            "error processing query: tailable cursor requested on non capped collection (only local.oplog.rs supports tailable cursors)",
        )),
        false => Ok(()),
    }
}
