//! `local.oplog.rs`: the changes of the log as MongoDB's members write them down, for programs that
//! read that. Made when it is read; nobody can write to it.
//!
//! An entry of the log is an entry here, with its time: one that changes several documents is an
//! `applyOps`. Found by `find` alone, from a time on (`{ts: {$gte: …}}`), in the order of the log or
//! from its end; a tailable cursor goes on with what comes.

mod difference;
mod entry;
mod replay;

use std::collections::VecDeque;
use std::sync::{Arc, Weak};

use bson::RawDocumentBuf;
use bson::raw::{RawArrayBuf, RawBsonRef, RawDocument};
use bson::rawdoc;
use query::Row;
use query_language::aggregation::Pipeline;
use state_machine::Namespace;
use tokio::sync::watch;

use super::batches::{self, Shape};
use super::change_streams::{FedBatch, Look, Tail};
use super::commands::context;
use super::cursors::Source;
use super::dispatch::{Answer, Invocation};
use super::failure::{Code, Failure};
use super::read_point;
use super::request::Request;
use super::server::{Server, index_of};
use super::values;
pub(crate) use replay::update_of;

/// Entries looked back for at first, when a client wants the last ones.
const LOOK_BACK_ENTRIES: u64 = 64;

/// Its name in `local`.
pub(crate) const COLLECTION: &str = "oplog.rs";

/// Whether a command is about it.
pub(crate) fn is_meant(request: &Request<'_>) -> bool {
    let collection = request.target.as_str();
    collection.is_some_and(|collection| is_name(request.database, collection))
}

/// Whether this is its name.
pub(crate) fn is_name(database: &str, collection: &str) -> bool {
    collection == COLLECTION && database == "local"
}

/// Entries, from one on.
struct OplogStream {
    server: Weak<Server>,
    pipeline: Pipeline,
    /// Since when changes are kept, if that time was asked for.
    beginning: Option<u64>,
    /// Everything up to this index was read.
    read_up_to: u64,
    /// Where it ends; `None` for a tailable cursor.
    end: Option<u64>,
    ready: VecDeque<RawDocumentBuf>,
    /// The client wants to wait for entries.
    awaits: bool,
    applied: watch::Receiver<u64>,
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
    let snapshot = read_point::snapshot(invocation).await?;
    let server = invocation.server;
    let since = server.node.change_history().since;
    let end = snapshot.as_of();
    server.changes.join(&server.node);
    let first_time = first_time(filter)?.unwrap_or(0);
    let mut stream = OplogStream {
        server: Arc::downgrade(server),
        pipeline: pipeline(invocation, filter)?,
        beginning: (first_time < since.max(1)).then_some(since.max(1)),
        read_up_to: first_time.max(since),
        end: (!is_tailable).then_some(end),
        ready: VecDeque::new(),
        awaits: request.boolean("awaitData")?,
        applied: server.changes.subscribe(),
    };
    shape.may_be_long = true;
    let namespace = Namespace::new("local", COLLECTION);
    if is_backward {
        let wanted = shape.limit.map_or(usize::MAX, |limit| limit as usize);
        let found = batches::long(true, || stream.last(wanted))?;
        let rows = found.into_iter().map(|entry| Ok(Row::from(entry)));
        return batches::first(invocation, shape, namespace, |_| Ok(Box::new(rows)));
    }
    stream.begin()?;
    let source = Source::Tail(Box::new(stream));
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
        "a sort of local.oplog.rs by anything but {$natural: 1} or {$natural: -1}",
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

impl OplogStream {
    /// Puts in front what stands before all changes.
    fn begin(&mut self) -> Result<(), Failure> {
        if let Some(since) = self.beginning.take() {
            let entry = entry::beginning(since)?;
            for passed in self.pipeline.run(Box::new(std::iter::once(Ok(entry)))) {
                self.ready.push_front(passed?);
            }
        }
        Ok(())
    }

    /// Reads what came next; false if there is nothing new.
    fn read(&mut self) -> Result<bool, Failure> {
        if self.end.is_some_and(|end| self.read_up_to >= end) {
            return Ok(false);
        }
        let server = self.server.upgrade().ok_or_else(Failure::shutting_down)?;
        let batch = server.changes.after(&server.node, self.read_up_to)?;
        if batch.until <= self.read_up_to {
            return Ok(false);
        }
        self.take(&batch)?;
        self.read_up_to = batch.until;
        Ok(true)
    }

    fn take(&mut self, batch: &FedBatch) -> Result<(), Failure> {
        let end = self.end.unwrap_or(u64::MAX);
        for entry in batch.entries.iter().filter(|entry| entry.index <= end) {
            let entry = entry::of(entry)?;
            for passed in self.pipeline.run(Box::new(std::iter::once(Ok(entry)))) {
                self.ready.push_back(passed?);
            }
        }
        Ok(())
    }

    /// The last entries that match, the newest first.
    fn last(&mut self, wanted: usize) -> Result<Vec<RawDocumentBuf>, Failure> {
        let (first, end) = (self.read_up_to, self.end.unwrap_or(u64::MAX));
        let mut back = LOOK_BACK_ENTRIES;
        loop {
            self.read_up_to = end.saturating_sub(back).max(first);
            let is_all = self.read_up_to == first;
            while self.read()? {}
            if is_all {
                self.begin()?;
            }
            if is_all || self.ready.len() >= wanted {
                return Ok(self.ready.drain(..).rev().take(wanted).collect());
            }
            self.ready.clear();
            back = back.saturating_mul(8);
        }
    }
}

impl Tail for OplogStream {
    fn look(&mut self) -> Result<Look, Failure> {
        Ok(match !self.ready.is_empty() || self.read()? {
            false => Look::UpToDate,
            true if self.ready.is_empty() => Look::ReadOn,
            true => Look::Ended,
        })
    }

    fn take(&mut self) -> Option<Row> {
        self.ready.pop_front().map(Row::from)
    }

    fn goes_on(&self) -> bool {
        self.end.is_none() || !self.ready.is_empty()
    }

    fn awaits(&self) -> bool {
        self.end.is_none() && self.awaits
    }

    fn news(&mut self) -> (&mut watch::Receiver<u64>, u64) {
        (&mut self.applied, self.read_up_to)
    }
}

impl Drop for OplogStream {
    fn drop(&mut self) {
        if let Some(server) = self.server.upgrade() {
            server.changes.leave(&server.node);
        }
    }
}

/// What a write to it is answered.
pub(crate) fn refuse_writing(namespace: &Namespace) -> Result<(), Failure> {
    match is_name(&namespace.database, &namespace.collection) {
        true => Err(Failure::new(
            Code::InvalidNamespace,
            "cannot write to local.oplog.rs: it shows what the log says",
        )),
        false => Ok(()),
    }
}

/// What other collections answer to a tailable cursor.
pub(crate) fn refuse_tailable(request: &Request<'_>) -> Result<(), Failure> {
    match request.boolean("tailable")? || request.boolean("awaitData")? {
        true => Err(Failure::new(
            Code::BadValue,
            "error processing query: tailable cursor requested on non capped collection (only local.oplog.rs has them)",
        )),
        false => Ok(()),
    }
}
