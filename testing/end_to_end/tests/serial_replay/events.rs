//! The log order, as a change stream on the database reports it.

use bson::{Bson, Document, Timestamp, doc};
use futures_util::TryStreamExt;
use mongodb::Database;
use mongodb::error::Result;
use simulator::replay::{Event, EventKind, MARKER, Position};

use super::retry;

/// The collection of [`mark_log`], which is no part of the history.
pub const MARKS: &str = "marks";

pub fn position(time: Timestamp) -> Position {
    Position(u64::from(time.time) << 32 | u64::from(time.increment))
}

/// Causes an event, and returns a cluster time shortly before it.
pub async fn mark_log(database: &Database) -> Timestamp {
    retry(async || {
        let mut session = database.client().start_session().await?;
        let marks = database.collection(MARKS);
        marks.insert_one(doc! {}).session(&mut session).await?;
        let time = session.operation_time().expect("the reply has a time");
        marks.insert_one(doc! {}).await?;
        Ok(time)
    })
    .await
}

/// All events from `start` until now.
pub async fn read(database: &Database, start: Timestamp) -> Vec<Event> {
    let end = mark_log(database).await;
    retry(async || read_until(database, start, end).await).await
}

async fn read_until(database: &Database, start: Timestamp, end: Timestamp) -> Result<Vec<Event>> {
    let watch = database.watch().show_expanded_events(true);
    let stream = watch.start_at_operation_time(start).await?;
    let (mut stream, mut events) = (stream.with_type::<Document>(), Vec::new());
    loop {
        let event = stream.try_next().await?.expect("the stream stays open");
        let time = event.get_timestamp("clusterTime").expect("present");
        if time > end {
            return Ok(events);
        }
        let text = |path: &[&str]| field(&event, path).and_then(Bson::as_str);
        let collection = text(&["ns", "coll"]).expect("present");
        let transaction = event.get("txnNumber").zip(event.get("lsid"));
        let marker = field(&event, &["fullDocument", MARKER])
            .or_else(|| field(&event, &["updateDescription", "updatedFields", MARKER]));
        for kind in kinds(&event).into_iter().filter(|_| collection != MARKS) {
            events.push(Event {
                position: position(time),
                transaction: transaction.map(|(number, session)| format!("{session} {number}")),
                collection: collection.to_owned(),
                kind,
                marker: marker.and_then(Bson::as_i64),
            });
        }
    }
}

fn field<'a>(event: &'a Document, path: &[&str]) -> Option<&'a Bson> {
    let first = event.get(path[0])?;
    (path[1..].iter()).try_fold(first, |parent, name| parent.as_document()?.get(name))
}

fn kinds(event: &Document) -> Vec<EventKind> {
    let get = |path: &[&str]| field(event, path).unwrap_or_else(|| panic!("{path:?} in {event}"));
    let id = || get(&["documentKey", "_id"]).clone();
    let text = |value: &Bson| value.as_str().expect("a name").to_owned();
    let indexes = || {
        let specs = get(&["operationDescription", "indexes"]).as_array();
        let specs = specs.into_iter().flatten().filter_map(Bson::as_document);
        specs.filter_map(|spec| spec.get("name")).map(text)
    };
    match event.get_str("operationType").expect("present") {
        "insert" => vec![EventKind::Insert(id())],
        "update" | "replace" => vec![EventKind::Update(id())],
        "delete" => vec![EventKind::Delete(id())],
        "drop" => vec![EventKind::Drop],
        "rename" => vec![EventKind::Rename(text(get(&["to", "coll"])))],
        "createIndexes" => indexes().map(EventKind::CreateIndex).collect(),
        "dropIndexes" => indexes().map(EventKind::DropIndex).collect(),
        "create" => Vec::new(),
        _ => panic!("no statement causes {event}"),
    }
}
