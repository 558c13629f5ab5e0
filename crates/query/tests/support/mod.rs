//! A test database: a state machine over the in-memory engine, driven the way a leader drives it. A
//! write alternates between planning a command and applying it.
#![allow(dead_code, clippy::unwrap_used)]

use std::sync::Arc;

use bson::oid::ObjectId;
use bson::{Bson, Document, RawBson, RawDocumentBuf, doc};
use legacy_writes::{LegacyPlanner, LegacyStep};
use query::{AggregateRequest, FindCursor, Interrupt, QueryError};
use state_machine::{
    Command, CommandError, FEATURE_LEVEL_RESULTS, Namespace, Outline, ReadableState, Reader, Reply,
    StateMachine, WriteCommand,
};
use storage_engine::{Engine, MemoryEngine};
use writes::{
    Bulk, DeleteStatement, Environment, Evaluation, EvaluationOptions, InsertRequest,
    PendingWrites, Step, UpdateStatement, Watch, WriteOptions, WriteOutcome, WritePlanner, Writer,
};

const NOW_MS: i64 = 1_000;

pub struct Database {
    machine: StateMachine,
    pending: PendingWrites,
    /// The `Watch` of the write that took the last snapshot. It collects the proposals that this
    /// snapshot may be missing.
    pub watch: Option<Arc<Watch>>,
    next_object_id: u64,
    /// The entries that writes have proposed, in order.
    pub entries: Vec<Entry>,
    /// The size of the change record of each applied entry.
    pub history_bytes: Vec<usize>,
    /// The feature level at which the next entries are encoded. It selects the edition (the frozen
    /// version of the query language) that applies to them.
    pub feature_level: u32,
}

/// An entry of a write.
#[derive(Debug, Clone)]
pub struct Entry {
    /// The ids of its statements.
    pub statements: Vec<i32>,
    /// The number of documents that the search of its first statement has found.
    pub candidates: usize,
    /// Below feature level 9, its command.
    pub command: Option<WriteCommand>,
}

/// The next entry of a write, whose first statement has been searched.
#[derive(Debug)]
pub enum Proposal {
    Evaluation,
    Command(Box<WriteCommand>),
}

/// The step of a [`Planner`].
#[derive(Debug)]
pub enum Next {
    NeedSnapshot,
    Propose(Proposal),
    Finished,
}

/// A write in progress, so that one test can run at any feature level.
pub enum Planner {
    Current(Box<WritePlanner>),
    Legacy(Box<LegacyPlanner>),
}

impl Planner {
    pub fn current(&mut self) -> &mut WritePlanner {
        match self {
            Planner::Current(planner) => planner,
            Planner::Legacy(_) => panic!("the feature level is below 9"),
        }
    }

    pub fn bulk(&self) -> &Bulk {
        match self {
            Planner::Current(planner) => &planner.bulk,
            Planner::Legacy(planner) => &planner.bulk,
        }
    }

    pub fn snapshot(&mut self, state: &dyn ReadableState) {
        match self {
            Planner::Current(planner) => planner.snapshot(state),
            Planner::Legacy(planner) => planner.bulk.set_snapshot(state),
        }
    }

    pub fn applied(&mut self, reply: Reply) -> Result<(), CommandError> {
        match self {
            Planner::Current(planner) => planner.applied(reply),
            Planner::Legacy(planner) => planner.applied(reply),
        }
    }

    pub fn outcome(self) -> WriteOutcome {
        match self {
            Planner::Current(planner) => planner.bulk.outcome(),
            Planner::Legacy(planner) => planner.bulk.outcome(),
        }
    }
}

pub fn namespace() -> Namespace {
    Namespace::new("test", "things")
}

impl Database {
    pub fn new() -> Database {
        Database::on(Arc::new(MemoryEngine::new()))
    }

    pub fn on(engine: Arc<dyn Engine>) -> Database {
        Database {
            machine: StateMachine::open(engine).unwrap(),
            pending: PendingWrites::default(),
            watch: None,
            next_object_id: 1,
            entries: Vec::new(),
            history_bytes: Vec::new(),
            feature_level: u32::MAX,
        }
    }

    pub fn reader(&self) -> Reader {
        self.machine.reader()
    }

    /// Returns the reply and the ids of the entry's statements.
    fn evaluate_and_apply(
        &mut self,
        mut evaluate: impl FnMut(
            &mut Writer,
            &Reader,
            EvaluationOptions<'_>,
        ) -> Result<Evaluation, QueryError>,
    ) -> Result<(Reply, Vec<i32>), QueryError> {
        let (reader, watch) = (self.reader(), self.watch.clone());
        let mut writer = self.pending.writer();
        let options = EvaluationOptions::watching(watch.as_deref());
        // The second evaluation ends before the statement that has missed a concurrent write.
        for _ in 0..2 {
            let Evaluation::Ready(evaluated) = evaluate(&mut writer, &reader, options)? else {
                panic!("there is no other writer");
            };
            let (command, mut in_flight) = (evaluated.command().clone(), None);
            let enqueue = |it| in_flight = Some(it);
            let outcomes = evaluated.submit(&mut writer, &reader, options.watch, enqueue);
            if let (Some(outcomes), Command::Results(results)) = (outcomes.unwrap(), &command) {
                let ids = Vec::from_iter(results.statements.iter().map(|it| it.statement_id));
                let reply = self.apply(command);
                in_flight.unwrap().settle(Some(&reply));
                return Ok((outcomes.resolve(reply).unwrap(), ids));
            }
        }
        panic!("nothing was written between the evaluations");
    }

    /// Proposes and applies the next entry of a write.
    pub fn propose(
        &mut self,
        planner: &mut Planner,
        proposal: Proposal,
    ) -> Result<Reply, QueryError> {
        if let Proposal::Command(command) = proposal {
            self.entries.push(Entry {
                statements: command
                    .statements
                    .iter()
                    .map(|it| it.statement_id)
                    .collect(),
                candidates: Outline::of(&command.statements[0].operation).candidates,
                command: Some((*command).clone()),
            });
            return Ok(self.apply(Command::Write(*command)));
        }
        let planner = planner.current();
        let candidates = planner.outlines().next().unwrap().candidates;
        let mut next_id = self.next_object_id;
        let (reply, statements) = self.evaluate_and_apply(|writer, reader, options| {
            let mut environment = Environment {
                now_ms: NOW_MS,
                generate_id: &mut || object_id(&mut next_id),
            };
            planner.evaluate(writer, reader, options, &mut environment)
        })?;
        self.next_object_id = next_id;
        self.entries.push(Entry {
            statements,
            candidates,
            command: None,
        });
        Ok(reply)
    }

    /// A function that latches a document, or queues for its latch, until its result is dropped.
    pub fn latcher(&self) -> impl Fn(Bson) -> Writer + use<> {
        let (pending, reader) = (self.pending.clone(), self.reader());
        move |id| {
            let removal = vec![delete(&doc! { "_id": id }, false)];
            let mut planner = WritePlanner::delete(WriteOptions::new(namespace()), removal);
            let mut environment = Environment {
                now_ms: NOW_MS,
                generate_id: &mut || unreachable!("it deletes"),
            };
            planner.next(&mut environment).unwrap();
            let mut writer = pending.writer();
            let evaluation =
                planner.evaluate(&mut writer, &reader, Default::default(), &mut environment);
            if let Evaluation::Busy(key) = evaluation.unwrap() {
                writer.await_latch(key, Box::new(|| {}));
            }
            writer
        }
    }

    pub fn apply(&mut self, command: Command) -> Reply {
        let index = self.machine.applied().index + 1;
        let reply = self
            .machine
            .apply(index, 1, &command.encode_for(self.feature_level).unwrap())
            .unwrap();
        self.history_bytes.push(self.machine.changes().len());
        reply
    }

    /// Runs a write to completion. `interfere` is called before each of the write's entries is
    /// evaluated, with that entry's position, and may apply competing commands.
    pub fn write_with(
        &mut self,
        planner: WritePlanner,
        mut interfere: impl FnMut(&mut Database, usize),
    ) -> Result<WriteOutcome, QueryError> {
        let mut proposed = 0;
        self.write_through(planner, |database, planner, proposal| {
            interfere(database, proposed);
            proposed += 1;
            database.propose(planner, proposal)
        })
    }

    /// Runs a write to completion. `answer` handles each proposal and returns its reply.
    pub fn write_through(
        &mut self,
        planner: WritePlanner,
        mut answer: impl FnMut(&mut Database, &mut Planner, Proposal) -> Result<Reply, QueryError>,
    ) -> Result<WriteOutcome, QueryError> {
        // This write may run inside another write's `interfere`, so save that write's watch.
        let outer_watch = self.watch.take();
        let mut planner = self.begin(planner);
        while let Some(proposal) = self.plan(&mut planner)? {
            let reply = answer(self, &mut planner, proposal)?;
            planner.applied(reply)?;
        }
        self.watch = outer_watch;
        Ok(planner.outcome())
    }

    /// Begins a write with the planner of the current feature level.
    pub fn begin(&self, planner: WritePlanner) -> Planner {
        if self.feature_level >= FEATURE_LEVEL_RESULTS {
            return Planner::Current(Box::new(planner));
        }
        let edition = Command::edition_for(self.feature_level);
        Planner::Legacy(Box::new(LegacyPlanner::new(planner.bulk, edition)))
    }

    /// Advances the planner to its next entry; `None` if the write is finished.
    pub fn plan(&mut self, planner: &mut Planner) -> Result<Option<Proposal>, QueryError> {
        loop {
            match self.next_step(planner)? {
                Next::NeedSnapshot => {
                    let watch = self
                        .pending
                        .watch(planner.bulk().namespace(), &self.reader().catalog());
                    self.watch = Some(Arc::new(watch));
                    planner.snapshot(&self.reader().snapshot());
                }
                Next::Propose(proposal) => return Ok(Some(proposal)),
                Next::Finished => return Ok(None),
            }
        }
    }

    /// Advances the planner and returns its next step.
    pub fn next_step(&mut self, planner: &mut Planner) -> Result<Next, QueryError> {
        let environment = &mut Environment {
            now_ms: NOW_MS,
            generate_id: &mut || object_id(&mut self.next_object_id),
        };
        Ok(match planner {
            Planner::Current(planner) => match planner.next(environment)? {
                Step::NeedSnapshot => Next::NeedSnapshot,
                Step::Evaluate => Next::Propose(Proposal::Evaluation),
                Step::Finished => Next::Finished,
            },
            Planner::Legacy(planner) => match planner.next(environment)? {
                LegacyStep::NeedSnapshot => Next::NeedSnapshot,
                LegacyStep::Propose(command) => Next::Propose(Proposal::Command(command)),
                LegacyStep::Finished => Next::Finished,
            },
        })
    }

    /// Forty documents `{_id, a: _id % 10, b: _id % 4}`, with these indexes.
    pub fn with_forty(indexes: &[(&str, Document)]) -> Database {
        let mut database = Database::new();
        let documents = (0..40)
            .map(|id| raw(&doc! {"_id": id, "a": id % 10, "b": id % 4}))
            .collect();
        let insert = InsertRequest { documents };
        database
            .write(WritePlanner::insert(WriteOptions::new(namespace()), insert))
            .unwrap();
        for (name, key) in indexes {
            database
                .create_index(raw(&doc! {"key": key, "name": *name}))
                .unwrap();
        }
        database
    }

    pub fn write(&mut self, planner: WritePlanner) -> Result<WriteOutcome, QueryError> {
        self.write_with(planner, |_, _| {})
    }

    /// Creates an index and runs its build to completion.
    pub fn create_index(&mut self, spec: RawDocumentBuf) -> Result<(), CommandError> {
        let created = self.apply(Command::CreateIndexes {
            namespace: namespace(),
            specs: vec![spec],
        });
        if let Reply::Failed(error) = created {
            return Err(error);
        }
        while let Some(command) = self.machine.reader().background_command() {
            if let Reply::Failed(error) = self.apply(command) {
                return Err(error);
            }
        }
        Ok(())
    }
}

fn object_id(next: &mut u64) -> ObjectId {
    let mut bytes = [0; 12];
    bytes[4..].copy_from_slice(&next.to_be_bytes());
    *next += 1;
    ObjectId::from_bytes(bytes)
}

/// An aggregation request on the test collection.
pub fn pipeline(stages: &[Document]) -> AggregateRequest {
    AggregateRequest {
        namespace: namespace(),
        pipeline: stages
            .iter()
            .map(|stage| RawBson::Document(raw(stage)))
            .collect(),
        hint: None,
        context: query_language::Context::at(0, 1),
        interrupt: Interrupt::never(),
    }
}

/// An update of the first document that matches.
pub fn update_one(filter: &Document, update: RawBson) -> UpdateStatement {
    UpdateStatement {
        filter: raw(filter),
        update,
        array_filters: Vec::new(),
        multi: false,
        upsert: false,
        hint: None,
        sort: None,
        collation: None,
    }
}

/// A deletion of the first matching document, or of all matches if `multi` is set.
pub fn delete(filter: &Document, multi: bool) -> DeleteStatement {
    DeleteStatement {
        filter: raw(filter),
        multi,
        hint: None,
        collation: None,
    }
}

pub fn rows(cursor: Result<FindCursor, QueryError>) -> Result<Vec<Document>, QueryError> {
    cursor?
        .map(|row| Ok(Document::try_from(row?.into_document()).unwrap()))
        .collect()
}

pub fn raw(document: &Document) -> RawDocumentBuf {
    RawDocumentBuf::try_from(document).unwrap()
}

/// Parses one JSON value at the start of `text`, and returns it with the remaining text.
pub fn parse_json(text: &str) -> (Bson, &str) {
    let mut values = serde_json::Deserializer::from_str(text).into_iter();
    let value = values.next().expect("a JSON value").expect("valid JSON");
    let rest = &text[values.byte_offset()..];
    (to_bson(value), rest.trim_start())
}

fn to_bson(value: serde_json::Value) -> Bson {
    use serde_json::Value;
    match value {
        Value::Null => Bson::Null,
        Value::Bool(value) => Bson::Boolean(value),
        Value::Number(number) => match number.as_i64() {
            Some(number) => i32::try_from(number).map_or(Bson::Int64(number), Bson::Int32),
            None => Bson::Double(number.as_f64().unwrap()),
        },
        Value::String(text) => Bson::String(text),
        Value::Array(values) => Bson::Array(values.into_iter().map(to_bson).collect()),
        Value::Object(fields) => Bson::Document(
            fields
                .into_iter()
                .map(|(name, value)| (name, to_bson(value)))
                .collect(),
        ),
    }
}

pub fn to_json(value: &Bson) -> serde_json::Value {
    use serde_json::Value;
    match value {
        Bson::Boolean(value) => Value::from(*value),
        Bson::Int32(value) => Value::from(*value),
        Bson::Int64(value) => Value::from(*value),
        Bson::Double(value) => Value::from(*value),
        Bson::String(value) => Value::from(value.as_str()),
        Bson::Array(values) => values.iter().map(to_json).collect(),
        Bson::Document(fields) => Value::Object(
            fields
                .iter()
                .map(|(name, value)| (name.clone(), to_json(value)))
                .collect(),
        ),
        other => Value::from(other.to_string()),
    }
}
