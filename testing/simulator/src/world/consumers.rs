//! Consumers of change streams. Each reads batches of random size, moves between members and
//! resumes with nothing but its token. Now and then, and after `HistoryLost`, it starts again at a
//! random earlier log index. The checkers compare what it received with the change history.

use std::sync::Arc;
use std::time::Duration;

use bson::{RawDocumentBuf, rawdoc};
use database::change_streams::{ChangeStream, StreamOptions};
use database::cursors::{Control, Tail, await_rows};
use database::{Database, Error, ErrorKind, OperationContext, Uninterrupted, query_context};
use state_machine::timestamp_of;
use tokio::sync::oneshot;
use tokio::sync::oneshot::error::TryRecvError;

use super::{CheckResult, Event, Process, World};
use crate::clock::Micros;
use crate::view::Consumed;
use crate::workload::DATABASE;

/// A consumer watches one of these.
const COLLECTIONS: [&str; 5] = ["bulk", "claims", "ledger0", "lists0", "unique"];
/// How long a request waits for the first event.
const AWAIT_TIME: Duration = Duration::from_millis(200);
/// How long a consumer waits for a batch.
const PATIENCE: Micros = 700_000;
const PAUSE_MAX: Micros = 120_000;

pub(super) struct Consumer {
    consumed: Consumed,
    /// Resumes after the last batch.
    token: Option<RawDocumentBuf>,
    /// The stream that sent that batch. Like a cursor id, it is valid only at its process.
    open: Option<(Process, ChangeStream)>,
    /// The running request, and when it times out.
    pending: Option<(Process, Micros, Response)>,
}

type Response = oneshot::Receiver<Result<Batch, Refusal>>;

struct Batch {
    stream: ChangeStream,
    events: Vec<RawDocumentBuf>,
    /// See [`Consumed::complete`].
    complete: u64,
}

/// An error, and the log index after which the member's history started at that time.
type Refusal = (Error, u64);

impl World {
    /// Starts one consumer of the database and one of a collection.
    pub(super) fn begin_consumers(&mut self) {
        for collection in [None, self.consuming.choose(&COLLECTIONS).copied()] {
            self.plan(0, Event::Consume(self.consumers.len()));
            self.consumers.push(Consumer {
                consumed: Consumed::starting_at(collection, 1),
                token: None,
                open: None,
                pending: None,
            });
        }
    }

    /// Everything that the consumers have received.
    pub(super) fn take_consumed(&mut self) -> Vec<Consumed> {
        (0..self.consumers.len()).for_each(|number| self.rewind(number));
        std::mem::take(&mut self.consumed)
    }

    pub(super) fn consumer_turn(&mut self, number: usize) -> CheckResult {
        let pause = self.consuming.within(1..PAUSE_MAX);
        self.plan(pause, Event::Consume(number));
        let is_lost = self.consuming.chance(self.lost_responses_permille, 1_000);
        let consumer = &mut self.consumers[number];
        if let Some((process, deadline, response)) = &mut consumer.pending {
            let process = *process;
            match response.try_recv() {
                Err(TryRecvError::Empty) if self.now < *deadline => return Ok(()),
                Ok(Ok(_)) if self.runs(process) && self.machines[process.machine].is_witness => {
                    let at = process.machine;
                    return Err(format!(
                        "the witness on machine {at} serves a change stream"
                    ));
                }
                Ok(Ok(batch)) if !is_lost => self.receive(number, process, batch),
                Ok(Err(refusal)) => self.refused(number, refusal)?,
                _ => {}
            }
        }
        if self.consuming.chance(1, 25) {
            self.rewind(number);
        }
        self.request_batch(number);
        Ok(())
    }

    fn receive(&mut self, number: usize, process: Process, mut batch: Batch) {
        let consumer = &mut self.consumers[number];
        self.trace.note(batch.events.len() as u64);
        self.trace.detail(self.now, || {
            let (count, machine) = (batch.events.len(), process.machine);
            format!("consumer {number} receives {count} events from machine {machine}")
        });
        consumer.consumed.events.append(&mut batch.events);
        consumer.consumed.complete = consumer.consumed.complete.max(batch.complete);
        consumer.token = batch.stream.resume_token(false);
        consumer.open = Some((process, batch.stream));
    }

    fn refused(&mut self, number: usize, (error, since): Refusal) -> CheckResult {
        let reached = self.consumers[number].consumed.reached();
        match error.kind() {
            ErrorKind::HistoryLost(_) if since >= reached => self.rewind(number),
            _ if error.is_state_change() || matches!(error.kind(), ErrorKind::NoQuorum) => {}
            _ => return Err(format!("a change stream at entry {reached} fails: {error}")),
        }
        Ok(())
    }

    fn rewind(&mut self, number: usize) {
        let start = 1 + self.consuming.below(self.committed.0 + 1);
        self.trace.detail(self.now, || {
            format!("consumer {number} starts again at entry {start}")
        });
        let consumer = &mut self.consumers[number];
        let next = Consumed::starting_at(consumer.consumed.collection, start);
        // The reply to a request that is under way belongs to the old start.
        (consumer.token, consumer.open, consumer.pending) = (None, None, None);
        let consumed = std::mem::replace(&mut consumer.consumed, next);
        self.consumed.push(consumed);
    }

    fn request_batch(&mut self, number: usize) {
        let open = self.consumers[number].open.take();
        let open = open.filter(|(process, _)| self.runs(*process) && self.consuming.chance(3, 4));
        let (at, stream) = match open {
            Some((process, stream)) => (process.machine, Some(stream)),
            None => (self.consuming.index(self.machines.len()), None),
        };
        let consumer = &self.consumers[number];
        let start = match &consumer.token {
            Some(token) => rawdoc! { "resumeAfter": token.clone() },
            None => rawdoc! { "startAtOperationTime": timestamp_of(consumer.consumed.start) },
        };
        let options = StreamOptions::parse(DATABASE, consumer.consumed.collection, &start);
        let options = options.expect("the token is the stream's own");
        let events_max = 1 << self.consuming.below(8);
        let response = self.spawn(at, |database| async move {
            let batch = next_batch(&database, stream, options, events_max).await;
            batch.map_err(|error| (error, database.change_history().since))
        });
        let (process, deadline) = (self.process(at), self.now + PATIENCE);
        self.consumers[number].pending = response.map(|response| (process, deadline, response));
    }
}

/// What `aggregate` and `getMore` do with a change stream.
async fn next_batch(
    database: &Arc<Database>,
    stream: Option<ChangeStream>,
    options: StreamOptions,
    events_max: usize,
) -> Result<Batch, Error> {
    let runtime = database.runtime();
    let mut stream = match stream {
        Some(stream) => stream,
        None => {
            let mut context = OperationContext::new(database, &Uninterrupted);
            context.read_concern.allows_follower = true;
            let evaluation = query_context(runtime.wall_ms(), runtime.object_id());
            ChangeStream::open(&context, options, &[], &evaluation).await?
        }
    };
    let (history, control) = (database.change_history(), Control::new(runtime.clone()));
    let (mut events, mut patience) = (Vec::new(), AWAIT_TIME);
    while events.len() < events_max {
        await_rows(database, &mut stream, &control, patience).await?;
        let Some(event) = stream.take() else { break };
        stream.give(&event);
        events.push(event.into_document());
        patience = Duration::ZERO;
    }
    // A stream waits only at the end of the history, or for a backfill.
    let has_read_all = events.is_empty() && !history.is_partial;
    Ok(Batch {
        stream,
        events,
        complete: if has_read_all { history.until } else { 0 },
    })
}
