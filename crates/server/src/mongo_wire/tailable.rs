//! `find` with `tailable` on a capped collection. The oplog has its own cursor.

use database::capped::CappedTail;
use database::cursors::Source;
use query::{FindRequest, ReadableState, ScanDirection};
use state_machine::CappedWindow;

use super::batches::{self, Shape};
use super::invocation::{Answer, Invocation};
use crate::failure::{Code, Failure};
use crate::request::Request;

/// Whether a `find` asks for a tailable cursor. Rejects the options that contradict one.
pub(crate) fn is_requested(request: &Request<'_>) -> Result<bool, Failure> {
    if !request.boolean("tailable")? {
        if request.boolean("awaitData")? {
            let message = "Cannot set 'awaitData' without also setting 'tailable'";
            return Err(Failure::new(Code::FailedToParse, message));
        }
        return Ok(false);
    }
    if request.boolean("singleBatch")? {
        let message = "cannot use tailable option with the 'singleBatch' option";
        return Err(Failure::bad_value(message));
    }
    if request.options.autocommit.is_some() {
        let message = "It is illegal to open a tailable cursor in a transaction";
        return Err(Failure::new(Code::InvalidOptions, message));
    }
    Ok(true)
}

/// Opens the cursor on `state` and replies with its first batch.
pub(crate) fn find(
    invocation: &Invocation<'_>,
    state: &dyn ReadableState,
    mut request: FindRequest,
    mut shape: Shape,
) -> Result<Answer, Failure> {
    let awaits = invocation.request.boolean("awaitData")?;
    let direction = request.make_tailable(state)?;
    // As in MongoDB, a cursor on an empty collection is closed at once.
    shape.single_batch = match state.catalog().collection(&request.namespace) {
        Some(it) => CappedWindow::read(it.id, |key| state.get_key(key))?.documents == 0,
        None => true,
    };
    batches::first_of(invocation, shape, request.namespace.clone(), |interrupt| {
        request.interrupt = interrupt;
        // A backward scan or a snapshot read can never see a later insert, so an ordinary cursor
        // suffices.
        if direction == ScanDirection::Backward || shape.at_cluster_time.is_some() {
            return Ok(Source::Rows(Box::new(query::find(state, request)?)));
        }
        let tail = CappedTail::open(&invocation.context, state, request, awaits)?;
        Ok(match tail {
            Some(tail) => Source::Tail(Box::new(tail)),
            None => Source::Documents(Vec::new().into_iter()),
        })
    })
}
