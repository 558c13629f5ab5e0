//! Decides which statements of a write form its next entry. The crate's documentation shows how to
//! drive it.

mod estimates;
mod execution;
mod prepared;
mod scans;

use std::sync::Arc;

use bson::RawDocumentBuf;
use query::QueryError;
use query_language::filter::Filter;
use query_language::projection::Projection;
use state_machine::{
    CollectionEntry, CommandError, Executed, Namespace, ReadableState, Reader, Reply, Transaction,
};

use crate::bulk::{Bulk, COMMAND_STATEMENTS_MAX, Inserts};
use crate::evaluate::{Evaluation, EvaluationOptions, evaluate_in_transaction};
use crate::locks::Writer;
use crate::outcome::WriteOutcome;
use crate::request::{
    BulkStatement, DeleteStatement, Environment, FindAndModifyRequest, InsertRequest,
    UpdateStatement, WriteOptions,
};
use crate::statement::{Change, Work, checking};
use prepared::{FirstTargets, Parsed};

/// A command is closed once its searches have examined this many index entries and documents.
const COMMAND_EXAMINED_MAX: u64 = 50_000;

/// Even after a short entry, the next is expected to hold this many statements.
const EXPECTED_STATEMENTS_MIN: usize = 32;
/// The lowest limit that stale early searches can set on the statements of an entry.
const CONTESTED_STATEMENTS_MIN: usize = 4;

/// The next action for the caller of a planner.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// Supply a snapshot with every write that has finished so far, then call `next` again.
    NeedSnapshot,
    /// Call [`WritePlanner::evaluate`] and propose the entry, or call [`WritePlanner::execute`].
    /// Supply the reply, then call `next` again.
    Evaluate,
    /// The write is complete; take the outcome.
    Finished,
}

/// Plans one write command, entry by entry.
#[derive(Debug)]
pub struct WritePlanner {
    /// The statements and their outcomes.
    pub bulk: Bulk,
    /// The position of the last update or delete.
    last_change: Option<usize>,
    /// For each position, the lowest statement id from there on; empty if the ids are the positions.
    lowest_ids: Vec<i32>,
    /// The collection as it was last seen.
    collection: Option<Arc<CollectionEntry>>,
    parsed: Option<Parsed>,
    /// The number of times that a statement has been parsed.
    parses: u64,
    /// Set from [`Step::Evaluate`] until the reply.
    first: Option<FirstTargets>,
    /// The statements before this position are included in an earlier estimate of bytes.
    counted_to: usize,
    /// The number of statements that the next entry is expected to hold, judging by the last. In a
    /// transaction, it is also the limit.
    statements_max: usize,
    /// The limit on the statements that are searched ahead, in proportion to the last entry.
    scans_max: usize,
    /// The limit on the statements of an entry outside a transaction. A stale early search wastes
    /// the evaluation of all later statements, and a [`crate::Window`] does not limit a small
    /// request. So if such an entry finishes a statement, the limit follows what was applied.
    contested_max: usize,
    /// Whether an early search of the current entry was stale.
    was_stale: bool,
    /// Whether any statement has a sort order.
    has_claims: bool,

    /// Set if the write reserves auto-increment values, and has no statements.
    draw: Option<Draw>,
}

#[derive(Debug, Clone, Copy)]
enum Draw {
    Wanted { least: i64, count: u32 },
    Done { first: Option<i64> },
}

impl WritePlanner {
    /// Plans an `insert`.
    pub fn insert(options: WriteOptions, request: InsertRequest) -> WritePlanner {
        let work = request.documents.into_iter();
        Self::new(options, work.map(Work::Insert).collect())
    }

    /// Plans an `update`.
    pub fn update(options: WriteOptions, statements: Vec<UpdateStatement>) -> WritePlanner {
        let change = |statement| Change::from_update(statement, RawDocumentBuf::new());
        Self::new(
            options,
            statements.into_iter().map(change).map(Work::from).collect(),
        )
    }

    /// Plans a `delete`.
    pub fn delete(options: WriteOptions, statements: Vec<DeleteStatement>) -> WritePlanner {
        let changes = statements.into_iter().map(Change::from_delete);
        Self::new(options, changes.map(Work::from).collect())
    }

    /// Plans statements of any kind, in their order.
    pub fn bulk(options: WriteOptions, statements: Vec<BulkStatement>) -> WritePlanner {
        let work = statements.into_iter().map(|statement| match statement {
            BulkStatement::Insert(document) => Work::Insert(document),
            BulkStatement::Update(update, constants) => {
                Change::from_update(update, constants).into()
            }
            BulkStatement::Delete(delete) => Change::from_delete(delete).into(),
        });
        Self::new(options, work.collect())
    }

    /// Plans a `findAndModify`. The document to return is in [`WriteOutcome::value`].
    pub fn find_and_modify(options: WriteOptions, request: FindAndModifyRequest) -> WritePlanner {
        let mut context = checking(&options.terms).without_random();
        let specification = request.projection.clone();
        // With `$near`, the projection may use `$meta` to return the distance.
        let has_meta = |it: &RawDocumentBuf| it.as_bytes().windows(5).any(|it| it == b"$meta");
        if specification.as_ref().is_some_and(has_meta)
            && let Ok(filter) = Filter::parse_in(&request.filter, &checking(&options.terms))
            && filter.near().is_some()
        {
            context = context.scored_by(&filter);
        }
        let projection = request
            .projection
            .as_deref()
            .map(|fields| Projection::parse_in(fields, &context))
            .transpose();
        let work = match &projection {
            Ok(_) => Change::from_find_and_modify(request).into(),
            Err(error) => Work::Refused(error.clone().into()),
        };
        let mut planner = Self::new(options, vec![work]);
        planner.bulk.projection = projection.ok().flatten();
        let is_plain = planner
            .bulk
            .projection
            .as_ref()
            .is_none_or(Projection::is_plain);
        planner.bulk.unbound_projection = specification.filter(|_| !is_plain);
        planner
    }

    /// Plans the insert of documents that are known to be valid, such as stored ones, as they are.
    pub fn copy(options: WriteOptions, documents: Vec<RawDocumentBuf>) -> WritePlanner {
        let mut planner = Self::insert(options, InsertRequest { documents });
        planner.bulk.inserts = Inserts::Copies;
        planner
    }

    /// Plans the reservation of `count` auto-increment values, none of them below `least`. The result
    /// is [`WritePlanner::first_number`].
    pub fn draw_numbers(namespace: Namespace, least: i64, count: u32) -> WritePlanner {
        WritePlanner {
            draw: Some(Draw::Wanted { least, count }),
            ..Self::new(WriteOptions::new(namespace), Vec::new())
        }
    }

    fn new(options: WriteOptions, work: Vec<Work>) -> WritePlanner {
        let mut planner = WritePlanner {
            last_change: work.iter().rposition(|it| matches!(it, Work::Change(_))),
            has_claims: work.iter().any(Work::is_sorted),
            bulk: Bulk::new(options, work),
            lowest_ids: Vec::new(),
            collection: None,
            parsed: None,
            parses: 0,
            first: None,
            counted_to: 0,
            statements_max: COMMAND_STATEMENTS_MAX,
            scans_max: COMMAND_STATEMENTS_MAX,
            contested_max: COMMAND_STATEMENTS_MAX,
            was_stale: false,
            draw: None,
        };
        if !planner.bulk.options.statement_ids.is_empty() {
            let mut ids = Vec::from_iter(
                (0..planner.bulk.work.len()).map(|it| planner.bulk.statement_id(it)),
            );
            (1..ids.len())
                .rev()
                .for_each(|place| ids[place - 1] = ids[place - 1].min(ids[place]));
            planner.lowest_ids = ids;
        }
        planner
    }

    /// Returns the next step. An error ends the whole write; earlier entries are not rolled back.
    pub fn next(&mut self, environment: &mut Environment<'_>) -> Result<Step, QueryError> {
        if let Some(Draw::Wanted { .. }) = self.draw {
            return Ok(Step::Evaluate);
        }
        let request_ms = &mut self.bulk.options.terms.request_ms;
        let environment = &mut Environment {
            now_ms: *request_ms.get_or_insert(environment.now_ms),
            generate_id: &mut *environment.generate_id,
        };
        while self.bulk.resume() {
            if let Some(step) = self.prepare_first(environment)? {
                // A transaction would otherwise have to copy its writes for every statement.
                self.bulk.snapshot = None;
                self.parsed.take_if(|it| !it.is_small());
                return Ok(step);
            }
            self.forget_finished();
        }
        Ok(Step::Finished)
    }

    /// After [`Step::Evaluate`], builds the next entry on the leader. No statement finishes before
    /// the reply, so an evaluation can be discarded and repeated.
    pub fn evaluate(
        &mut self,
        writer: &mut Writer,
        reader: &Reader,
        options: EvaluationOptions<'_>,
        environment: &mut Environment<'_>,
    ) -> Result<Evaluation, QueryError> {
        if let Some(Draw::Wanted { least, count }) = self.draw {
            return Ok(writer.evaluate_draw(
                self.bulk.namespace(),
                least,
                count,
                reader,
                options,
            )?);
        }
        self.was_stale |= writer.stale_from.is_some();
        let header = self.header(environment.now_ms);
        writer.evaluate(header, reader, options, |entry| {
            self.add_statements(entry, environment)
        })
    }

    /// Like [`WritePlanner::evaluate`], for a transaction. The result includes the reply.
    pub fn execute(
        &mut self,
        transaction: &Transaction,
        environment: &mut Environment<'_>,
    ) -> Result<Executed, QueryError> {
        let header = self.header(environment.now_ms);
        evaluate_in_transaction(transaction, header, |entry| {
            self.add_statements(entry, environment)
        })
    }

    /// Supplies the reply to the entry; see [`Bulk::applied`].
    pub fn applied(&mut self, reply: Reply) -> Result<(), CommandError> {
        if let Reply::NumbersDrawn { first } = reply {
            self.draw = Some(Draw::Done { first });
            return Ok(());
        }
        self.first = None;
        if let Some(reached) = self.bulk.applied(reply)? {
            self.scans_max = 2 * reached.answered;
            self.statements_max = self
                .scans_max
                .clamp(EXPECTED_STATEMENTS_MIN, COMMAND_STATEMENTS_MAX);
            // A request of which no statement has finished may still fit in one entry.
            let has_progressed = reached.open < reached.answered;
            let least = match std::mem::take(&mut self.was_stale) && has_progressed {
                true => CONTESTED_STATEMENTS_MIN,
                false => self.contested_max,
            };
            self.contested_max = self.scans_max.clamp(least, COMMAND_STATEMENTS_MAX);
        }
        self.forget_finished();
        Ok(())
    }

    /// The outcome so far; complete once [`Step::Finished`] has been returned.
    #[inline]
    pub fn outcome(self) -> WriteOutcome {
        self.bulk.outcome()
    }

    /// The first reserved value; `None` if the collection or its counter is gone.
    pub fn first_number(&self) -> Option<i64> {
        match self.draw {
            Some(Draw::Done { first }) => first,
            _ => None,
        }
    }

    /// The collection whose documents are written; `None` if only its counter is.
    #[inline]
    pub fn written_collection(&self) -> Option<&Namespace> {
        self.draw.is_none().then_some(self.bulk.namespace())
    }

    /// Whether the next entry may have to be compared with the writes that follow its snapshot: if a
    /// statement changes the first match in a sort order, or follows another in an ordered write.
    pub fn needs_watch(&self) -> bool {
        let is_alone = self.first.as_ref().is_some_and(|it| it.is_alone);
        let has_followers =
            self.bulk.options.ordered && self.bulk.first_open + 1 < self.bulk.work.len();
        !is_alone && (has_followers || self.has_claims)
    }

    /// Supplies the collection as it is now, so that statements need not be parsed again for it. In
    /// a time series, `_id` is an ordinary field. If the collection turns out not to be one, apply
    /// rejects the statements or returns them to be planned again.
    pub fn expect_collection(&mut self, collection: Option<Arc<CollectionEntry>>) {
        if collection
            .as_ref()
            .is_some_and(|it| it.time_series().is_some())
        {
            self.bulk.inserts = Inserts::Measurements;
            self.bulk.options.terms.empty_timestamps = state_machine::EmptyTimestamps::Keep;
            for work in &mut self.bulk.work {
                if let Work::Change(change) = work {
                    change.make_searched();
                }
            }
        }
        self.collection = collection;
    }

    /// Supplies the requested snapshot.
    pub fn snapshot(&mut self, snapshot: &dyn ReadableState) {
        self.bulk.set_snapshot(snapshot);
        self.collection = snapshot
            .catalog()
            .collection(self.bulk.namespace())
            .cloned();
    }

    fn forget_finished(&mut self) {
        self.parsed.take_if(|it| it.place != self.bulk.first_open);
    }

    /// The value of `$$NOW`.
    fn request_ms(&self) -> i64 {
        (self.bulk.options.terms.request_ms).expect("the first step has set it")
    }
}
