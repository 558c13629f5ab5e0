//! The leader's side of a forwarded `$out` or `$merge`: writes a secondary's rows as it would write
//! the rows of a local pipeline.

use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bson::oid::ObjectId;
use bson::{RawBsonRef, RawDocumentBuf};
use database::cursors::Rows;
use database::pipeline_output::{self, Output};
use database::{OperationContext, containment, wall_ms};
use document::raw::DocumentWriter;
use document::{Collation, DocumentError};
use node::NodeId;
use platform::panics;
use query::{QueryError, Row};
use query_language::interruption;
use state_machine::Namespace;

use super::{END_OF_ROWS, Job, Outcome, Partner, Step, decode, encode};
use crate::failure::{Code, Failure};
use crate::mongo_wire::forwarded_jobs::Writer;
use crate::mongo_wire::server::Server;
use crate::mongo_wire::write_concern;
use crate::request;

/// How long the outcome of a finished job is kept for the secondary to fetch.
const OUTCOME_KEPT: Duration = Duration::from_secs(60);

/// Spawns the task that runs a job and then offers its outcome to the secondary.
pub(super) fn start(server: &Arc<Server>, job: ObjectId, from: NodeId) -> Result<(), String> {
    if !server.database.view().is_primary() {
        return Err("not the primary".to_owned());
    }
    let secondary = Partner::new(server, from, job).ok_or("the sender is not a member")?;
    let writer = Arc::new(Writer::default());
    let outcomes = &server.forwarded_outputs.outcomes;
    outcomes.lock().insert(job, writer.clone());
    let (runtime, server) = (server.database.runtime(), server.clone());
    runtime.spawn(Box::pin(async move {
        if let Ok(outcome) = encode(&outcome(&server, secondary, &writer).await) {
            // A timeout is ignored: it means that the secondary has given up.
            let _ = tokio::time::timeout(OUTCOME_KEPT, writer.outcome.offer(outcome)).await;
        }
        server.forwarded_outputs.outcomes.lock().remove(&job);
    }));
    Ok(())
}

/// Runs the job like a command: with memory accounting, interruptibly, and with a panic converted
/// into an error.
async fn outcome(server: &Arc<Server>, secondary: Partner, writer: &Arc<Writer>) -> Outcome {
    let mut memory = server.database.operation_memory();
    let mut writing = pin!(write(server, secondary, writer));
    let accounted = std::future::poll_fn(|task| {
        let poll = || memory.during(|| writing.as_mut().poll(task));
        interruption::during(writer.clone(), poll)
    });
    let written = panics::catch_async(pin!(accounted))
        .await
        .unwrap_or_else(|panic| {
            containment::tell(&server.diagnostics.notices, "a forwarded write", &panic);
            Err(containment::failure().into())
        });
    let (fields, error) = match written {
        Ok(fields) => (fields, None),
        Err(failure) => {
            let mut error = DocumentWriter::new();
            failure.write_as_row(&mut error);
            (RawDocumentBuf::new(), Some(error.finish()))
        }
    };
    Outcome {
        error,
        fields,
        applied_index: server.database.applied_index(),
    }
}

/// Fetches the job from the secondary and writes its rows. Returns [`Outcome::fields`].
async fn write(
    server: &Arc<Server>,
    secondary: Partner,
    writer: &Writer,
) -> Result<RawDocumentBuf, Failure> {
    let job = secondary.request(server, Step::Job).await;
    let job: Job = job.and_then(|job| decode(&job)).map_err(unreachable)?;
    let mut evaluation =
        database::query_context(wall_ms(), ObjectId::new()).with_constants(&job.constants);
    if let Some(collation) = &job.collation {
        evaluation = evaluation.with_collation(Collation::parse(collation)?);
    }
    let output = Output::parse(&job.database, &[&job.stage], &evaluation)?;
    let mut output = output.ok_or_else(|| Failure::bad_value("the stage does not write"))?;
    output.bypass_validation = job.bypass_validation;
    let remaining = job.remaining_ms.map(i64::unsigned_abs);
    let deadline = remaining.and_then(|ms| Instant::now().checked_add(Duration::from_millis(ms)));
    let context = OperationContext {
        deadline: deadline.map(|it| *writer.deadline.get_or_init(|| it)),
        write_concern: request::write_concern(RawBsonRef::Document(&job.write_concern))?,
        ..OperationContext::new(&server.database, writer)
    };
    let rows: Rows = Box::new(FetchedRows {
        secondary,
        batch: Vec::new(),
        offset: 0,
    });
    let source = Namespace::new(&job.database, &job.collection);
    let rows = |_: &_| Ok::<_, Failure>(rows);
    pipeline_output::run(&context, output, &source, &evaluation, rows).await?;
    let mut fields = DocumentWriter::new();
    if let Some(error) = write_concern::unmet(server, &context).await {
        error.write_to(&mut fields);
    }
    Ok(fields.finish())
}

/// An iterator that fetches the secondary's rows. It blocks, like any other input of a stage.
struct FetchedRows {
    secondary: Partner,
    /// The last batch of rows received from the secondary.
    batch: Vec<u8>,
    /// The offset in `batch` of the next document.
    offset: usize,
}

impl FetchedRows {
    fn try_next(&mut self) -> Result<Option<Row>, String> {
        // An empty reply means that the pipeline is still working.
        while self.offset == self.batch.len() {
            (self.batch, self.offset) = (self.secondary.ask(Step::Rows)?, 0);
        }
        if self.batch == END_OF_ROWS {
            return Ok(None);
        }
        let rest = &self.batch[self.offset..];
        let length = rest.first_chunk().map(|it| u32::from_le_bytes(*it));
        let bytes = length.and_then(|length| rest.get(..length as usize));
        let row = bytes.and_then(|bytes| RawDocumentBuf::from_bytes(bytes.to_vec()).ok());
        let row = row.ok_or("malformed rows")?;
        self.offset += row.as_bytes().len();
        Ok(Some(row.into()))
    }
}

impl Iterator for FetchedRows {
    type Item = Result<Row, QueryError>;

    fn next(&mut self) -> Option<Self::Item> {
        let row = self.try_next().transpose()?;
        Some(row.map_err(|reason| unreachable(reason).into()))
    }
}

fn unreachable(reason: String) -> DocumentError {
    let message = format!("the primary cannot fetch the results from the secondary: {reason}");
    DocumentError::location(Code::HostUnreachable.number(), message)
}
