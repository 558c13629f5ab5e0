//! Pipeline optimizations that avoid reading data. The tests compare the results with unoptimized
//! execution, and check how much work is saved.
#![allow(clippy::unwrap_used)]

mod bound_current;
mod first_rows;
mod group_model;
mod join_model;
mod partial_rows;
mod preselection;
mod rewrite_model;
mod sampling;
mod saved_join_work;
mod saved_work;
mod stage_statistics;

use std::sync::{Arc, Mutex};

use bson::{Document, doc};
use query::{AggregateRequest, Interrupt, InterruptReason, Owner, PlanSummary};
use state_machine::{Command, Namespace, Reply};
use writes::{InsertRequest, WriteOptions, WritePlanner};

use crate::support::{Database, namespace, raw, rows};

/// A request with the strict syntax that a client's command has.
fn from_client(stages: &[Document]) -> AggregateRequest {
    let mut request = crate::support::pipeline(stages);
    request.context = request.context.with_strict_syntax(true);
    request
}

/// The plans that an aggregation reported, and the numbers of keys and documents that it examined.
#[derive(Debug, Default, Clone)]
pub(crate) struct Work {
    pub plans: Vec<String>,
    pub keys: u64,
    pub documents: u64,
}

#[derive(Default)]
struct Meter(Mutex<Work>);

impl Owner for Meter {
    fn reason(&self) -> Option<InterruptReason> {
        None
    }

    fn planned(&self, plan: &dyn Fn() -> PlanSummary) {
        self.0.lock().unwrap().plans.push(plan().to_string());
    }

    fn examined(&self, keys: u64, documents: u64) {
        let mut work = self.0.lock().unwrap();
        work.keys += keys;
        work.documents += documents;
    }
}

pub(crate) fn measure(database: &Database, request: AggregateRequest) -> (Vec<Document>, Work) {
    measure_in(&database.reader().snapshot(), request)
}

pub(crate) fn measure_in(
    state: &dyn query::ReadableState,
    mut request: AggregateRequest,
) -> (Vec<Document>, Work) {
    examined_by(|interrupt| {
        request.interrupt = interrupt;
        rows(query::aggregate(state, request)).unwrap()
    })
}

/// The result of `read`, and the work that it reported to the handle that it got.
pub(crate) fn examined_by<T>(read: impl FnOnce(Interrupt) -> T) -> (T, Work) {
    let meter = Arc::new(Meter::default());
    let result = read(Interrupt::of(Arc::clone(&meter)));
    let work = meter.0.lock().unwrap().clone();
    (result, work)
}

fn create(database: &mut Database, name: &str, options: &Document) {
    let reply = database.apply(Command::CreateCollection {
        namespace: Namespace::new(&namespace().database, name),
        options: raw(options),
    });
    assert!(!matches!(reply, Reply::Failed(_)), "{reply:?}");
}

/// A database whose test collection has these options and documents.
pub(crate) fn database(
    options: &Document,
    documents: impl IntoIterator<Item = Document>,
) -> Database {
    let mut database = Database::new();
    create(&mut database, &namespace().collection, options);
    let documents: Vec<_> = documents.into_iter().map(|it| raw(&it)).collect();
    if !documents.is_empty() {
        let insert = InsertRequest { documents };
        let planner = WritePlanner::insert(WriteOptions::new(namespace()), insert);
        database.write(planner).unwrap();
    }
    database
}

pub(crate) fn layout(is_clustered: bool) -> Document {
    if is_clustered {
        doc! { "clusteredIndex": { "key": { "_id": 1 }, "unique": true } }
    } else {
        doc! {}
    }
}

pub(crate) fn case_insensitive() -> Document {
    doc! { "locale": "en", "strength": 2 }
}

/// Documents with these fields, numbered by `_id`.
pub(crate) fn numbered(fields: &[Document]) -> impl Iterator<Item = Document> {
    fields.iter().zip(0..).map(|(fields, id)| {
        let mut document = doc! { "_id": id };
        document.extend(fields.clone());
        document
    })
}
