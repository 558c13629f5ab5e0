//! The generated statements and strict transactions of [`crate::replay`]. Positions are log
//! indexes, and the events come from the change history of the member that applies an entry first.

use std::cell::RefCell;
use std::collections::BTreeMap;

use bson::{Bson, Document, RawBson, RawDocument, RawDocumentBuf, doc};
use state_machine::{Change, ChangeKind, ChangedEntry, Namespace};

use super::documents::{documents, read};
use super::{Activity, Answer, Job, Request, TransactionRequest};
use crate::history::Outcome;
use crate::machine::SimulatedNode;
use crate::random::Random;
use crate::replay::{
    self, Coverage, Event, EventKind, Generator, History, MARKER, Operation, Position, Record,
};

/// Not the database of the other workloads, whose change streams expect no DDL.
const DATABASE: &str = "replay";
/// Longest pause within a transaction, in microseconds.
const PAUSE_MAX: u64 = 300_000;

/// The namespace of a generated statement's collection.
pub fn generated_namespace(collection: &str) -> Namespace {
    Namespace::new(DATABASE, collection)
}

pub(super) struct Generated {
    generator: Generator,
    /// The last index that any member has applied.
    applied: Position,
    /// The history has the events up to this index.
    followed: u64,
    /// The records of each job: one, or one for each statement of a bulk.
    running: BTreeMap<u64, Vec<Record>>,
    /// The collection that each closing job reads.
    closing: Vec<String>,
    history: History,
    coverage: RefCell<Coverage>,
}

impl Generated {
    pub(super) fn new(random: &mut Random) -> Generated {
        Generated {
            generator: Generator::new(random.split("generator")),
            applied: Position(0),
            followed: 0,
            running: BTreeMap::new(),
            closing: Vec::new(),
            history: History::default(),
            coverage: RefCell::default(),
        }
    }

    fn start(&mut self, operations: Vec<Operation>, request: Request, stamped: bool) -> Job {
        let number = operations[0].number as u64;
        let records = operations.into_iter().map(|operation| Record {
            operation,
            after: self.applied,
            until: self.applied,
            replies: Vec::new(),
            outcome: Outcome::Unknown,
        });
        self.running.insert(number, records.collect());
        Job {
            number,
            request,
            stamped,
        }
    }

    fn start_bulk(&mut self) -> Option<Job> {
        let bulk = Some(self.generator.bulk()).filter(|it| !it.is_empty())?;
        let statements: Vec<_> = bulk.iter().flat_map(|it| it.statements.clone()).collect();
        let stamped = statements.iter().all(|it| it.is_retryable_write());
        let numbers = bulk.iter().map(|it| it.number);
        self.history.bulks.push(numbers.collect());
        Some(self.start(bulk, Request::GeneratedBulk(statements), stamped))
    }
}

impl Activity for Generated {
    fn name(&self) -> &'static str {
        "serial replay"
    }

    fn collections(&self) -> Vec<Namespace> {
        Vec::new()
    }

    fn setup(&mut self) -> Vec<Request> {
        Vec::new()
    }

    fn observe(&mut self, node: &SimulatedNode) -> Result<(), String> {
        let applied = node.reader().applied_index();
        self.applied = self.applied.max(Position(applied));
        if applied <= self.followed {
            return Ok(());
        }
        // If this member cannot read its history, another one will.
        let Ok(batch) = node.changes_after(self.followed, usize::MAX) else {
            return Ok(());
        };
        for (index, record) in &batch.records {
            let entry = ChangedEntry::decode(record).map_err(|error| error.to_string())?;
            let changes = entry.changes.iter();
            for change in changes.filter(|it| it.namespace.database == DATABASE) {
                let events = event_kinds(change).into_iter().map(|kind| Event {
                    position: Position(*index),
                    transaction: entry.transaction.as_ref().map(|_| index.to_string()),
                    collection: change.namespace.collection.clone(),
                    kind,
                    marker: marker(&change.kind),
                });
                self.history.events.extend(events);
            }
        }
        self.followed = self.followed.max(batch.until);
        Ok(())
    }

    fn next(&mut self, _: u32, random: &mut Random, _: u64) -> Option<Job> {
        if random.chance(1, 10)
            && let Some(job) = self.start_bulk()
        {
            return Some(job);
        }
        let operation = self.generator.operation();
        let statements = operation.statements.iter().cloned();
        let mut requests: Vec<Request> = statements.map(Request::Generated).collect();
        let stamped = !operation.is_transaction && operation.statements[0].is_retryable_write();
        let request = match operation.is_transaction {
            false => requests.remove(0),
            true => Request::Transaction(TransactionRequest {
                is_strict: true,
                commits: true,
                pauses_after: 1 + random.index(requests.len()),
                pause: u64::from(random.chance(1, 5)) * random.below(PAUSE_MAX),
                is_stubborn: random.chance(1, 3),
                statements: requests,
            }),
        };
        Some(self.start(vec![operation], request, stamped))
    }

    fn undecided(&mut self, job: u64, answers: &[Answer]) {
        let records = self.running.get_mut(&job).expect("it is running");
        records[0].replies = replies(answers);
    }

    fn completed(&mut self, job: u64, outcome: Outcome<Answer>, _: u64) -> Result<(), String> {
        let Some(mut records) = self.running.remove(&job) else {
            let Outcome::Done(answer) = outcome else {
                return Err(format!("a closing read ended as {outcome:?}"));
            };
            let found = documents(answer)?.iter().map(parsed).collect();
            let collection = self.closing[job as usize].clone();
            self.history.documents.insert(collection, found);
            return Ok(());
        };
        match outcome {
            Outcome::Unknown => {}
            Outcome::Failed => (records.iter_mut()).for_each(|it| it.outcome = Outcome::Failed),
            Outcome::Done(Answer::Transaction {
                is_committed,
                answers,
            }) => {
                records[0].replies = replies(&answers);
                records[0].outcome = match is_committed {
                    true => Outcome::Done(()),
                    false => Outcome::Failed,
                };
            }
            Outcome::Done(Answer::Replied(reply)) => record_replies(&mut records, vec![reply])?,
            Outcome::Done(Answer::BulkReplied(replies)) => record_replies(&mut records, replies)?,
            Outcome::Done(other) => return Err(format!("{other:?} answers {}", records[0])),
        }
        records.iter_mut().for_each(|it| it.until = self.applied);
        self.history.records.extend(records);
        Ok(())
    }

    fn closing(&mut self, _: u64) -> Vec<Job> {
        self.closing = self.generator.collections();
        let jobs = (0..).zip(&self.closing).map(|(number, collection)| Job {
            number,
            request: read(&generated_namespace(collection), &doc! {}),
            stamped: false,
        });
        jobs.collect()
    }

    fn judge(&self) -> Result<(), String> {
        if self.followed < self.applied.0 {
            let index = self.followed + 1;
            return Err(format!("no member reports the changes of entry {index}"));
        }
        self.coverage.replace(replay::check(&self.history)?);
        Ok(())
    }

    fn coverage(&self) -> Coverage {
        self.coverage.borrow().clone()
    }

    fn outcomes(&self) -> [usize; 3] {
        let records = &self.history.records;
        [Outcome::Done(()), Outcome::Failed, Outcome::Unknown]
            .map(|outcome| records.iter().filter(|it| it.outcome == outcome).count())
    }
}

/// The statements run up to the first error, and those after it must have no effect.
fn record_replies(records: &mut [Record], replies: Vec<replay::Reply>) -> Result<(), String> {
    let first_error = replies.iter().position(replay::Reply::is_error);
    if replies.len() != first_error.map_or(records.len(), |place| place + 1) {
        return Err(format!("{replies:?} answers the bulk of {}", records[0]));
    }
    let mut replies = replies.into_iter();
    for record in records {
        (record.replies, record.outcome) = match replies.next() {
            Some(reply) => (vec![reply], Outcome::Done(())),
            None => (Vec::new(), Outcome::Failed),
        };
    }
    Ok(())
}

fn replies(answers: &[Answer]) -> Vec<replay::Reply> {
    let replies = answers.iter().map(|answer| match answer {
        Answer::Replied(reply) => reply.clone(),
        other => unreachable!("{other:?} answers a generated statement"),
    });
    replies.collect()
}

fn parsed(document: &RawDocumentBuf) -> Document {
    Document::try_from(&**document).expect("stored documents are valid")
}

fn event_kinds(change: &Change) -> Vec<EventKind> {
    let value = |id: &RawBson| Bson::try_from(id.clone()).expect("stored values are valid");
    let id_of = |document| parsed(document).remove("_id").unwrap_or(Bson::Null);
    let name = |index: &RawDocumentBuf| index.get_str("name").unwrap_or_default().to_owned();
    match &change.kind {
        ChangeKind::Insert { document } => vec![EventKind::Insert(id_of(document))],
        ChangeKind::Replace { document, .. } => vec![EventKind::Update(id_of(document))],
        ChangeKind::Update { id, .. } => vec![EventKind::Update(value(id))],
        ChangeKind::Delete { id, .. } => vec![EventKind::Delete(value(id))],
        ChangeKind::Drop => vec![EventKind::Drop],
        ChangeKind::Rename { to, .. } => vec![EventKind::Rename(to.collection.clone())],
        ChangeKind::CreateIndexes { indexes } => {
            (indexes.iter().map(name).map(EventKind::CreateIndex)).collect()
        }
        ChangeKind::DropIndexes { indexes } => {
            (indexes.iter().map(name).map(EventKind::DropIndex)).collect()
        }
        ChangeKind::Create { .. } | ChangeKind::Modify { .. } | ChangeKind::DropDatabase => {
            Vec::new()
        }
    }
}

fn marker(kind: &ChangeKind) -> Option<i64> {
    let of = |fields: &RawDocument| fields.get_i64(MARKER).ok();
    match kind {
        ChangeKind::Insert { document } | ChangeKind::Replace { document, .. } => of(document),
        ChangeKind::Update { difference, .. } => of(&difference.paths().updated),
        _ => None,
    }
}
