//! Builds the batches of a cursor: the first batch of a read, and later batches for `getMore`.

use std::time::{Duration, Instant};

use bson::{RawDocumentBuf, Timestamp};
use database::change_streams::ChangeStream;
use database::cursors::{Control, OpenCursor, Opener, Rows, Source, admit, await_rows};
use database::{ErrorKind, Resource, values};
use document::raw::DocumentWriter;
use query::Interrupt;
use state_machine::Namespace;

use super::invocation::{Answer, Invocation};
use crate::diagnostics::excerpt;
use crate::failure::{Code, Failure};
use crate::limits::FIRST_BATCH_DOCUMENTS_DEFAULT;
use crate::request::{Request, unknown_field};
use crate::security::Ownership;

/// Initial buffer capacity: enough for a small document and the rest of the reply.
const FIRST_BATCH_BYTES_USUAL: usize = 1_024;
/// The largest command that is parsed without first moving the thread's other tasks away. Parsing
/// and planning never pause to hand those tasks off, and take time in proportion to the size.
const QUICKLY_PARSED_BYTES_MAX: usize = 4 << 10;

/// The cursor options of a read.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Shape {
    /// Rows in the first batch; 0 opens the cursor without reading.
    pub batch_size: Option<u64>,
    /// The maximum number of rows over all batches.
    pub limit: Option<u64>,
    /// Close the cursor after the first batch.
    pub single_batch: bool,
    pub no_timeout: bool,
    /// Whether the read may block its thread long enough that other tasks should be moved off it.
    pub may_be_long: bool,
    /// The cluster time of a snapshot read.
    pub at_cluster_time: Option<Timestamp>,
    /// See [`OpenCursor::has_validated_input`].
    pub has_validated_input: bool,
}

/// Runs a read and replies with its first batch.
pub(crate) fn first(
    invocation: &Invocation<'_>,
    shape: Shape,
    namespace: Namespace,
    open: impl FnOnce(Interrupt) -> Result<Rows, Failure>,
) -> Result<Answer, Failure> {
    first_of(invocation, shape, namespace, |interrupt| {
        Ok(Source::Rows(open(interrupt)?))
    })
}

/// Replies with the change events that are already available; later ones arrive with `getMore`.
pub(crate) fn first_changes(
    invocation: &Invocation<'_>,
    stream: ChangeStream,
) -> Result<Answer, Failure> {
    let shape = Shape {
        batch_size: batch_size(&invocation.request)?,
        limit: None,
        single_batch: false,
        no_timeout: false,
        may_be_long: true,
        at_cluster_time: None,
        has_validated_input: false,
    };
    let namespace = stream.namespace();
    let source = Source::Tail(Box::new(stream));
    first_of(invocation, shape, namespace, |_| Ok(source))
}

pub(crate) fn first_of(
    invocation: &Invocation<'_>,
    shape: Shape,
    namespace: Namespace,
    open: impl FnOnce(Interrupt) -> Result<Source, Failure>,
) -> Result<Answer, Failure> {
    let control = Control::new(invocation.server.database.runtime().clone());
    control.limit(invocation.context.remaining());
    invocation.session.operation.runs_under(&control);
    let run = || {
        let opener = Opener {
            client: invocation.session.client_id(),
            connection: invocation.session.id,
        };
        let request = &invocation.request;
        let sequences = request.sequences.iter().flat_map(|it| it.documents());
        let bytes = request.body.as_bytes().len() + sequences.map(<[u8]>::len).sum::<usize>();
        let name = [&namespace.database, ".", &namespace.collection].concat();
        let search = invocation.server.database.search_provider();
        let source = || open(control.interrupt().with_search(search));
        let mut cursor = OpenCursor::open(
            name.clone(),
            source,
            shape.limit,
            control.clone(),
            opener,
            bytes,
        )?;
        cursor.no_timeout = shape.no_timeout;
        cursor.session = invocation.request.options.lsid.map(<[u8]>::to_vec);
        cursor.owner = Ownership::record(invocation.subject(), request, &invocation.clearance)?;
        cursor.transaction = invocation.context.transaction.as_ref().map(|it| it.number);
        let size = shape
            .batch_size
            .unwrap_or(FIRST_BATCH_DOCUMENTS_DEFAULT as u64);
        let mut capacity = invocation.server.budget.batch(!shape.single_batch);
        let mut fields = DocumentWriter::with_capacity(FIRST_BATCH_BYTES_USUAL);
        fields.open_document("cursor");
        fields.open_array("firstBatch");
        let more = cursor.fill(&mut fields, Some(size), &mut capacity)?;
        fields.close();
        if let Some(token) = cursor.resume_token() {
            fields.document("postBatchResumeToken", &token);
        }
        let id = if more && !shape.single_batch {
            cursor.control.limit(None);
            // The first batch is always checked, so that a lookup can identify a damaged document.
            cursor.has_validated_input = shape.has_validated_input;
            cursor.command_prefix = Some(excerpt::prefix_of(request.body).into());
            // A tailable cursor has a separate time limit for each batch.
            cursor.time_left = match cursor.is_tail() {
                true => None,
                false => invocation.context.remaining(),
            };
            if !cursor.suspend(&invocation.server.database) {
                return Err(cursor_limit(!invocation.context.write.has_proposed()));
            }
            invocation.server.database.cursors().keep(cursor)
        } else {
            0
        };
        fields.i64("id", id);
        fields.string("ns", &name);
        if let Some(time) = shape.at_cluster_time {
            fields.timestamp("atClusterTime", time);
        }
        fields.close();
        let reservation = Some(capacity.reservation);
        Ok(Answer {
            reservation,
            shared_rows: capacity.shared_rows,
            opened_cursor: (id != 0).then_some(id),
            ..Answer::from(fields)
        })
    };
    let run = if shape.may_be_long {
        run
    } else {
        // Reads that keep their worker thread bypass the admission queue for large reads: the
        // number of those threads already limits how many run at once.
        match invocation.server.database.runtime().try_short(run) {
            Ok(answer) => return answer,
            Err(run) => run,
        }
    };
    let large_reads = invocation.server.database.large_reads();
    let (answer, lease) =
        large_reads.run(invocation.session.client_id(), || query(invocation, run));
    let mut answer = answer?;
    answer.reservation.get_or_insert_default().copying.read = lease;
    Ok(answer)
}

/// The error for a cursor that cannot stay open within the memory limit. `is_retryable` must be
/// false if the command has written, or has consumed rows that a retry could not read again.
fn cursor_limit(is_retryable: bool) -> Failure {
    let message = "open cursors have reached their memory limit; close unused cursors and change streams, or raise --memory";
    if is_retryable {
        Failure {
            message: message.to_owned(),
            ..ErrorKind::Overloaded(Resource::Queue).into()
        }
    } else {
        Failure::new(Code::ExceededMemoryLimit, message)
    }
}

/// How long an `awaitData` cursor waits for rows if `getMore` has no `maxTimeMS`.
const AWAIT_DEFAULT: Duration = Duration::from_secs(1);

/// Returns the next batch of a cursor. An `awaitData` cursor first waits for rows.
pub(crate) async fn next(
    invocation: &Invocation<'_>,
    id: i64,
    namespace: &Namespace,
    batch_size: Option<u64>,
) -> Result<Answer, Failure> {
    if let Some(owner) = invocation.server.database.cursors().owner(id) {
        Ownership::check(
            owner.as_ref(),
            invocation.subject(),
            &invocation.request,
            id,
        )?;
    }
    let mut cursor = invocation
        .server
        .database
        .cursors()
        .take(id, &namespace.to_string())?;
    let await_ms = invocation.request.options.await_ms;
    if await_ms.is_some_and(|ms| ms > 0) && !cursor.accepts_await_time() {
        cursor.give_back();
        let message = "cannot set maxTimeMS on getMore command for a non-awaitData cursor";
        return Err(Failure::bad_value(message));
    }
    if let Some(fail_points) = &invocation.server.fail_points {
        fail_points.apply_to_get_more()?;
    }
    cursor.check_resumable(&invocation.context, id)?;
    let limit = invocation.context.remaining().or(cursor.time_left);
    cursor.control.limit(limit);
    cursor.control.count_anew();
    invocation.session.operation.runs_under(&cursor.control);
    let started = Instant::now();
    let control = cursor.control.clone();
    if let Some(tail) = cursor.awaited() {
        let rows = await_rows(
            &invocation.server.database,
            tail,
            &control,
            await_time(invocation),
        );
        control.wait(rows).await?;
    }
    let limiter = match cursor.awaited() {
        Some(tail) => tail.limiter(),
        // A `Tail` cursor that did not wait may have much to read, so it counts against the
        // client's limit for lagging readers: an oplog scan, or a stream whose previous batch was
        // full.
        None => (cursor.is_tail() && cursor.may_be_long()).then(|| {
            let quotas = &invocation.server.database.changes().quotas;
            quotas
                .of(invocation.session.client_id())
                .lagging_threads
                .clone()
        }),
    };
    let _admitted = admit(limiter).await?;
    let mut capacity = invocation.server.budget.batch(true);
    let mut fields = DocumentWriter::new();
    fields.open_document("cursor");
    fields.open_array("nextBatch");
    let filled = match &invocation.server.fail_points {
        Some(fail_points) if limit.is_some() && fail_points.always_times_out() => {
            Err(Failure::max_time_expired())
        }
        _ => {
            let (is_tail, may_be_long) = (cursor.is_tail(), cursor.may_be_long());
            let large_reads = invocation.server.database.large_reads();
            let fill = || cursor.fill(&mut fields, batch_size, &mut capacity);
            let (more, lease) = large_reads.run(invocation.session.client_id(), || match is_tail {
                true => long(may_be_long, fill),
                false => query(invocation, fill),
            });
            capacity.reservation.copying.read = lease;
            more.map_err(Failure::from)
        }
    };
    cursor.time_left = cursor
        .time_left
        .map(|left| left.saturating_sub(started.elapsed()));
    let more = filled?;
    fields.close();
    if let Some(token) = cursor.resume_token() {
        fields.document("postBatchResumeToken", &token);
    }
    fields.i64("id", if more { id } else { 0 });
    fields.string("ns", &cursor.namespace);
    fields.close();
    if more {
        cursor.control.limit(None);
        if !cursor.suspend(&invocation.server.database) {
            return Err(cursor_limit(false));
        }
        cursor.give_back();
    } else {
        drop(cursor);
    }
    let reservation = Some(capacity.reservation);
    Ok(Answer {
        reservation,
        shared_rows: capacity.shared_rows,
        has_more: more,
        repeat: (more && invocation.request.exhaust_allowed).then_some(id),
        ..Answer::from(fields)
    })
}

/// The wait time of a `getMore` on an `awaitData` cursor, from its `maxTimeMS`.
fn await_time(invocation: &Invocation<'_>) -> Duration {
    let request = &invocation.request;
    // Read the raw field: the parsed options drop `maxTimeMS: 0`, which means "no limit" for other
    // commands but "do not wait" here.
    let zero = request.body.get("maxTimeMS").ok().flatten();
    let zero = zero.filter(|it| !values::is_absent(*it)).map(|_| 0);
    let given = request.options.await_ms.or(zero);
    let requested = given.map_or(AWAIT_DEFAULT, Duration::from_millis);
    invocation.session.await_time(requested)
}

/// Opens a cursor over in-memory documents, with the command's `cursor.batchSize`.
pub(crate) fn of_documents(
    invocation: &Invocation<'_>,
    collection: &str,
    documents: Vec<RawDocumentBuf>,
) -> Result<Answer, Failure> {
    of_documents_by(
        invocation,
        collection,
        documents,
        batch_size(&invocation.request)?,
    )
}

/// Opens a cursor over in-memory documents, with an explicit batch size.
pub(crate) fn of_documents_by(
    invocation: &Invocation<'_>,
    collection: &str,
    documents: Vec<RawDocumentBuf>,
    batch_size: Option<u64>,
) -> Result<Answer, Failure> {
    let namespace = Namespace::new(invocation.request.database, collection);
    let shape = Shape {
        batch_size,
        // The cursor then closes with the last document, even if that fills a batch.
        limit: Some(documents.len() as u64),
        single_batch: false,
        no_timeout: false,
        may_be_long: false,
        at_cluster_time: None,
        has_validated_input: false,
    };
    first_of(invocation, shape, namespace, |_| {
        Ok(Source::Documents(documents.into_iter()))
    })
}

/// The command's `cursor.batchSize`, if present.
pub(crate) fn batch_size(request: &Request<'_>) -> Result<Option<u64>, Failure> {
    let Some(cursor) = request.document("cursor")? else {
        return Ok(None);
    };
    let mut size = None;
    for element in values::given(cursor, &["batchSize"]) {
        let (name, value) = element?;
        match name {
            "batchSize" => size = Some(values::count("cursor.batchSize", value)?),
            other => return Err(unknown_field("cursor", other)),
        }
    }
    Ok(size)
}

/// Runs a query on this thread, and moves the thread's other tasks away if it takes long.
pub(crate) fn query<T>(invocation: &Invocation<'_>, work: impl FnOnce() -> T) -> T {
    if invocation.request.body.as_bytes().len() > QUICKLY_PARSED_BYTES_MAX {
        return long(true, work);
    }
    invocation.server.database.runtime().query(work)
}

/// Runs `work` on this thread. If it `may_be_long`, first moves the thread's other tasks away.
pub(crate) fn long<T>(may_be_long: bool, work: impl FnOnce() -> T) -> T {
    if may_be_long {
        tokio::task::block_in_place(work)
    } else {
        work()
    }
}
