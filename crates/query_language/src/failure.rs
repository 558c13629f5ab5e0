//! Error reporting from code that cannot return a `Result`.
//!
//! Predicates return only a boolean, even when a search exceeds its limit or the operation is
//! interrupted. They record the error here, and the enclosing [`checked`] discards their answer.

use std::cell::Cell;

use document::DocumentError;

thread_local! {
    static FAILURE: Cell<Option<DocumentError>> = const { Cell::new(None) };
}

/// Runs `evaluate`, and fails if anything in it called [`give_up`].
pub(crate) fn checked<T>(
    evaluate: impl FnOnce() -> Result<T, DocumentError>,
) -> Result<T, DocumentError> {
    let outer = FAILURE.take();
    let outcome = evaluate();
    FAILURE.replace(outer).map_or(outcome, Err)
}

/// Fails the enclosing [`checked`].
pub(crate) fn give_up(error: DocumentError) {
    FAILURE.set(Some(error));
}

#[cfg(test)]
mod tests;
