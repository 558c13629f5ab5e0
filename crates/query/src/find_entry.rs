//! The entry point of `find`, which runs as a pipeline on a view.

use state_machine::ReadableState;

use crate::aggregate::aggregate;
use crate::cursor::FindCursor;
use crate::find::parse_find;
use crate::request::{FindRequest, QueryError};

/// Starts a find. A missing collection reads as empty. An invalid request fails immediately; errors
/// that depend on the data are returned by the cursor.
pub fn find(state: &dyn ReadableState, request: FindRequest) -> Result<FindCursor, QueryError> {
    if state.catalog().is_view(&request.namespace) {
        request.check_on_view()?;
        return aggregate(state, request.into_aggregate());
    }
    let planned = parse_find(state, request)?.plan(state)?.announced();
    Ok(FindCursor::of_find(planned.rows(state)))
}
