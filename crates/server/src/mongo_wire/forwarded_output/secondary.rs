//! The secondary's side of a forwarded `$out` or `$merge`: runs the pipeline within the client's
//! command, and offers the resulting rows to the leader.

use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bson::oid::ObjectId;
use bson::{RawDocument, rawdoc};
use database::cursors::Rows;
use database::{ErrorKind, read_point};
use document::Edition;
use document::raw::DocumentWriter;
use query_language::Context;
use state_machine::Namespace;

use super::{END_OF_ROWS, Job, Outcome, Partner, Step, decode, encode};
use crate::failure::{Code, Failure, WriteConcernError};
use crate::mongo_wire::batches::long;
use crate::mongo_wire::forwarded_jobs::{PENDING, Slot, Source};
use crate::mongo_wire::invocation::Invocation;
use crate::mongo_wire::server::Server;
use crate::request::write_w;

/// The size in bytes at which a batch of rows is full.
const BATCH_BYTES: usize = 4 << 20;
/// How long the reply waits for this member to apply the job's writes.
const APPLY_TIMEOUT: Duration = Duration::from_secs(10);
const KILL_POLL_TIME: Duration = Duration::from_millis(100);

/// Whether the command's writes must be forwarded to the leader: this member is not the primary,
/// and the read preference allows it to run the pipeline.
pub(crate) fn is_forwarded(invocation: &Invocation<'_>) -> bool {
    let preference = invocation.request.options.read_preference;
    preference.is_some_and(|mode| mode != "primary")
        && !invocation.server.database.view().is_primary()
}

/// Makes the leader write `rows` through the `$out` or `$merge` in `stage`. Returns the reply's
/// `writeConcernError`, if any.
pub(crate) async fn forward(
    invocation: &Invocation<'_>,
    stage: &RawDocument,
    source: &Namespace,
    evaluation: &Context,
    rows: Rows,
) -> Result<DocumentWriter, Failure> {
    let server = invocation.server;
    let (status, id) = (server.database.status(), ObjectId::new());
    let leader = status.leader.and_then(|it| Partner::new(server, it, id));
    let leader = leader.ok_or(ErrorKind::NotLeader)?;
    let source = Arc::new(Source {
        job: encode(&job(invocation, stage, source, evaluation)?).map_err(lost)?,
        rows: Slot::default(),
    });
    let registered = Registration::new(server, leader.clone(), source.clone());
    // Keep waiting for the outcome after the deadline: the leader enforces the same deadline.
    invocation.context.write.promise_answer();
    // Nothing is written before rows are offered, so a failure here is safe to report as "not
    // primary". A leader on an older version rejects the request.
    let started = leader.request(server, Step::Start).await;
    started.map_err(|_| ErrorKind::NotLeader)?;
    let finishing = async {
        let mut ending = pin!(outcome(invocation, &leader));
        let failure = tokio::select! {
            biased;
            outcome = &mut ending => return outcome,
            Err(failure) = offer(invocation, rows, &source.rows) => failure,
        };
        drop(registered);
        ending.await.and(Err(failure))
    };
    let mut views = server.database.topology().subscribe();
    let outcome = tokio::select! {
        biased;
        outcome = finishing => outcome?,
        _ = views.wait_for(|view| view.term > status.term.0 || view.stopping) => {
            return Err(lost("the primary has changed, or this member is stopping".to_owned()));
        }
    };
    let is_applied = wait_applied(invocation, outcome.applied_index).await;
    if let Some(error) = &outcome.error {
        return Err(Failure::of_write_error(error)?);
    }
    let mut fields = DocumentWriter::new();
    for (name, value) in outcome.fields.iter().flatten() {
        fields.value(name.as_str(), value);
    }
    if !is_applied && outcome.fields.is_empty() {
        let message = "the primary has written the results, but this member has not applied them";
        WriteConcernError::new(Code::WriteConcernTimeout, message).write_to(&mut fields);
    }
    Ok(fields)
}

/// Waits until this member has applied the job's writes, and returns whether it has. The reply's
/// `operationTime` must cover those writes, for the client's next causally consistent read.
async fn wait_applied(invocation: &Invocation<'_>, index: u64) -> bool {
    let mut applied = pin!(read_point::wait_applied(&invocation.server.database, index));
    let started = Instant::now();
    loop {
        if let Ok(applied) = tokio::time::timeout(KILL_POLL_TIME, &mut applied).await {
            return applied.is_ok();
        }
        if is_killed_or_expired(invocation) || started.elapsed() >= APPLY_TIMEOUT {
            return false;
        }
    }
}

fn is_killed_or_expired(invocation: &Invocation<'_>) -> bool {
    invocation.context.caller.is_killed() || invocation.context.is_out_of_time()
}

fn job(
    invocation: &Invocation<'_>,
    stage: &RawDocument,
    source: &Namespace,
    evaluation: &Context,
) -> Result<Job, Failure> {
    let concern = &invocation.context.write_concern;
    let mut write_concern = DocumentWriter::new();
    write_w(&concern.w, &mut write_concern);
    if let Some(timeout_ms) = concern.timeout_ms {
        write_concern.i64("wtimeout", i64::try_from(timeout_ms).unwrap_or(i64::MAX));
    }
    let collation = || match evaluation.collation() {
        Some(collation) => collation.document().to_owned(),
        None => rawdoc! { "locale": "simple" },
    };
    let remaining = invocation.context.remaining();
    Ok(Job {
        database: source.database.clone(),
        collection: source.collection.clone(),
        stage: stage.to_owned(),
        constants: evaluation.constants(Edition::CURRENT),
        collation: evaluation.is_collation_given().then(collation),
        bypass_validation: invocation.request.boolean("bypassDocumentValidation")?,
        write_concern: write_concern.finish(),
        remaining_ms: remaining.and_then(|time| time.as_millis().try_into().ok()),
    })
}

/// Offers all rows, and then stays pending unless the pipeline has failed.
async fn offer(
    invocation: &Invocation<'_>,
    rows: Rows,
    slot: &Slot,
) -> Result<Infallible, Failure> {
    let mut rows: Rows = Box::new(rows.fuse());
    loop {
        let batch = long(true, || next_batch(&mut rows))?;
        // An interrupted filter evaluates to false, so rows may be missing.
        if invocation.context.caller.is_cut_short() {
            return Err(Failure::interrupted());
        }
        if batch.is_empty() {
            slot.offer(END_OF_ROWS.to_vec()).await;
            return std::future::pending().await;
        }
        slot.offer(batch).await;
    }
}

fn next_batch(rows: &mut Rows) -> Result<Vec<u8>, Failure> {
    let mut batch = Vec::new();
    while batch.len() < BATCH_BYTES
        && let Some(row) = rows.next()
    {
        batch.extend_from_slice(row?.as_bytes());
    }
    Ok(batch)
}

async fn outcome(invocation: &Invocation<'_>, leader: &Partner) -> Result<Outcome, Failure> {
    let server = invocation.server;
    loop {
        let reply = leader.request(server, Step::Outcome).await.map_err(lost)?;
        if reply != PENDING {
            return decode(&reply).map_err(lost);
        }
        if is_killed_or_expired(invocation) {
            // Canceling fails if the job has just ended; the next request then gets its outcome.
            let _ = leader.request(server, Step::Cancel).await;
        }
    }
}

fn lost(reason: String) -> Failure {
    Failure::new(
        Code::InterruptedDueToReplStateChange,
        format!(
            "the results were being written by the primary, and the outcome is unknown: {reason}"
        ),
    )
}

/// Makes a job's rows available to the leader. Dropping the registration cancels the job if it is
/// still running.
struct Registration<'a> {
    server: &'a Server,
    leader: Partner,
}

impl<'a> Registration<'a> {
    fn new(server: &'a Server, leader: Partner, source: Arc<Source>) -> Self {
        let sources = &server.forwarded_outputs.sources;
        sources.lock().insert(leader.job, source);
        Registration { server, leader }
    }
}

impl Drop for Registration<'_> {
    fn drop(&mut self) {
        let sources = &self.server.forwarded_outputs.sources;
        sources.lock().remove(&self.leader.job);
        let leader = self.leader.clone();
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            runtime.spawn_blocking(move || leader.ask(Step::Cancel));
        }
    }
}
