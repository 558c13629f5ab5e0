//! One client's stream: its place in the log, and the events that wait for its next batch.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};

use bson::RawDocumentBuf;
use bson::raw::{RawArrayBuf, RawBsonRef, RawDocument};
use query::Row;
use query_language::aggregation::Pipeline;
use state_machine::{Change, ChangeKind, ChangedEntry, CommandError, Namespace};
use tokio::sync::watch;

use super::feed::{self, FedEntry, history_lost, history_lost_at};
use super::options::{Scope, Start, StreamOptions};
use super::tail::{Look, Tail};
use super::token::{Position, Token};
use super::{event, split};
use crate::mongo_wire::batches;
use crate::mongo_wire::commands::context;
use crate::mongo_wire::dispatch::Invocation;
use crate::mongo_wire::failure::{Code, Failure};
use crate::mongo_wire::read_point;
use crate::mongo_wire::request::ReadLevel;
use crate::mongo_wire::server::Server;

/// Stages that may follow: they take one event at a time.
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

/// So far behind, telling what is new takes no longer than moving other tasks off the thread.
const NEAR_ENTRIES: u64 = 64;

/// A stream that a cursor reads.
pub(crate) struct ChangeStream {
    server: Weak<Server>,
    cluster_id: [u8; 16],
    options: StreamOptions,
    pipeline: Option<Pipeline>,
    /// Events that are too large are told in fragments.
    splits: bool,
    /// Entries that were read, and are told one event at a time: an event can take much more memory
    /// than its change.
    entries: VecDeque<Arc<FedEntry>>,
    /// The next change of the first of them.
    next_change: usize,
    /// There are no others up to this index.
    entries_until: u64,
    /// All up to here is in `ready`, given, or of no interest.
    read_up_to: Position,
    ready: VecDeque<Row>,
    /// The token of the last event that was given, or where the stream began.
    given: RawDocumentBuf,
    /// This batch has events.
    gave_some: bool,
    /// The scope is gone: there is nothing to come.
    is_over: bool,
    applied: watch::Receiver<u64>,
}

impl ChangeStream {
    pub(super) async fn open(
        invocation: &Invocation<'_>,
        options: StreamOptions,
        stages: &[&RawDocument],
    ) -> Result<ChangeStream, Failure> {
        let (server, request) = (invocation.server, &invocation.request);
        if !matches!(request.options.read_level, None | Some(ReadLevel::Majority)) {
            return Err(Failure::new(
                Code::InvalidOptions,
                "$changeStream cannot run with a readConcern other than 'majority'",
            ));
        }
        let mut stages = stages.to_vec();
        let splits = split::take_stage(&mut stages)?;
        let pipeline = pipeline(invocation, &stages)?;
        // What is acknowledged by now is before the stream, or is told by it.
        let snapshot = read_point::snapshot(invocation).await?;
        if let Scope::Collection(namespace) = &options.scope
            && snapshot
                .collection(namespace)
                .is_some_and(|collection| collection.is_view())
        {
            let namespace = namespace.clone();
            return Err(CommandError::NotOnView { namespace }.into());
        }
        let cluster_id = server.node.status().cluster_id;
        let position = match options.start {
            Start::Now => Position::after(snapshot.as_of()),
            Start::At(index) => Position::after(index.saturating_sub(1)),
            Start::AtClock(time_ms) => {
                Position::after(batches::long(true, || index_at(server, time_ms))?)
            }
            Start::After(token) => {
                check_cluster(server, &token, cluster_id)?;
                if token.position.fragment != Position::WHOLE && !splits {
                    return Err(Failure::new(
                        Code::ChangeStreamFatalError,
                        format!(
                            "To resume from a split event, the $changeStream pipeline must include a {} stage",
                            split::STAGE
                        ),
                    ));
                }
                token.position
            }
        };
        let (wanted, since) = (position.entry_before(), server.node.change_history().since);
        if wanted < since {
            return Err(feed::missing(&server.node, wanted, since));
        }
        server.changes.join(&server.node);
        // While nobody listened, nobody was told.
        server.changes.applied(snapshot.as_of());
        Ok(ChangeStream {
            server: Arc::downgrade(server),
            cluster_id,
            options,
            pipeline,
            splits,
            entries: VecDeque::new(),
            next_change: 0,
            entries_until: 0,
            read_up_to: position,
            ready: VecDeque::new(),
            given: token(cluster_id, position).document(),
            gave_some: false,
            is_over: false,
            applied: server.changes.subscribe(),
        })
    }

    /// What the cursor's replies call it.
    pub(crate) fn namespace(&self) -> Namespace {
        match &self.options.scope {
            Scope::Collection(namespace) => namespace.clone(),
            Scope::Database(database) => Namespace::new(database, "$cmd.aggregate"),
            Scope::Cluster => Namespace::new("admin", "$cmd.aggregate"),
        }
    }

    /// Reads the entries that came next; false if there are none.
    fn read(&mut self, server: &Server) -> Result<bool, Failure> {
        let index = self.read_up_to.entry_before();
        let batch = server.changes.after(&server.node, index)?;
        self.entries = batch.entries.into();
        self.entries_until = batch.until;
        Ok(batch.until > index)
    }

    /// Goes on to the next event, or to the end of the entries that were read.
    fn go_on(&mut self, server: &Server) -> Result<(), Failure> {
        while let Some(entry) = self.entries.front().cloned() {
            while let Some(change) = entry.changed.changes.get(self.next_change) {
                let place = self.next_change;
                self.next_change += 1;
                self.tell(server, &entry, place, change)?;
                if !self.ready.is_empty() || self.is_over {
                    return Ok(());
                }
            }
            self.next_change = 0;
            self.entries.pop_front();
            self.read_up_to = self.read_up_to.max(Position::after(entry.index));
        }
        self.read_up_to = self.read_up_to.max(Position::after(self.entries_until));
        Ok(())
    }

    fn tell(
        &mut self,
        server: &Server,
        entry: &FedEntry,
        place: usize,
        change: &Change,
    ) -> Result<(), Failure> {
        // An event that ends the stream has the number after that of its cause.
        let event = u32::try_from(2 * place).unwrap_or(Position::ALL - 2);
        let position = Position::after_event(entry.index, event);
        if position > self.read_up_to && self.is_about(change) {
            let token = token(self.cluster_id, position);
            let lookup = |change: &Change, id: RawBsonRef<'_>| find(server, change, id);
            let make = || event::of_change(&self.options, &token, entry, change, &lookup);
            let event = entry.event(place, self.options.shape_of(change), make)?;
            self.pass(event, &token)?;
        }
        let end = Position::after_event(entry.index, event + 1);
        if end > self.read_up_to && self.ends_with(change) {
            let token = Token {
                is_invalidation: true,
                ..token(self.cluster_id, end)
            };
            self.pass(event::invalidate(&token, entry)?.into(), &token)?;
            self.is_over = true;
        }
        self.read_up_to = self.read_up_to.max(position);
        Ok(())
    }

    fn is_about(&self, change: &Change) -> bool {
        let scope = &self.options.scope;
        let is_in_scope = match (&change.kind, scope) {
            (ChangeKind::DropDatabase, Scope::Collection(_)) => false,
            (ChangeKind::DropDatabase, Scope::Database(own)) => *own == change.namespace.database,
            (ChangeKind::Rename { to, .. }, _) => scope.holds(&change.namespace) || scope.holds(to),
            _ => scope.holds(&change.namespace),
        };
        is_in_scope && event::name(&change.kind, self.options.is_expanded).is_some()
    }

    /// Whether what is watched is gone after this change.
    fn ends_with(&self, change: &Change) -> bool {
        match (&self.options.scope, &change.kind) {
            (Scope::Collection(own), ChangeKind::Drop) => *own == change.namespace,
            (Scope::Collection(own), ChangeKind::Rename { to, .. }) => {
                *own == change.namespace || own == to
            }
            (Scope::Database(own), ChangeKind::DropDatabase) => *own == change.namespace.database,
            _ => false,
        }
    }

    /// Sends an event through the client's stages.
    fn pass(&mut self, event: Row, token: &Token) -> Result<(), Failure> {
        let Some(pipeline) = &self.pipeline else {
            return self.put(event, token);
        };
        let id = token.document();
        let passed: Vec<_> = pipeline
            .run(Box::new(std::iter::once(Ok(event.into_document()))))
            .collect::<Result<_, _>>()?;
        for event in passed {
            if event.get_document("_id").ok() != Some(&*id) {
                return Err(Failure::new(
                    Code::ChangeStreamFatalError,
                    "Encountered an event whose _id field, which contains the resume token, was modified by the pipeline. Modifying the _id \
                     field of an event makes it impossible to resume the stream from that point. Only transformations that retain the \
                     unmodified _id field are allowed.",
                ));
            }
            self.put(event.into(), token)?;
        }
        Ok(())
    }

    fn put(&mut self, event: Row, token: &Token) -> Result<(), Failure> {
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
    fn look(&mut self) -> Result<Look, Failure> {
        if !self.ready.is_empty() || self.is_over {
            return Ok(Look::Ended);
        }
        let server = self.server.upgrade().ok_or_else(Failure::shutting_down)?;
        if self.entries.is_empty() && !self.read(&server)? {
            return Ok(Look::UpToDate);
        }
        self.go_on(&server)?;
        Ok(match self.ready.is_empty() && !self.is_over {
            true => Look::ReadOn,
            false => Look::Ended,
        })
    }

    fn take(&mut self) -> Option<Row> {
        self.ready.pop_front()
    }

    fn goes_on(&self) -> bool {
        !self.is_over || !self.ready.is_empty()
    }

    fn awaits(&self) -> bool {
        true
    }

    fn is_near(&self) -> bool {
        let newest = *self.applied.borrow();
        self.pipeline.is_none() && newest.saturating_sub(self.read_up_to.index) <= NEAR_ENTRIES
    }

    fn news(&mut self) -> (&mut watch::Receiver<u64>, u64) {
        (&mut self.applied, self.read_up_to.index)
    }

    fn give(&mut self, event: &RawDocument) {
        if let Ok(token) = event.get_document("_id") {
            self.given = token.to_owned();
            self.gave_some = true;
        }
    }

    fn resume_token(&mut self, waits: bool) -> Option<RawDocumentBuf> {
        // Drivers' users expect the token of the last event; only an empty batch brings another.
        let gave_some = std::mem::take(&mut self.gave_some);
        Some(
            match gave_some || waits || !self.ready.is_empty() || self.is_over {
                true => self.given.clone(),
                false => token(self.cluster_id, self.read_up_to).document(),
            },
        )
    }
}

impl Drop for ChangeStream {
    fn drop(&mut self) {
        if let Some(server) = self.server.upgrade() {
            server.changes.leave(&server.node);
        }
    }
}

/// Behind which entry all is that was written from this time on, by the clocks of those who led.
fn index_at(server: &Server, time_ms: i64) -> Result<u64, Failure> {
    let history = server.node.change_history();
    if history.since > 0 && time_ms < history.since_ms {
        return Err(history_lost_at(time_ms, history.since_ms));
    }
    let mut index = server.node.changes_before(time_ms).max(history.since);
    loop {
        let batch = feed::read_records(&server.node, index)?;
        let is_later =
            |record: &[u8]| ChangedEntry::time_ms(record).is_some_and(|it| it >= time_ms);
        for (at, record) in &batch.records {
            if is_later(record) {
                return Ok(at - 1);
            }
        }
        if batch.until <= index {
            return Ok(index);
        }
        index = batch.until;
    }
}

fn token(cluster_id: [u8; 16], position: Position) -> Token {
    Token {
        cluster_id,
        position,
        is_invalidation: false,
    }
}

/// A cluster that was made from another's backup knows nothing of what that told later.
fn check_cluster(server: &Server, token: &Token, own: [u8; 16]) -> Result<(), Failure> {
    match token.cluster_id == own {
        true => Ok(()),
        false => Err(history_lost(
            token.position.index,
            server.node.change_history().since,
        )),
    }
}

fn pipeline(
    invocation: &Invocation<'_>,
    stages: &[&RawDocument],
) -> Result<Option<Pipeline>, Failure> {
    let mut listed = RawArrayBuf::new();
    stages.iter().for_each(|stage| listed.push(*stage));
    // Says first what is no stage at all.
    let pipeline = Pipeline::parse(&listed, &context(&invocation.request)?)?;
    for stage in stages {
        if let Some(first) = stage.iter().next() {
            let name = first?.0;
            if !STAGES.contains(&name.as_str()) {
                return Err(Failure::new(
                    Code::IllegalOperation,
                    format!("{name} is not permitted in a $changeStream pipeline"),
                ));
            }
        }
    }
    Ok((!stages.is_empty()).then_some(pipeline))
}

/// The document as it is now; `None` also if its collection has made way for another.
fn find(
    server: &Server,
    change: &Change,
    id: RawBsonRef<'_>,
) -> Result<Option<RawDocumentBuf>, Failure> {
    let snapshot = server.node.reader().snapshot();
    let collection = snapshot.collection(&change.namespace);
    let Some(collection) = collection.filter(|collection| collection.uuid == change.uuid) else {
        return Ok(None);
    };
    let found = snapshot.get(collection.id, id)?;
    Ok(match found {
        Some(stored) => Some(RawDocumentBuf::from_bytes(stored.to_vec())?),
        None => None,
    })
}
