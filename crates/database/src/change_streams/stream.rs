//! One change stream: its position in the log, and the events buffered for its next batch.

use std::cell::Cell;
use std::collections::VecDeque;

use bson::raw::{RawArrayBuf, RawBsonRef, RawDocument};
use bson::{RawDocumentBuf, Timestamp};
use query::Row;
use query_language::Context;
use query_language::aggregation::{Pipeline, fills_with_values};
use state_machine::{Change, ChangeKind, CommandError, Namespace, is_wall_time, timestamp_of};
use tokio::sync::watch;

use super::chunk::{Chunk, FedEntry, history_lost};
use super::options::{Scope, Start, StreamOptions};
use super::reader::HistoryReader;
use super::required_images::RequiredImages;
use super::subscriptions::Interest;
use super::token::{Position, Token};
use super::{event, seek, split};
use crate::cursors::{LargeEventGate, Limiter, Look, Tail};
use crate::{Database, Error, ErrorKind, OperationContext, ReadLevel, cluster_time, read_point};

/// The stages allowed after `$changeStream`. Each processes one event at a time.
const STAGES: [&str; 8] = [
    "$addFields",
    "$match",
    "$project",
    "$redact",
    "$replaceRoot",
    "$replaceWith",
    "$set",
    "$unset",
];

/// MongoDB's error code for any other stage.
const ILLEGAL_OPERATION: i32 = 20;

/// The source of a change stream cursor.
pub struct ChangeStream {
    reader: HistoryReader,
    gate: LargeEventGate,
    cluster_id: [u8; 16],
    options: StreamOptions,
    pipeline: Option<Pipeline>,
    required_images: RequiredImages,
    /// Whether oversized events are split into fragments.
    splits: bool,
    /// Every event up to this position is in `ready`, delivered, or filtered out.
    read_up_to: Position,
    /// The latest known cluster time up to `read_up_to`, or the stream's start time if that is
    /// later.
    time: Timestamp,
    /// Changes with an earlier wall-clock time are skipped.
    not_before: Timestamp,
    ready: VecDeque<Row>,
    /// The token of the last delivered event, or of the start position.
    given: RawDocumentBuf,
    /// Whether the current batch contains events.
    gave_some: bool,
    /// The token of the `invalidate` event that has ended the stream.
    invalidation: Option<Token>,
}

impl ChangeStream {
    /// Opens a stream whose events pass through `stages`, which are evaluated in `evaluation`.
    pub async fn open(
        context: &OperationContext<'_>,
        options: StreamOptions,
        stages: &[&RawDocument],
        evaluation: &Context,
    ) -> Result<ChangeStream, Error> {
        let database = context.database;
        if context.transaction.is_some() {
            let message = "$changeStream cannot be used in a transaction".to_owned();
            return Err(ErrorKind::NotInTransaction(message).into());
        }
        if !matches!(context.read_concern.level, None | Some(ReadLevel::Majority)) {
            return Err(Error::invalid_options(
                "$changeStream cannot run with a readConcern other than 'majority'",
            ));
        }
        let mut stages = stages.to_vec();
        let splits = split::take_stage(&mut stages)?;
        let pipeline = pipeline(&stages, evaluation)?;
        cluster_time::ensure_started(database).await;
        // Every write acknowledged so far either precedes the stream or is delivered by it.
        let snapshot = read_point::snapshot(context).await?;
        if let Scope::Collection(namespace) = &options.scope
            && snapshot.catalog().is_view_or_time_series(namespace)
        {
            let namespace = namespace.clone();
            return Err(CommandError::NotOnView { namespace }.into());
        }
        let cluster_id = database.node.status().cluster_id;
        let (mut time, mut not_before) = (timestamp_of(0), timestamp_of(0));
        let position = match options.start {
            Start::Now => Position::after(snapshot.as_of()),
            Start::At(index) => Position::after(index.saturating_sub(1)),
            Start::AtClock(start) => {
                let (after, is_exact) = seek::start_at(context, start).await?;
                (time, not_before) = (if is_exact { start } else { time }, start);
                Position::after(after)
            }
            Start::After(token) => {
                check_cluster(&token, cluster_id)?;
                if token.position.fragment != Position::WHOLE && !splits {
                    return Err(ErrorKind::StreamFailed(format!(
                            "To resume from a split event, the $changeStream pipeline must include a {} stage",
                            split::STAGE
                        )).into());
                }
                (time, not_before) = (token.time, token.time);
                token.position
            }
        };
        let interest = match &options.scope {
            Scope::Collection(namespace) => Interest::Collection(namespace.clone()),
            Scope::Database(database) => Interest::Database(database.clone()),
            Scope::Cluster => Interest::Everything,
        };
        let reader = HistoryReader::new(context, interest, position.entry_before());
        reader.check_retained(database)?;
        let mut stream = ChangeStream {
            reader,
            gate: LargeEventGate::new(context),
            cluster_id,
            required_images: RequiredImages::new(&options, pipeline.as_ref()),
            options,
            pipeline,
            splits,
            read_up_to: position,
            time,
            not_before,
            ready: VecDeque::new(),
            given: RawDocumentBuf::new(),
            gave_some: false,
            invalidation: None,
        };
        stream.given = stream.high_water_mark();
        Ok(stream)
    }

    /// The namespace in the cursor's replies.
    pub fn namespace(&self) -> Namespace {
        match &self.options.scope {
            Scope::Collection(namespace) => namespace.clone(),
            Scope::Database(database) => Namespace::new(database, "$cmd.aggregate"),
            Scope::Cluster => Namespace::new("admin", "$cmd.aggregate"),
        }
    }

    fn token(&self, time: Timestamp, position: Position) -> Token {
        Token {
            cluster_id: self.cluster_id,
            time,
            position,
            is_invalidation: false,
        }
    }

    /// Returns the resume token for `read_up_to`.
    fn high_water_mark(&mut self) -> RawDocumentBuf {
        let index = self.read_up_to.entry_before();
        // Log entries without changes also advance the cluster time, but they are not in the
        // history, so ask the state machine.
        if let Ok(database) = self.reader.database()
            && let Ok(Some(time)) = database.node.reader().time_at(index)
        {
            self.time = self.time.max(time);
        }
        self.token(self.time, self.read_up_to).document()
    }

    /// Whether an event is ready or the stream has ended.
    fn has_result(&self) -> bool {
        !self.ready.is_empty() || self.invalidation.is_some()
    }

    /// Advances to the next event, or to the end of the chunk.
    fn scan(&mut self, database: &Database, chunk: &Chunk) -> Result<Look, Error> {
        for entry in chunk.after(self.read_up_to.entry_before()) {
            let Position { index, event, .. } = self.read_up_to;
            let current = if index == entry.index {
                event as usize / 2
            } else {
                0
            };
            let changes = entry.changed.changes.iter().enumerate();
            for (offset, change) in changes.skip(current.saturating_sub(entry.first_place)) {
                if !self.emit_events(database, entry, entry.first_place + offset, change)? {
                    return Ok(Look::Throttled);
                }
                if self.has_result() {
                    return Ok(Look::Ended);
                }
            }
        }
        self.reader.advance(chunk);
        self.skip(database);
        Ok(Look::ReadOn)
    }

    /// Moves both the reader and `read_up_to` to whichever of the two is further ahead, and past
    /// the entries that do not concern this stream.
    fn skip(&mut self, database: &Database) {
        self.reader.skip(database, self.read_up_to.entry_before());
        self.read_up_to = self.read_up_to.max(Position::after(self.reader.after()));
    }

    /// Emits the events of one change. Returns false, without advancing, if the event is large and
    /// no `LargeEventPermit` is free.
    fn emit_events(
        &mut self,
        database: &Database,
        entry: &FedEntry,
        place: usize,
        change: &Change,
    ) -> Result<bool, Error> {
        // Changes get even numbers, so that an `invalidate` event can follow its cause.
        let event = u32::try_from(2 * place).unwrap_or(Position::ALL - 2);
        let position = Position::after_event(entry.index, event);
        let time = entry.cluster_time(place);
        let is_due = time >= self.not_before || !is_wall_time(time);
        if is_due && position > self.read_up_to && self.is_watched(change) {
            let token = self.token(time, position);
            // The lookup skips a large document if no permit is free, which leaves the event
            // incomplete. Such an event can be discarded, because events with a lookup are never
            // cached for other streams.
            let is_complete = Cell::new(true);
            let admits = |bytes| {
                is_complete.set(self.gate.admits(bytes));
                is_complete.get()
            };
            let lookup = |change: &Change, id: RawBsonRef<'_>| find(database, change, id, admits);
            let make = || event::of_change(&self.options, &token, entry, change, &lookup);
            let event = entry.event(place, self.options.shape_of(change), make)?;
            if !is_complete.get() || !self.gate.admits(event.as_bytes().len()) {
                return Ok(false);
            }
            if self.required_images.admit(database, change, &event)? {
                self.pass(database, event, &token)?;
            }
        }
        let end = Position::after_event(entry.index, event + 1);
        if is_due && end > self.read_up_to && self.is_invalidated_by(change) {
            let token = Token {
                is_invalidation: true,
                ..self.token(time, end)
            };
            self.pass(database, event::invalidate(&token, entry)?.into(), &token)?;
            self.invalidation = Some(token);
        }
        self.read_up_to = self.read_up_to.max(position);
        self.time = self.time.max(time);
        Ok(true)
    }

    fn is_watched(&self, change: &Change) -> bool {
        let scope = &self.options.scope;
        let is_in_scope = match (&change.kind, scope) {
            (ChangeKind::DropDatabase, Scope::Collection(_)) => false,
            (ChangeKind::DropDatabase, Scope::Database(own)) => *own == change.namespace.database,
            (ChangeKind::Rename { to, .. }, _) => scope.holds(&change.namespace) || scope.holds(to),
            _ => scope.holds(&change.namespace),
        };
        is_in_scope && event::name(&change.kind, self.options.is_expanded).is_some()
    }

    /// Whether this change invalidates the stream.
    fn is_invalidated_by(&self, change: &Change) -> bool {
        match (&self.options.scope, &change.kind) {
            (Scope::Collection(own), ChangeKind::Drop) => *own == change.namespace,
            (Scope::Collection(own), ChangeKind::Rename { to, .. }) => {
                *own == change.namespace || own == to
            }
            (Scope::Database(own), ChangeKind::DropDatabase) => *own == change.namespace.database,
            _ => false,
        }
    }

    /// Runs an event through the client's pipeline.
    fn pass(&mut self, database: &Database, event: Row, token: &Token) -> Result<(), Error> {
        let Some(pipeline) = &self.pipeline else {
            return self.put(event, token);
        };
        let id = token.document();
        let input = Box::new(std::iter::once(Ok(event.into_document())));
        let passed = database
            .runtime
            .blocking(true, || pipeline.run(input).collect::<Result<Vec<_>, _>>())?;
        for event in passed {
            if event.get_document("_id").ok() != Some(&*id) {
                return Err(ErrorKind::StreamFailed("Encountered an event whose _id field, which contains the resume token, was modified by the pipeline. Modifying the _id \
                     field of an event makes it impossible to resume the stream from that point. Only transformations that retain the \
                     unmodified _id field are allowed.".to_owned()).into());
            }
            self.put(event.into(), token)?;
        }
        Ok(())
    }

    fn put(&mut self, event: Row, token: &Token) -> Result<(), Error> {
        match self.splits {
            true => {
                let told = self.read_up_to.fragments_of(token.position);
                let parts = split::split(event.into_document(), token, told)?;
                self.ready.extend(parts.into_iter().map(Row::from));
            }
            false => self.ready.push_back(event),
        }
        Ok(())
    }
}

impl Tail for ChangeStream {
    fn look(&mut self) -> Result<Look, Error> {
        if self.has_result() {
            return Ok(Look::Ended);
        }
        let database = self.reader.database()?;
        self.skip(&database);
        let Some(scan) = self.reader.read(&database)? else {
            return Ok(Look::UpToDate);
        };
        self.scan(&database, &scan.chunk)
    }

    fn gate(&mut self) -> Option<&mut LargeEventGate> {
        Some(&mut self.gate)
    }

    fn take(&mut self) -> Option<Row> {
        let event = self.ready.pop_front();
        // The final batch carries the `invalidate` token even if the pipeline removed that event.
        if let (None, Some(token)) = (&event, &self.invalidation) {
            self.given = token.document();
        }
        event
    }

    fn goes_on(&self) -> bool {
        self.invalidation.is_none() || !self.ready.is_empty()
    }

    fn awaits(&self) -> bool {
        true
    }

    fn limiter(&self) -> Option<Limiter> {
        self.reader.limiter(self.pipeline.is_some())
    }

    fn news(&mut self) -> (&mut watch::Receiver<u64>, u64) {
        self.reader.news()
    }

    fn give(&mut self, event: &RawDocument) {
        if let Ok(token) = event.get_document("_id") {
            self.given = token.to_owned();
            self.gave_some = true;
        }
    }

    fn resume_token(&mut self, waits: bool) -> Option<RawDocumentBuf> {
        // Clients expect the last event's token. Only an empty batch gets the high-water mark.
        let gave_some = std::mem::take(&mut self.gave_some);
        Some(match gave_some || waits || self.has_result() {
            true => self.given.clone(),
            false => self.high_water_mark(),
        })
    }
}

/// Rejects a token from another cluster. That includes the source of a restored backup, whose later
/// events this cluster does not have.
fn check_cluster(token: &Token, own: [u8; 16]) -> Result<(), Error> {
    match token.cluster_id == own {
        true => Ok(()),
        false => Err(history_lost(
            "the resume token was issued by another cluster, or before a restore",
        )),
    }
}

fn pipeline(stages: &[&RawDocument], evaluation: &Context) -> Result<Option<Pipeline>, Error> {
    let mut listed = RawArrayBuf::new();
    stages.iter().for_each(|stage| listed.push(*stage));
    // Parse first, so that an unknown stage is reported as unknown.
    let pipeline = Pipeline::parse(&listed, evaluation)?;
    for stage in stages {
        if let Some(first) = stage.iter().next() {
            let name = first?.0;
            if !STAGES.contains(&name.as_str()) && !fills_with_values(stage) {
                return Err(Error::numbered(
                    ILLEGAL_OPERATION,
                    format!("{name} is not permitted in a $changeStream pipeline"),
                ));
            }
        }
    }
    Ok((!stages.is_empty()).then_some(pipeline))
}

/// Looks up the current version of a document. Returns `None` if the document no longer exists, its
/// collection was replaced, or `admits` rejects its size.
fn find(
    database: &Database,
    change: &Change,
    id: RawBsonRef<'_>,
    admits: impl Fn(usize) -> bool,
) -> Result<Option<RawDocumentBuf>, Error> {
    let snapshot = database.local_snapshot();
    let collection = snapshot.collection(&change.namespace);
    let Some(collection) = collection.filter(|collection| collection.uuid == change.uuid) else {
        return Ok(None);
    };
    let found = snapshot.get(collection.id, id)?;
    Ok(match found.filter(|stored| admits(stored.len())) {
        Some(stored) => Some(RawDocumentBuf::from_bytes(stored.to_vec())?),
        None => None,
    })
}
